// A running cluster, for the same page: `dkv watch` answers with the data that csrc/simulator/page/scene.h
// describes. Time cannot be stopped or turned back here.

const PAUSE_MS = 250; // between two looks
const KILL_LOOKS = 8; // if a node outlives so many looks, the kill has failed

const fetched = async (path, options) => {
  const reply = await fetch(path, options);
  const result = await reply.json();
  if (result?.error) throw new Error(result.error);
  return result;
};

/** Whether `dkv watch` has opened the page. */
export const isLive = () => location.pathname.startsWith('/watch/');

/** Has the functions of the class Cluster that the page needs. */
export class Live {
  static async open() {
    const live = new Live();
    live.page = `${Math.random()}`; // so that each page learns everything that has happened
    await live.readRing();
    Object.assign(live, { queue: [], notices: [], steps: [], answer: null, problem: null });
    live.dying = new Map(); // for the index of each node that is being killed, the looks left
    live.about = live.actions.length
      ? 'Click a node on the ring to break it: that is not simulated.'
      : '';
    live.times =
      'As the nodes count them: each try is a request, and times omit the way to the client.';
    live.key = live.keys[0] ?? 'greeting';
    await live.follow();
    return live;
  }

  async readRing() {
    Object.assign(this, await fetched(`ring?page=${this.page}`));
  }

  async follow() {
    try {
      const query = new URLSearchParams({ page: this.page, key: this.key });
      const state = await fetched(`look?${query}`);
      if (state.epoch !== this.epoch) await this.readRing();
      this.ends = performance.now() - state.us / 1000;
      this.notices.push(...state.notices);
      // The messages of the last moments are spread over the next ones.
      const now = performance.now();
      for (const message of state.messages) {
        this.queue.push({ message, due: now + Math.random() * PAUSE_MS * 2 });
      }
      this.state = state;
      this.showKills();
      this.problem = null;
    } catch (error) {
      if (!this.state) throw error;
      this.problem = {
        title: 'The cluster cannot be shown.',
        detail: error instanceof TypeError ? 'Is dkv watch still running?' : error.message,
        mood: 'bad',
      };
    }
    setTimeout(() => this.follow(), PAUSE_MS);
  }

  /** Keeps a killed node dead on the page, although a look has come before its end. */
  showKills() {
    for (const [index, left] of this.dying) {
      const node = this.state.nodes[index];
      if (node.state === 'ended' || !left) {
        this.dying.delete(index);
      } else {
        node.state = 'ended';
        this.dying.set(index, left - 1);
      }
    }
  }

  get now() {
    return (performance.now() - this.ends) * 1000;
  }

  look() {
    const { answer, notices } = this;
    this.notices = [];
    return { ...this.state, answer, notices };
  }

  messages() {
    const now = performance.now(),
      due = this.queue.filter((one) => one.due <= now);
    this.queue = this.queue.filter((one) => one.due > now);
    return due.map((one) => one.message);
  }

  select(key) {
    this.key = key;
  }

  /** Does a step of csrc/simulator/page/play.h, as far as the cluster can. */
  async do(text) {
    const began = Math.round(this.now),
      [verb, node] = text.split(',');
    const isOrder = this.actions.includes(verb);
    if (!isOrder) this.answer = null;
    // So that the next click finds another node, even before the next look.
    if (verb === 'kill') {
      this.state.nodes[node - 1].state = 'ended';
      this.dying.set(node - 1, KILL_LOOKS);
    } else if (isOrder) {
      this.dying.delete(node - 1);
    }
    const answer = await fetched(`do?page=${this.page}`, { method: 'POST', body: text });
    this.steps.push(`${began},${text}`);
    if (!isOrder) this.answer = answer;
  }

  /** Only what has been done here: nobody can repeat the run of a real cluster. */
  link() {
    return `do=${this.steps.join(';')}`;
  }

  /** Time passes without help. */
  run() {
    return true;
  }
}
