// The simulated cluster: dkv's C core and simulator as WebAssembly. csrc/simulator/page/play.h describes links
// and steps, csrc/simulator/page/scene.h the data that the functions return.

const MEMORY = -11; // DKV_ERR_NO_MEMORY
const ALL = 0xffffffff;

// The C library asks the system only for these, if an assertion fails.
function system(memory) {
  const decoder = new TextDecoder();
  const print = (_, vectors, n, written) => {
    const view = new DataView(memory().buffer);
    let text = '',
      bytes = 0;
    for (let i = 0; i < n; i++) {
      const [at, length] = [0, 4].map((offset) => view.getUint32(vectors + 8 * i + offset, true));
      text += decoder.decode(new Uint8Array(memory().buffer, at, length));
      bytes += length;
    }
    view.setUint32(written, bytes, true);
    console.error(text);
    return 0;
  };
  return new Proxy({ fd_write: print }, { get: (given, name) => given[name] ?? (() => 0) });
}

/** Compiles the bytes of dkv.wasm. */
export async function load(bytes) {
  let core;
  const imports = { wasi_snapshot_preview1: system(() => core.memory) };
  ({
    instance: { exports: core },
  } = await WebAssembly.instantiate(bytes, imports));
  core._initialize();
  return core;
}

/** The text of a step, such as `step('put', 'a key', 'its value', 'quorum')`. */
export const step = (...words) => words.map(encodeURIComponent).join(',');

/** One run of a cluster. Times are in microseconds since its beginning. */
export class Cluster {
  /** Throws an error with a sentence if the link breaks a rule. */
  constructor(core, link) {
    this.core = core;
    const out = core.malloc(4);
    this.call('dkv_play_new', link, 0, out);
    this.play = this.pointer(out);
    const err = core.dkv_scene_new(
      core.dkv_play_world(this.play),
      core.dkv_play_start_ns(this.play),
      out,
    );
    if (err) throw new Error('there is not enough memory for this cluster');
    this.scene = this.pointer(out);
    core.free(out);
    this.readRing();
  }

  readRing() {
    Object.assign(this, JSON.parse(this.read(this.core.dkv_scene_ring(this.scene, 1440))));
  }

  close() {
    this.core.dkv_scene_del(this.scene);
    this.core.dkv_play_del(this.play);
  }

  get now() {
    return Number(this.core.dkv_play_now_us(this.play));
  }

  /** Where the link leads to. */
  get moment() {
    return Number(this.core.dkv_play_moment_us(this.play));
  }

  /** Whether the trace up to `moment`, which must be now, is the one that the link names. */
  get agrees() {
    return this.core.dkv_play_agrees(this.play) !== 0;
  }

  /** Runs up to a time, but processes only about `events` events. Returns whether it is there. */
  run(until, events = ALL) {
    const left = this.core.dkv_play_run(this.play, BigInt(Math.ceil(until)), events);
    if (left < 0) throw new Error('there is not enough memory for this cluster');
    return left === 0;
  }

  /** Does a step now. Throws an error if the cluster cannot do it. */
  do(text) {
    this.call('dkv_play_do', this.play, text);
  }

  /** A link to this moment; `all`: with the steps that are still to come. */
  link(all = false) {
    return this.read(this.core.dkv_play_link(this.play, all));
  }

  select(key) {
    this.call('dkv_scene_select', this.scene, key);
  }
  look() {
    const state = JSON.parse(this.read(this.core.dkv_scene_look(this.scene)));
    if (state.epoch !== this.epoch || state.nodes.length !== this.nodes.length) this.readRing();
    return state;
  }
  messages() {
    return JSON.parse(this.read(this.core.dkv_scene_messages(this.scene)));
  }

  // ---- memory ----

  pointer(at) {
    return new DataView(this.core.memory.buffer).getUint32(at, true);
  }

  read(at) {
    if (!at) throw new Error('there is not enough memory for this cluster');
    const bytes = new Uint8Array(this.core.memory.buffer);
    return new TextDecoder().decode(bytes.subarray(at, bytes.indexOf(0, at)));
  }

  copy(text) {
    const bytes = new TextEncoder().encode(`${text}\0`);
    const at = this.core.malloc(bytes.length);
    new Uint8Array(this.core.memory.buffer).set(bytes, at);
    return at;
  }

  /** Calls a function whose last argument receives a sentence about an error. */
  call(name, ...values) {
    const given = values.map((value) => (typeof value === 'string' ? this.copy(value) : value));
    const why = this.copy(' '.repeat(319));
    new Uint8Array(this.core.memory.buffer)[why] = 0;
    const err = this.core[name](...given, why);
    const sentence = this.read(why);
    given.forEach((value, i) => {
      if (typeof values[i] === 'string') this.core.free(value);
    });
    this.core.free(why);
    if (err) throw new Error(sentence || (err === MEMORY ? 'out of memory' : `error ${err}`));
  }
}
