// Sentences about a cluster. Each of them must be true for the state it describes;
// tests/page/test_captions.py compares them with the state of the same world outside of the page.

export const list = (names) =>
  names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
const some = (names) => (names.length > 4 ? `${names.length} nodes` : list(names));
const verb = (names, one, many) => `${some(names)} ${names.length === 1 ? one : many}`;
export const counted = (n, one, many = `${one}s`) =>
  `${n.toLocaleString('en')} ${n === 1 ? one : many}`;
/** Begins a sentence, unless it begins with the name of a node. */
const capital = ({ nodes }, text) =>
  nodes.includes(text.split(/,? /)[0]) ? text : text[0].toUpperCase() + text.slice(1);
const quorumOf = (copies) => Math.floor(copies / 2) + 1;
const allCopies = (copies) => (copies === 2 ? 'both copies' : `all ${copies} copies`);
const needsAll = (copies) => `The default level “all” needs ${allCopies(copies)} for a write.`;

/** How far the figures look back. */
export const RECENT_S = 5;

export function duration(us) {
  if (us < 1000) return `${Math.round(us)} µs`;
  if (us < 10_000) return `${(us / 1000).toFixed(1)} ms`;
  return us < 1e6 ? `${Math.round(us / 1000)} ms` : `${(us / 1e6).toFixed(1)} s`;
}

export function clock(us) {
  const s = us / 1e6,
    minutes = Math.floor(s / 60);
  return minutes
    ? `${minutes}:${String(Math.floor(s % 60)).padStart(2, '0')}`
    : `${s.toFixed(1)} s`;
}

const isMember = ({ state }) => state !== 'new' && state !== 'out';
/** The numbers of the members for which `test` is true. */
const members = ({ nodes }, test = () => true) =>
  nodes.flatMap((node, i) => (isMember(node) && test(node, i) ? [i] : []));
const named = (ring, numbers) => numbers.map((i) => ring.nodes[i]);

/** The smaller side of a cut that separates all nodes into two sides, or null. */
function cutOff(state) {
  const { cuts } = state,
    all = members(state),
    far = new Set(cuts.filter(([a]) => a === all[0]).map(([, b]) => b));
  const isWhole =
    cuts.length === far.size * (all.length - far.size) &&
    cuts.every(([a, b]) => far.has(a) !== far.has(b));
  if (!cuts.length || !isWhole) return null;
  const near = all.filter((i) => !far.has(i));
  return far.size <= near.length ? [...far].sort((a, b) => a - b) : near;
}

function cutWords(ring, state) {
  const side = cutOff(state);
  if (side) return `${some(named(ring, side))} cannot reach the other nodes`;
  if (state.cuts.length === 1) return `${list(named(ring, state.cuts[0]))} cannot reach each other`;
  return `${state.cuts.length} connections are cut`;
}

/** How wrong a clock is: "10 s fast". */
function wrong(ms) {
  const s = Math.abs(ms) / 1000,
    size = s < 3600 ? `${s.toLocaleString('en')} s` : `${+(s / 3600).toFixed(1)} h`;
  return `${size} ${ms > 0 ? 'fast' : 'slow'}`;
}

/** Whether a node may lack keys. While keys move, only those count that it has to have already. */
const lacks = (state) => (node) => node.behind > 0 || (!state.change && !node.in_sync);

/** Whether a node is dead and still needed. Nobody needs a dead node that leaves. */
function isMissed({ change }) {
  const { removes = [], waits = [] } = change ?? {};
  return (node, i) => node.state === 'ended' && (!removes.includes(i) || waits.includes(i));
}

/** What is wrong, the worst first, as parts of a sentence. */
function problems(ring, state) {
  const of = (test) => named(ring, members(state, test));
  const found = [],
    add = (names, text) => {
      if (names.length) found.push(text(names));
    };
  add(of(isMissed(state)), (names) => verb(names, 'is down', 'are down'));
  add(
    of((node) => node.state === 'paused'),
    (names) =>
      ring.live
        ? verb(names, 'does not answer', 'do not answer')
        : verb(names, 'is paused', 'are paused'),
  );
  if (state.cuts.length) found.push(cutWords(ring, state));
  const isBehind = (node) => node.state === 'running' && lacks(state)(node);
  if (!found.length || of((node) => isBehind(node) && !node.in_sync).length) {
    add(of(isBehind), (names) =>
      ring.copies === 1
        ? verb(names, 'has lost its keys', 'have lost their keys')
        : verb(names, 'is catching up', 'are catching up'),
    );
  }
  const clocks = members(state, (node) => node.clock_ms);
  add(named(ring, clocks), (names) =>
    names.length === 1
      ? `the clock of ${names} is ${wrong(state.nodes[clocks[0]].clock_ms)}`
      : `the clocks of ${some(names)} are wrong`,
  );
  for (const disk of ['full', 'slow']) {
    add(
      of((node) => node.disk === disk),
      (names) => `the disk${names.length > 1 ? 's' : ''} of ${verb(names, 'is', 'are')} ${disk}`,
    );
  }
  if (!found.length) {
    // The table of a running cluster knows more, such as a full index.
    const troubled = (state.roster?.rows ?? []).filter(({ mood }) => mood === 'bad');
    add(
      of((node, i) => !stops(node) && troubled.some((row) => row.node === ring.nodes[i])),
      (names) => verb(names, 'needs attention', 'need attention'),
    );
  }
  return found;
}

const stops = (node) => node.state !== 'running';
const refuses = (node) => stops(node) || node.disk === 'full';

/** The names of the nodes that prevent writes at level all. */
const obstacles = (ring, state) =>
  named(
    ring,
    members(state, (node, i) =>
      node.state === 'ended' ? isMissed(state)(node, i) : refuses(node),
    ),
  );

/** Whether every key has enough replicas left that take writes. */
const hasQuorum = ({ copies }, state) =>
  copies - members(state, refuses).length >= quorumOf(copies);

/** Which writes fail because nodes do not answer or have a full disk. */
function writeService(ring, state) {
  const { copies } = ring,
    names = obstacles(ring, state);
  // If the vote is about replacing a dead node, writes that begin now may succeed.
  const votes = !state.change && state.nodes.some((node) => node.state === 'new');
  if (!names.length || votes) return '';
  const fail = `Writes to the keys of ${some(names)} fail`;
  if (copies === 1) return `${fail}.`;
  const atAll = `${fail} at the default level “all”, which needs ${allCopies(copies)}.`;
  if (!hasQuorum(ring, state)) {
    return `${atAll} Level “quorum” fails too where fewer than ${quorumOf(copies)} are left.`;
  }
  // A quorum may now need the slow disk, and a write that takes several rounds can time out.
  const isDoubtful = state.cuts.length || members(state, (node) => node.disk === 'slow').length;
  return isDoubtful ? atAll : `${atAll} Level “quorum” still works.`;
}

/** What clients can still read if some nodes do not answer or have lost data. */
function readService({ copies, live }, state) {
  const lost = members(state, (node) => stops(node) || (!state.change && !node.in_sync)).length;
  if (!lost) return '';
  if (members(state, stops).length >= copies) {
    return 'Keys that only these nodes hold cannot be read.';
  }
  // A simulated cluster has only strings.
  if (live && lost < copies && copies - lost < quorumOf(copies)) {
    return 'Every string can still be read, but collections need a quorum.';
  }
  if (lost < copies) return 'Every key can still be read.';
  return copies === 1
    ? 'No other node has a copy of them.'
    : 'Some keys may be unreadable for now.';
}

/** What clients notice of a cut network. */
function cutService({ copies }, { cuts }) {
  if (!cuts.length) return '';
  const reach = 'Clients still reach all nodes';
  if (copies === 1) return `${reach}.`;
  return (
    `${reach}, but a node refuses writes at level “quorum” if it reaches fewer than ` +
    `${quorumOf(copies)} copies. ${needsAll(copies)}`
  );
}

/** What has failed lately: "reads", "writes", "reads and writes" or "". */
const failedKinds = (recent) =>
  list(['reads', 'writes'].filter((kind) => recent[`failed_${kind}`] > 0));

/** What the operator of a running cluster can do about writes that fail; "" if none do. */
export function advice(ring, state, recent) {
  const names = obstacles(ring, state);
  if (!names.length) {
    if (!failedKinds(recent)) return '';
    const harmless =
      ' A write whose condition does not hold counts too, as for a lock that is taken.';
    return `The errors that the clients get name the cause.${recent.failed_writes ? harmless : ''}`;
  }
  const of = (test) => some(named(ring, members(state, test))),
    silent = of((node, i) => stops(node) && names.includes(ring.nodes[i])),
    full = of((node) => node.disk === 'full');
  const mend = list(
    [silent && `bring ${silent} back`, full && `free disk space on ${full}`].filter(Boolean),
  );
  if (!hasQuorum(ring, state)) return `What to do: ${mend}.`;
  return (
    `What to do: ${mend}, or write at level “quorum”. That is --write quorum in the shell, ` +
    'and write="quorum" in Python. Redis clients need no change: since 0.4.0, their writes ' +
    'need only a quorum by default.'
  );
}

/** Which nodes join and leave, as a sentence; "" if none does. */
function changeWords(ring, state) {
  const { adds, removes } = state.change ?? { adds: [], removes: [] };
  const waiting = state.nodes.flatMap(({ state }, i) => (state === 'new' ? [i] : []));
  const parts = [
    adds.length ? verb(named(ring, adds), 'is joining', 'are joining') : '',
    removes.length ? verb(named(ring, removes), 'is leaving', 'are leaving') : '',
    waiting.length ? verb(named(ring, waiting), 'wants to join', 'want to join') : '',
  ].filter(Boolean);
  if (!parts.length) return state.change ? 'Keys are moving.' : '';
  return `${capital(ring, parts.join(', and '))}.`;
}

/** How far a change is; see csrc/common/ring/cluster_map.h. */
function stepWords(ring, { change }) {
  if (!change) return 'The other nodes vote on that.';
  const { step, done, waits } = change;
  const words = [
    'new nodes connect to the others',
    done === null
      ? 'keys are copied to their new nodes'
      : `${Math.floor(done * 100)} % of the copies that move have arrived`,
    'the new copies are complete and answer reads now',
    'the former copies are not used any more',
  ][step - 1];
  return (
    `Step ${step} of 4: ${words}.` +
    (waits.length ? ` This waits for ${some(named(ring, waits))}.` : '')
  );
}

/** The state of the cluster: `title` and `detail` are sentences, `mood` is good, busy or bad, and
 * `identical` says that nothing is broken or left to copy. `recent`: by how much `state.counts` has
 * grown in the last RECENT_S seconds. No verdict reassures without naming what has failed in them. */
export function verdict(ring, state, recent = {}) {
  const found = problems(ring, state),
    { copies } = ring,
    n = members(state).length,
    changing = changeWords(ring, state);
  const keys = ring.live ? 'Some keys' : counted(state.differing, 'key');
  const waiting = state.differing
    ? `${keys} ${keys === '1 key' ? 'waits' : 'wait'} to be copied.`
    : '';
  const failed = failedKinds(recent),
    failure = failed && `Some ${failed} have failed in the last ${RECENT_S} s.`,
    sentences = (...all) => all.filter(Boolean).join(' ');
  if (found.length) {
    const title =
      found.length > 2
        ? `${found[0]}, and ${found.length - 1} other things are wrong`
        : found.join(', and ');
    const isHealing = found.length === 1 && found[0].includes('catching up');
    const waits = state.change?.waits.length ? stepWords(ring, state) : '';
    const writes = writeService(ring, state),
      cut = cutService(ring, state);
    const isExplained = failed === 'writes' && (writes || cut);
    const detail = sentences(
      !isExplained && failure,
      writes,
      cut,
      readService(ring, state),
      waiting,
      changing,
      waits,
    );
    return {
      title: `${capital(ring, title)}.`,
      detail: detail || 'The cluster goes on working.',
      mood: isHealing ? 'busy' : 'bad',
    };
  }
  if (changing) {
    return { title: changing, detail: sentences(failure, stepWords(ring, state)), mood: 'busy' };
  }
  if (state.differing) {
    return { title: waiting, detail: sentences(failure, 'All nodes are up.'), mood: 'busy' };
  }
  const more = ring.live || failed ? needsAll(copies) : 'A new value reaches them within a second.';
  return {
    title: `All copies are identical${failed && `, but ${failed} have failed`}.`,
    detail: sentences(
      failure,
      `Each key is on ${copies === 1 ? 'one' : copies} of ${counted(n, 'node')}.`,
      copies > 1 && more,
    ),
    mood: failed ? 'busy' : 'good',
    identical: true,
  };
}

/** What the levels mean. */
export const levelWords = ({ copies }) =>
  copies === 1
    ? 'With one copy of each key, all levels are the same.'
    : `The level is how many copies must answer. A quorum is ${quorumOf(copies)} of ${copies}; ` +
      'writes need all by default.';

/** Where the simulated nodes are, and what that means for the figures; see csrc/simulator/page/play.h. */
export const NETS = {
  world: {
    where: 'around the world',
    times: 'The nodes are around the world, so each message takes 60 to 120 ms.',
  },
  room: {
    where: 'in one room',
    times: 'The nodes are in one room, so each message takes 0.5 ms at most.',
  },
};

/** What nodes log is for operators. These say the same to a visitor, after "n1 has noticed that". */
const NOTICED = [
  // It may be running behind a cut.
  [/^node (\S+) is down: it (does not answer|accepts connections).*/s, '$1 does not answer'],
  [/^node (\S+) has a different store than before.*/s, '$1 has lost its data'],
  [/^node (\S+ (is down|is back|restarts))(:.*|$)/s, '$1'],
  [/^the cluster map has epoch \d+: (.*)/s, '$1'],
  [/^this node's clock differs .* from most of its peers.*/s, 'the own clock is wrong'],
  [/^this node's clock agrees.*/s, 'the own clock is right again'],
  [/^this store was compared with all other replicas.*/s, 'the own copies are complete'],
  [/^all members have confirmed that this store is new.*/s, 'the own copies are complete'],
];

/** A line of a node's log in short. `noticed` makes a sentence of it. */
export function brief(text) {
  const [form, words] = NOTICED.find(([form]) => form.test(text)) ?? [];
  return form ? `that ${text.replace(form, words)}` : `“${text.split(/: | \(/)[0]}”`;
}

/** The sentence about the nodes `names`, which have all logged the same. */
export function noticed(names, words) {
  const who = names.length > 3 ? `${names.length} nodes` : list(names),
    [has, its] = names.length === 1 ? ['has', 'its'] : ['have', 'their'];
  return words.startsWith('that ')
    ? `${who} ${has} noticed ${words.replace(/^that the own/, `that ${its}`)}`
    : `${who} ${has} reported ${words}`;
}

/** What a step does, and whether it breaks ("fault") or repairs something, or changes the cluster;
 * null: not worth a line. `made`: the number of the node that it adds. */
export function told({ verb: name, args, made }, ring) {
  const node = ring.nodes[args[0] - 1],
    added = ring.nodes[made - 1] ?? 'a node',
    [, second, third] = args;
  const through = (via) => (via ? `, through ${ring.nodes[via - 1]}` : '');
  switch (name) {
    case 'kill':
      return [`${node} is killed`, 'fault'];
    case 'power':
      return [`${node} loses power`, 'fault'];
    case 'start':
      return [`${node} starts`, 'repair'];
    case 'pause':
      return [`${node} is paused`, 'fault'];
    case 'resume':
      return [`${node} resumes`, 'repair'];
    case 'wipe':
      return [`${node} loses its disk and starts with an empty one`, 'fault'];
    case 'disk':
      return second === 'ok'
        ? [`The disk of ${node} is repaired`, 'repair']
        : [`The disk of ${node} becomes ${second}`, 'fault'];
    case 'clock':
      return +second
        ? [`The clock of ${node} is ${wrong(second)} now`, 'fault']
        : [`The clock of ${node} is set right`, 'repair'];
    case 'cut':
      return [`The connection between ${node} and ${ring.nodes[second - 1]} is cut`, 'fault'];
    case 'split':
      return ['The network is cut', 'fault'];
    case 'heal':
      return ['The network is repaired', 'repair'];
    case 'add':
      return [`You add ${added}`, 'change'];
    case 'remove':
      return [`You remove ${node}`, 'change'];
    case 'replace':
      return [`You replace ${node} with ${added}`, 'change'];
    case 'cancel':
      return ['You cancel the change', 'change'];
    case 'joined':
      return [`${node} joins`, 'change'];
    case 'left':
      return [`${node} has left`, 'change'];
    case 'put':
      return [`You write “${second}” to ${args[0]} at level “${third}”${through(args[3])}`, 'you'];
    case 'get':
      return [`You read ${args[0]} at level “${second}”${through(third)}`, 'you'];
    case 'delete':
      return [`You delete ${args[0]} at level “${second}”${through(third)}`, 'you'];
    case 'transfer':
      return [`You transfer ${third} from ${args[0]} to ${second}${through(args[3])}`, 'you'];
    default:
      return null;
  }
}

/** The answer to a read or write of the visitor. */
export function answer(ring, { op, err, outcome, value, detail, nodes, us }) {
  const names = list(nodes.map((i) => ring.nodes[i])),
    took = duration(us);
  if (err === 'NOT_FOUND') return { text: `There is no such key. (${took})`, good: true };
  if (err) {
    const done = { put: 'written', get: 'read', delete: 'deleted', transaction: 'transferred' }[op];
    return { text: `${outcome === 3 ? 'Perhaps' : 'Not'} ${done}: ${detail}`, good: false };
  }
  if (op === 'transaction') return { text: `Transferred in ${took}.`, good: true };
  if (op === 'get') return { text: `Read “${value}” from ${names} in ${took}.`, good: true };
  return { text: `${op === 'put' ? 'Written' : 'Deleted'} on ${names} in ${took}.`, good: true };
}
