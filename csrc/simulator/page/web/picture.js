// Draws a cluster on a canvas. It needs only plain data, described in csrc/simulator/page/scene.h: `ring`
// (dkv_scene_ring), `state` (dkv_scene_look) and the messages.

const TURN = 2 * Math.PI;
const CLIENT = 1000; // clients are numbered from here
const ASK = 0,
  ANSWER = 1,
  FAILURE = 2,
  CONFIRM = 4,
  HEAL = 5,
  PING = 6; // dkv_scene_kind
const SELECTED = 1,
  BLOCKED = 2;
const QUICK_MS = 180; // a message that takes less time on the screen is drawn as a streak ...
const STREAK_MS = 420; // ... for so long
const STREAKS_MAX = 60;
const COUNTS_MS = 4000; // see draw
const COLOURS = ['paper', 'card', 'ink', 'soft', 'line', 'wash', 'copy', 'heal', 'fail'];
const FONT = 'Inter, system-ui, -apple-system, "Segoe UI", Roboto, "Noto Sans", sans-serif';

const point = (x, y, far, angle) => ({
  x: x + far * Math.cos(angle),
  y: y + far * Math.sin(angle),
});

/** A number of keys with few characters: 980, 12k. */
const short = (n) =>
  n < 10_000 ? `${n}` : n < 1e6 ? `${Math.round(n / 1e3)}k` : `${Math.round(n / 1e6)}m`;

/** Whether the segments a-b and c-d cross. */
function cross(a, b, c, d) {
  const side = (p, q, r) => Math.sign((q.x - p.x) * (r.y - p.y) - (q.y - p.y) * (r.x - p.x));
  return side(a, b, c) !== side(a, b, d) && side(c, d, a) !== side(c, d, b);
}

export class Picture {
  /** `onCut` receives the pairs of nodes whose connection a line crosses. */
  constructor(canvas, { onCut }) {
    this.canvas = canvas;
    this.context = canvas.getContext('2d');
    this.focus = null; // the node that the visitor points to
    this.still = matchMedia('(prefers-reduced-motion: reduce)');
    this.connectPointer(onCut);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.readColours());
    this.readColours();
  }

  readColours() {
    const style = getComputedStyle(this.canvas);
    this.colour = Object.fromEntries(
      COLOURS.map((name) => [name, style.getPropertyValue(`--${name}`).trim()]),
    );
    this.band = null;
  }

  /** Begins with another cluster. */
  show(ring) {
    this.ring = ring;
    this.flights = [];
    this.streaks = [];
    this.here = []; // the nodes that are in the picture
    this.shifts = [];
    this.countsUntil = 0;
    this.place();
  }

  /** Makes room for the nodes that there are now. Returns whether that has moved the others. */
  follow({ nodes }) {
    const inTeams = new Set([...this.ring.teams.flat(), ...nodes.keys()]); // partners side by side
    const here = [...inTeams].filter((i) => nodes[i] && nodes[i].state !== 'out');
    const layout = `${here} in ${this.ring.teams.length} teams`;
    if (this.here.length && layout === this.layout) return false;
    this.layout = layout;
    const before = this.spots,
      isFirst = !this.here.length;
    this.here = here;
    this.place();
    // They glide to their new places, and new ones come from outside.
    for (const i of here) {
      const { x, y, angle } = this.spots[i],
        from = before[i] ?? point(this.x, this.y, this.outer, angle);
      this.shifts[i] = isFirst ? { x: 0, y: 0 } : { x: from.x - x, y: from.y - y };
    }
    return true;
  }

  // ---- places ----

  /** Adapts to the size of the canvas. */
  place() {
    const { width, height } = this.canvas.getBoundingClientRect();
    this.scale = devicePixelRatio || 1;
    Object.assign(this, { width, height, x: width / 2, y: height / 2, band: null });
    this.canvas.width = Math.round(width * this.scale);
    this.canvas.height = Math.round(height * this.scale);
    if (!this.ring) return;
    const n = this.here.length,
      size = Math.min(width, height);
    this.small = size < 430;
    this.outer = size / 2 - (this.small ? 10 : 22);
    const rows = n > 40 ? 2 : 1;
    const orbit = this.outer * (rows > 1 ? 0.84 : this.small ? 0.61 : 0.7);
    const most = this.small ? 22 : 30;
    const fill = this.ring.teams.length ? (rows > 1 ? 0.45 : 0.62) : 0.76; // ribbons need room
    this.radius = Math.max(3.5, Math.min(most, (Math.PI * orbit * rows * fill) / n));
    this.spots = []; // by the number of the node
    this.here.forEach((node, i) => {
      const angle = (i / n) * TURN - TURN / 4;
      const far = orbit - (rows > 1 && i % 2 ? (this.radius * 1.75) / fill : 0);
      this.spots[node] = { ...point(this.x, this.y, far, angle), angle };
    });
  }

  spot(end) {
    if (end >= CLIENT) {
      return point(this.x, this.y, this.hub * 0.5, ((end - CLIENT) / 6) * TURN - TURN / 4);
    }
    const { x, y } = this.spots[end],
      shift = this.shifts[end];
    return { x: x + shift.x, y: y + shift.y };
  }

  get hub() {
    return Math.max(14, Math.min(26, this.outer * 0.1));
  }

  // ---- the line that cuts the network ----

  connectPointer(onCut) {
    const at = (event) => {
      const box = this.canvas.getBoundingClientRect();
      return { x: event.clientX - box.x, y: event.clientY - box.y };
    };
    this.canvas.onpointerdown = (event) => {
      this.line = [at(event), at(event)];
      this.canvas.setPointerCapture(event.pointerId);
    };
    this.canvas.onpointermove = (event) => {
      if (this.line) this.line[1] = at(event);
    };
    this.canvas.onpointercancel = () => {
      this.line = null;
    };
    this.canvas.onpointerup = () => {
      const [a, b] = this.line ?? [];
      this.line = null;
      if (a && Math.hypot(a.x - b.x, a.y - b.y) > 20) onCut(this.crossed(a, b));
    };
  }

  crossed(a, b) {
    return this.here.flatMap((i, at) =>
      this.here
        .slice(at + 1)
        .filter((j) => cross(a, b, this.spots[i], this.spots[j]))
        .map((j) => [i, j]),
    );
  }

  // ---- messages ----

  /** `speed`: virtual time per real time. */
  add(messages, speed) {
    for (const [from, to, kind, flags, count, left, arrives] of messages) {
      const flight = { from, to, kind, flags, count, left, arrives };
      if ((arrives - left) / speed / 1000 >= QUICK_MS) {
        this.flights.push(flight);
      } else if (this.streaks.length < STREAKS_MAX && !this.still.matches && kind !== PING) {
        if (flags & SELECTED || Math.random() < 0.5) {
          this.streaks.push({ ...flight, began: performance.now() });
        }
      }
    }
  }

  // ---- drawing ----

  /** `us`: the virtual time; `wall`: ms, for what moves while the time stands still. */
  draw(state, us, wall) {
    const g = this.context;
    if (!this.width) return; // it is not visible yet
    this.state = state;
    this.holders = new Map(state.key.replicas.map((replica) => [replica.node, replica]));
    g.setTransform(this.scale, 0, 0, this.scale, 0, 0);
    g.clearRect(0, 0, this.width, this.height);
    this.drawBand();
    this.drawTeams();
    this.drawCuts();
    this.drawHub();
    const isHere = ({ from, to }) => [from, to].every((end) => end >= CLIENT || this.spots[end]);
    this.flights = this.flights.filter(
      (flight) => us < flight.arrives && us >= flight.left && isHere(flight),
    );
    this.streaks = this.streaks.filter(
      (flight) => wall < flight.began + STREAK_MS && isHere(flight),
    );
    for (const flight of this.flights) {
      const part = (us - flight.left) / (flight.arrives - flight.left);
      this.drawFlight(flight, this.still.matches ? 0.5 : part, 1);
    }
    for (const flight of this.streaks) {
      const part = (wall - flight.began) / STREAK_MS;
      this.drawFlight(flight, part, 0.8 - part * 0.4);
    }
    // While keys move, and shortly afterwards, the nodes say how many they hold.
    const isMoving =
      state.change || this.here.some((i) => state.nodes[i].held > state.nodes[i].keys);
    if (isMoving) this.countsUntil = wall + COUNTS_MS;
    for (const i of this.here) this.drawNode(state.nodes[i], i, wall < this.countsUntil);
    this.drawPin();
    for (const [node, replica] of this.holders) {
      if (this.spots[node]) this.drawValue(node, replica);
    }
    if (this.focus !== null) this.drawFocus(this.focus);
    if (this.line) this.stroke(this.line, this.colour.fail, 2.5);
  }

  stroke(points, colour, width, dash = []) {
    const g = this.context;
    g.save();
    Object.assign(g, { strokeStyle: colour, lineWidth: width, lineCap: 'round' });
    g.setLineDash(dash);
    g.beginPath();
    points.forEach(({ x, y }, i) => (i ? g.lineTo(x, y) : g.moveTo(x, y)));
    g.stroke();
    g.restore();
  }

  disc(x, y, radius, fill, line = null, width = 1) {
    const g = this.context;
    g.beginPath();
    g.arc(x, y, radius, 0, TURN);
    if (fill) {
      g.fillStyle = fill;
      g.fill();
    }
    if (line) {
      g.strokeStyle = line;
      g.lineWidth = width;
      g.stroke();
    }
  }

  mark(x, y, size, colour, width = 2) {
    this.stroke(
      [
        { x: x - size, y: y - size },
        { x: x + size, y: y + size },
      ],
      colour,
      width,
    );
    this.stroke(
      [
        { x: x + size, y: y - size },
        { x: x - size, y: y + size },
      ],
      colour,
      width,
    );
  }

  text(
    words,
    x,
    y,
    { size = 13, weight = 600, colour = this.colour.ink, align = 'center', halo } = {},
  ) {
    const g = this.context;
    Object.assign(g, {
      font: `${weight} ${size}px ${FONT}`,
      textAlign: align,
      textBaseline: 'middle',
    });
    if (halo) {
      Object.assign(g, { strokeStyle: this.colour.paper, lineWidth: 5, lineJoin: 'round' });
      g.strokeText(words, x, y);
    }
    g.fillStyle = colour;
    g.fillText(words, x, y);
  }

  /** The circle of all positions. The parts of the node in focus stand out, and those that get
   * another owner. */
  drawBand() {
    const focus = this.focus;
    if (!this.band || this.bandFocus !== focus || this.bandOwners !== this.ring.owners) {
      this.bandFocus = focus;
      this.bandOwners = this.ring.owners;
      this.band ??= document.createElement('canvas');
      Object.assign(this.band, { width: this.canvas.width, height: this.canvas.height });
      const g = this.band.getContext('2d'),
        { owners, aim } = this.ring,
        n = owners.length;
      const next = (i) => (aim && aim[i] !== owners[i] ? aim[i] : null);
      const thick = this.small ? 7 : 10;
      g.setTransform(this.scale, 0, 0, this.scale, 0, 0);
      for (let i = 0, end; i < n; i = end) {
        const heir = next(i);
        for (end = i + 1; end < n && owners[end] === owners[i] && next(end) === heir;) end++;
        const mine = focus !== null && [owners[i], heir].includes(focus),
          other = heir === null ? this.colour.line : this.colour.heal;
        g.strokeStyle = mine ? this.colour.copy : other;
        g.globalAlpha = mine ? 1 : focus === null && owners[i] % 2 ? 0.55 : 0.9;
        g.lineWidth = mine ? thick + 3 : thick;
        g.beginPath();
        const angle = (part) => (part / n) * TURN - TURN / 4;
        g.arc(this.x, this.y, this.outer - thick / 2, angle(i), angle(end) + 0.0015);
        g.stroke();
      }
    }
    this.context.drawImage(this.band, 0, 0, this.width, this.height);
  }

  /** A ribbon behind the nodes of each team. */
  drawTeams() {
    const width = 2 * this.radius + (this.radius < 13 ? 4 : 10);
    for (const team of this.ring.teams) {
      const spots = team.filter((i) => this.spots[i]).map((i) => this.spot(i));
      spots.forEach((spot, at) => {
        this.disc(spot.x, spot.y, width / 2, this.colour.line);
        if (at) this.stroke([spots[at - 1], spot], this.colour.line, width * 0.6);
      });
    }
  }

  /** The two gaps between nodes through which a straight cut runs, or null. */
  gaps() {
    const { cuts } = this.state,
      n = this.here.length;
    if (!cuts.length) return null;
    const first = this.here[0],
      far = new Set(cuts.flatMap(([a, b]) => (a === first ? [b] : b === first ? [a] : [])));
    if (
      cuts.length !== far.size * (n - far.size) ||
      cuts.some(([a, b]) => far.has(a) === far.has(b))
    )
      return null;
    const found = this.here.flatMap((node, i) =>
      far.has(node) === far.has(this.here[(i + 1) % n]) ? [] : [i],
    );
    return found.length === 2 ? found.map((i) => ((i + 0.5) / n) * TURN - TURN / 4) : null;
  }

  drawCuts() {
    const gaps = this.gaps();
    this.spread(gaps);
    if (gaps) {
      this.drawGap(...gaps);
    } else if (this.state.cuts.length <= 100) {
      for (const [a, b] of this.state.cuts) {
        const ends = [this.spot(a), this.spot(b)];
        this.stroke(ends, this.colour.fail, 1.5, [1.5, 7]);
        this.mark((ends[0].x + ends[1].x) / 2, (ends[0].y + ends[1].y) / 2, 4, this.colour.fail);
      }
    }
  }

  /** A line from gap to gap. It bends towards the centre, where it would meet nodes. */
  drawGap(from, to) {
    const g = this.context,
      middle = (from + to) / 2,
      far = this.outer - 14;
    const most = this.outer * 0.7 - 2 * this.radius - 14,
      straight = far * Math.cos((to - from) / 2);
    const top = Math.max(-most, Math.min(most, straight));
    const [a, b] = [from, to].map((angle) => point(this.x, this.y, far, angle));
    const control = point(this.x, this.y, 2 * top - straight, middle);
    g.save();
    Object.assign(g, { strokeStyle: this.colour.fail, lineWidth: 2.5, lineCap: 'round' });
    g.setLineDash([2, 8]);
    g.beginPath();
    g.moveTo(a.x, a.y);
    g.quadraticCurveTo(control.x, control.y, b.x, b.y);
    g.stroke();
    g.restore();
  }

  /** Moves the nodes on the two sides of a cut a little apart. */
  spread(gaps) {
    for (const i of this.here) {
      const shift = this.shifts[i];
      let x = 0,
        y = 0;
      if (gaps) {
        const middle = (gaps[0] + gaps[1]) / 2,
          half = (gaps[1] - gaps[0]) / 2;
        const near = Math.cos(this.spots[i].angle - middle) > Math.cos(half);
        ({ x, y } = point(0, 0, Math.min(10, this.radius * 0.4) * (near ? 1 : -1), middle));
      }
      shift.x += (x - shift.x) * 0.15;
      shift.y += (y - shift.y) * 0.15;
    }
  }

  drawHub() {
    this.disc(this.x, this.y, this.hub, this.colour.wash, this.colour.line);
    for (let i = 0; i < 6; i++) {
      const { x, y } = this.spot(CLIENT + i);
      this.disc(x, y, i ? 2.2 : 3.4, i ? this.colour.soft : this.colour.ink);
    }
    this.text('clients', this.x, this.y + this.hub + 11, {
      size: 12,
      weight: 400,
      colour: this.colour.soft,
    });
  }

  /** A point of the path of a message, which is bent so that question and answer do not meet. */
  way(flight, part) {
    const a = this.spot(flight.from),
      b = this.spot(flight.to),
      rest = 1 - part;
    const bend = flight.from >= CLIENT || flight.to >= CLIENT ? 0.03 : 0.1;
    const x = (a.x + b.x) / 2 + (b.y - a.y) * bend,
      y = (a.y + b.y) / 2 - (b.x - a.x) * bend;
    const mix = (from, middle, to) =>
      rest * rest * from + 2 * rest * part * middle + part * part * to;
    return { x: mix(a.x, x, b.x), y: mix(a.y, y, b.y) };
  }

  drawFlight({ from, to, kind, flags, count }, progress, strength) {
    let part = progress,
      alpha = strength * (kind === PING ? 0.3 : flags & SELECTED ? 1 : 0.55);
    if (flags & BLOCKED) {
      // it stops half-way and fades
      alpha *= Math.max(0, Math.min(1, 4 - part * 6));
      part = Math.min(part, 0.42);
    }
    if (alpha <= 0) return;
    const g = this.context,
      c = this.colour;
    const colour =
      kind === FAILURE
        ? c.fail
        : kind === HEAL
          ? c.heal
          : kind <= ANSWER
            ? c.ink
            : kind === PING
              ? c.soft
              : c.copy;
    const size = (flags & SELECTED ? 5 : 3.6) + Math.min(3, Math.log2(count));
    const head = this.way({ from, to }, part),
      tail = this.way({ from, to }, Math.max(0, part - 0.14));
    g.save();
    g.globalAlpha = alpha * 0.35;
    this.stroke([tail, head], colour, size * 0.8);
    g.globalAlpha = alpha;
    if (kind === FAILURE) {
      this.mark(head.x, head.y, size * 0.9, colour, 2.4);
    } else if (kind === HEAL) {
      g.translate(head.x, head.y);
      g.rotate(TURN / 8);
      g.fillStyle = colour;
      g.fillRect(-size * 0.9, -size * 0.9, size * 1.8, size * 1.8);
    } else if (kind === ANSWER || kind === CONFIRM) {
      this.disc(head.x, head.y, size * 0.9, c.paper, colour, 1.9);
    } else {
      this.disc(head.x, head.y, size, colour);
    }
    g.restore();
  }

  /** `counts`: with the number of keys that it holds. */
  drawNode(node, i, counts) {
    const { x, y } = this.spot(i),
      r = this.radius,
      c = this.colour,
      g = this.context;
    const large = r >= 13,
      holds = this.holders.has(i),
      ended = node.state === 'ended';
    g.save();
    this.disc(x, y, r + 3, c.paper);
    if (ended || node.state === 'new') {
      g.setLineDash(large ? [4, 4] : []);
      this.disc(x, y, r - 1, null, ended ? c.fail : c.soft, large ? 2 : 1.5);
      g.setLineDash([]);
    } else {
      g.globalAlpha = node.state === 'paused' ? 0.4 : 1;
      this.disc(x, y, r - 0.5, holds ? c.copy : c.wash, holds ? null : c.soft, 1);
      g.globalAlpha = 1;
    }
    if (large) {
      const marked = ended || node.state === 'paused' || (counts && node.state === 'running');
      const colour = node.state === 'running' && holds ? '#fff' : ended ? c.soft : c.ink;
      this.text(this.ring.nodes[i], x, y + (marked ? -r * 0.2 : 0.5), {
        size: Math.min(15, r * 0.56),
        colour,
      });
      if (counts && node.state === 'running') {
        this.text(short(node.held), x, y + r * 0.42, { size: r * 0.38, weight: 500, colour });
      }
    }
    const low = large ? y + r * 0.42 : y,
      size = large ? r * 0.16 : r * 0.42;
    if (ended) this.mark(x, low, size, c.fail);
    if (node.state === 'paused') {
      for (const side of [-1, 1]) {
        this.stroke(
          [
            { x: x + side * size * 0.7, y: low - size },
            { x: x + side * size * 0.7, y: low + size },
          ],
          c.ink,
          large ? 3 : 1.5,
        );
      }
    }
    if (this.state.change?.adds.includes(i)) this.drawArc(x, y, r, this.state.change.done, c.copy);
    else if (node.behind) this.drawArc(x, y, r, Math.max(0.05, node.behind / node.keys), c.heal);
    if (node.clock_ms) this.drawClock(x + r * 0.8, y - r * 0.8);
    if (node.disk !== 'ok') this.drawDisk(x + r * 0.8, y + r * 0.8, node.disk === 'full');
    g.restore();
  }

  /** An arc around a node: which part of its keys a new one has, or of which the newest value is
   * missing. */
  drawArc(x, y, r, part, colour) {
    const g = this.context,
      half = (part * TURN) / 2;
    Object.assign(g, {
      strokeStyle: colour,
      lineWidth: r >= 13 ? 4 : 2.5,
      lineCap: 'round',
    });
    g.beginPath();
    g.arc(x, y, r + (r >= 13 ? 6 : 3.5), -TURN / 4 - half, -TURN / 4 + half);
    g.stroke();
  }

  drawClock(x, y) {
    const r = Math.max(5, Math.min(9, this.radius * 0.32));
    this.disc(x, y, r, this.colour.card, this.colour.fail, 1.6);
    this.stroke(
      [
        { x, y: y - r * 0.6 },
        { x, y },
        { x: x + r * 0.45, y: y + r * 0.15 },
      ],
      this.colour.fail,
      1.5,
    );
  }

  /** A cylinder: full, or with little in it, because it is slow. */
  drawDisk(x, y, full) {
    const g = this.context,
      w = Math.max(4, Math.min(8, this.radius * 0.28)),
      h = w * 0.9;
    Object.assign(g, {
      fillStyle: full ? this.colour.fail : this.colour.card,
      strokeStyle: this.colour.fail,
      lineWidth: 1.6,
    });
    g.beginPath();
    g.ellipse(x, y - h, w, w * 0.4, 0, Math.PI, 0);
    g.lineTo(x + w, y + h);
    g.ellipse(x, y + h, w, w * 0.4, 0, 0, Math.PI);
    g.closePath();
    g.fill();
    g.stroke();
    g.beginPath();
    g.ellipse(x, y - h, w, w * 0.4, 0, 0, Math.PI);
    g.strokeStyle = full ? this.colour.card : this.colour.fail;
    g.stroke();
  }

  /** Where the selected key is on the circle. Its name keeps away from the value of a near node. */
  drawPin() {
    const { name, position } = this.state.key,
      angle = position * TURN - TURN / 4;
    const inner = point(this.x, this.y, this.outer - (this.small ? 9 : 13), angle);
    const end = point(this.x, this.y, this.outer + 4, angle);
    this.stroke([inner, end], this.colour.ink, 3);
    this.disc(end.x, end.y, 4, this.colour.ink);
    const near = [...this.holders.keys()].filter((node) => this.spots[node]);
    const gaps = near.map((node) => {
      const gap = angle - this.spots[node].angle;
      return gap - TURN * Math.round(gap / TURN);
    });
    const gap = gaps.reduce((least, one) => (Math.abs(one) < Math.abs(least) ? one : least));
    const room = 44 / this.outer,
      turned = Math.abs(gap) < room ? angle - gap + room * (gap < 0 ? -1 : 1) : angle;
    const at = point(this.x, this.y, this.outer + 4, turned),
      right = Math.cos(turned) >= 0;
    const label = name.length > 18 ? `${name.slice(0, 17)}…` : name;
    this.context.font = `600 13px ${FONT}`;
    const fits = (right ? this.width - at.x : at.x) > this.context.measureText(label).width + 12;
    const { x, y } = fits
      ? { x: at.x + (right ? 10 : -10), y: at.y }
      : point(this.x, this.y, this.outer - 20, turned);
    this.text(label, x, y, { align: right === fits ? 'left' : 'right', halo: true });
  }

  /** The value that a replica holds, outside of its node. */
  drawValue(node, { value, newest }) {
    const g = this.context,
      { x, y } = this.spot(node),
      { angle } = this.spots[node];
    const old = !newest && this.state.key.settled,
      small = this.radius < 13,
      size = small ? 11 : 13;
    g.font = `600 ${size}px ${FONT}`;
    const words = value === null ? '–' : value.length > 9 ? `${value.slice(0, 8)}…` : value || '“”';
    const w = Math.max(26, g.measureText(words).width + 14),
      h = small ? 18 : 22;
    const far =
      this.radius +
      (small ? 4 : 7) +
      Math.abs(Math.cos(angle)) * (w / 2) +
      Math.abs(Math.sin(angle)) * (h / 2);
    const at = point(x, y, far, angle);
    at.x = Math.min(Math.max(at.x, w / 2 + 1), this.width - w / 2 - 1);
    Object.assign(g, {
      fillStyle: this.colour.card,
      strokeStyle: old ? this.colour.heal : this.colour.soft,
      lineWidth: old ? 2 : 1,
    });
    g.beginPath();
    g.roundRect(at.x - w / 2, at.y - h / 2, w, h, 6);
    g.fill();
    g.stroke();
    this.text(words, at.x, at.y + 0.5, { size, colour: old ? this.colour.soft : this.colour.ink });
    if (old && value !== null)
      this.stroke(
        [
          { x: at.x - w / 2 + 6, y: at.y },
          { x: at.x + w / 2 - 6, y: at.y },
        ],
        this.colour.heal,
        1.5,
      );
  }

  drawFocus(i) {
    const { x, y } = this.spot(i);
    this.disc(x, y, this.radius + 6, null, this.colour.ink, 1.6);
    if (this.radius >= 13) return;
    const at = point(x, y, -(this.radius + 24), this.spots[i].angle);
    this.text(this.ring.nodes[i], at.x, at.y, { halo: true });
  }
}
