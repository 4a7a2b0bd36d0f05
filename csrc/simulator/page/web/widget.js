// The picture in a notebook. dkv/_views/widget.py appends this to words.js and picture.js, and
// anywidget loads the whole as one module.
/* global Picture, verdict */

const make = (tag, parent, properties = {}) =>
  parent.appendChild(Object.assign(document.createElement(tag), properties));

export default {
  render({ model, el }) {
    const box = make('div', el, { className: 'dkv' });
    const title = make('strong', box),
      detail = make('span', box),
      canvas = make('canvas', box);
    const picture = new Picture(canvas, { onCut() {} });
    picture.show(model.get('ring'));
    let state,
      runs = true;
    const follow = () => {
      if (!model.get('state').nodes) return;
      state = model.get('state');
      const ring = model.get('ring'),
        words = verdict(ring, state);
      picture.ring = ring;
      picture.follow(state);
      title.textContent = words.title;
      detail.textContent = words.detail;
      picture.add(state.messages ?? [], 1);
    };
    const draw = () => {
      if (!runs) return;
      if (state) picture.draw(state, 0, performance.now());
      requestAnimationFrame(draw);
    };
    const resized = new ResizeObserver(() => picture.place());
    resized.observe(canvas);
    follow();
    draw();
    model.on('change:state', follow);
    return () => {
      runs = false;
      resized.disconnect();
      model.off('change:state', follow);
    };
  },
};
