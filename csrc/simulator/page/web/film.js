// A campaign (`python -m dkv.sim`), recorded by csrc/simulator/page/film.h: random work and random faults, which test dkv. It has the
// functions of the class Cluster that the page needs, but nothing in it can be changed.

/** What has been done to the nodes between two states, as steps of csrc/simulator/page/play.h. */
function changes(before, after) {
  const done = [],
    us = after.us;
  const add = (verb, ...args) => done.push({ us, verb, args: args.map(String) });
  after.nodes.forEach((node, i) => {
    const was = before.nodes[i];
    if (was.state === 'out' || node.state === 'out') {
      if (was.state !== node.state) add(node.state === 'out' ? 'left' : 'joined', i + 1);
      return;
    }
    if (node.state !== was.state) {
      const verb = { ended: 'kill', paused: 'pause' }[node.state];
      add(verb ?? (was.state === 'paused' ? 'resume' : 'start'), i + 1);
    }
    if (node.clock_ms !== was.clock_ms) add('clock', i + 1, node.clock_ms);
    if (node.disk !== was.disk) add('disk', i + 1, node.disk);
  });
  if (after.cuts.length > before.cuts.length) add('split');
  else if (after.cuts.length < before.cuts.length) add('heal');
  return done;
}

let last = {}; // the film that was recorded last: going back opens it again

function record(core, name, campaign, faults) {
  if (last.name === name) return last;
  const chosen = [BigInt(campaign), Number(faults) | 0];
  if (!core.dkv_film_is_possible(...chosen)) {
    throw new Error('a browser cannot run its large requests; use python -m dkv.sim --trace');
  }
  const at = core.dkv_film_new(...chosen);
  if (!at) throw new Error('there is not enough memory for this campaign');
  const bytes = new Uint8Array(core.memory.buffer);
  const text = new TextDecoder().decode(bytes.subarray(at, bytes.indexOf(0, at)));
  core.free(at);
  const moments = text.split('\n').map((line) => JSON.parse(line));
  const { trace, violation } = moments.pop();
  moments.forEach((moment, i) => {
    moment.ring ??= moments[i - 1].ring;
  });
  const steps = moments.slice(1).flatMap(({ look }, i) => changes(moments[i].look, look));
  const end = moments.at(-1).look.us;
  last = { ...moments[0].ring, name, moments, trace, violation, steps, end };
  return last;
}

export class Film {
  constructor(core, { campaign, faults }) {
    const name = `campaign=${campaign}${faults ? `&faults=${faults}` : ''}`;
    Object.assign(this, record(core, name, campaign, faults ?? -1));
    Object.assign(this, { now: 0, looked: 0, sent: 0, actions: [], agrees: true });
    this.key = this.moments[0].look.key.name;
    this.about = `This page replays campaign ${campaign}: a simulated test with random requests and failures.`;
    this.times = 'The delays of the network and the disks are simulated.';
  }

  close() {}
  select() {}

  link() {
    return `${this.name}&at=${Math.round(this.now)}`;
  }

  run(until) {
    this.now = Math.min(until, this.end);
    return true;
  }

  /** How many moments have passed. */
  get passed() {
    const next = this.moments.findIndex(({ look }) => look.us > this.now);
    return next < 0 ? this.moments.length : Math.max(1, next);
  }

  look() {
    const { passed } = this,
      fresh = this.moments.slice(this.looked, passed);
    this.looked = passed;
    const notices = fresh.flatMap(({ look }) => look.notices);
    const { look: state, ring } = this.moments[passed - 1];
    Object.assign(this, ring);
    return { ...state, notices };
  }

  messages() {
    const { passed } = this,
      fresh = this.moments.slice(this.sent, passed);
    this.sent = passed;
    return fresh.flatMap(({ messages }) => messages);
  }

  get problem() {
    if (!this.violation || this.now < this.end) return null;
    return { title: 'dkv has broken a promise.', detail: this.violation, mood: 'bad' };
  }
}
