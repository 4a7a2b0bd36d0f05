// The time line: a slider over the whole run, with marks for faults, repairs and the moments from
// which on all copies were identical again.

import { clock } from 'dkv/words.js';

const SHORTEST = 30e6; // µs that the line shows at least

export class Timeline {
  /** `onMove` receives the moment that the visitor chooses. */
  constructor(box, onMove) {
    this.canvas = box.querySelector('canvas');
    this.slider = box.querySelector('input');
    this.slider.oninput = () => onMove(+this.slider.value);
  }

  /** `end`: the latest moment that was reached; `marks`: {us, kind: fault, repair or good}. */
  draw(now, end, marks) {
    const most = Math.max(SHORTEST, end);
    if (+this.slider.max !== most) this.slider.max = most;
    if (document.activeElement !== this.slider || Math.abs(this.slider.value - now) > 1e6) {
      this.slider.value = now;
    }
    this.slider.setAttribute('aria-valuetext', clock(now));
    const { width, height } = this.canvas.getBoundingClientRect(),
      scale = devicePixelRatio || 1;
    const g = this.canvas.getContext('2d');
    this.canvas.width = Math.round(width * scale);
    this.canvas.height = Math.round(height * scale);
    g.scale(scale, scale);
    const style = getComputedStyle(this.canvas),
      colour = (name) => style.getPropertyValue(`--${name}`);
    const at = (us) => 8 + (us / most) * (width - 16),
      y = height / 2;
    const bar = (from, to, fill) => {
      g.fillStyle = fill;
      g.beginPath();
      g.roundRect(from, y - 2, Math.max(4, to - from), 4, 2);
      g.fill();
    };
    bar(at(0), at(most), colour('line'));
    bar(at(0), at(end), colour('faint'));
    bar(at(0), at(now), colour('copy'));
    Object.assign(g, { lineWidth: 2, lineCap: 'round' });
    for (const { us, kind } of marks) {
      const x = at(us);
      g.beginPath();
      if (kind === 'change') {
        g.strokeStyle = colour('copy');
        g.arc(x, 5, 3, 0, 2 * Math.PI);
      } else if (kind === 'fault') {
        g.strokeStyle = colour('fail');
        g.moveTo(x - 3, 2);
        g.lineTo(x + 3, 8);
        g.moveTo(x + 3, 2);
        g.lineTo(x - 3, 8);
      } else {
        g.strokeStyle = colour(kind === 'good' ? 'good' : 'soft');
        const low = height - 5;
        if (kind === 'good') {
          g.moveTo(x - 4, low);
          g.lineTo(x - 1, low + 3);
          g.lineTo(x + 4, low - 4);
        } else {
          g.moveTo(x, low - 3);
          g.lineTo(x, low + 3);
        }
      }
      g.stroke();
    }
  }
}
