// The page: time, what the visitor does, and what is written beside the picture.

import { Cluster, load, step } from 'dkv/cluster.js';
import { Film } from 'dkv/film.js';
import { Live, isLive } from 'dkv/live.js';
import { Picture } from 'dkv/picture.js';
import { showRoster } from 'dkv/roster.js';
import { STORIES } from 'dkv/stories.js';
import { Timeline } from 'dkv/timeline.js';
import {
  NETS,
  RECENT_S,
  advice,
  answer,
  brief,
  clock,
  counted,
  duration,
  levelWords,
  list,
  noticed,
  told,
  verdict,
} from 'dkv/words.js';

const $ = (selector) => document.querySelector(selector);
const SPEEDS = [0.001, 0.004, 0.02, 0.1, 0.25, 0.5, 1, 4, 20, 100, 1000];
const USUAL_SPEED = { world: 4, room: 1 }; // indices of SPEEDS
const WORK = [0, 1, 3, 6, 12, 25, 50, 100, 200]; // operations per second
const FRAME_MS = 10; // of each frame, for the simulation
const LOOK_MS = 100; // between two updates of the text
const EVENTS = 2000; // between two looks at the clock
const ASKS = ['put', 'get', 'delete', 'transfer'];

let core, cluster, picture, timeline;
let state; // of the cluster, see csrc/simulator/page/scene.h
let steps = []; // everything that was done, also what is still to come after going back
let notices = [],
  goods = []; // the latter: when all copies became identical again
let playing = true,
  speed = USUAL_SPEED.world,
  lag = 1;
let held = false; // the visitor has pressed the button Pause
let target = null; // the moment to go to
let wanted = null; // the same, from the time line
let end = 0; // the latest moment that was reached
let problem = false; // see report
let looked = 0,
  last = 0,
  wasIdentical = false,
  samples = []; // of state.counts, see recentCounts
let selected = 'visits',
  menu = null,
  menuKey = '',
  story = null,
  chapter = 0;
const setup = { nodes: 5, copies: 3, teams: 0, net: 'world', work: 4, writes: 'quorum' };

// ---- links and time ----

/** The parts of a link, without the character '#'. */
const parts = (link) =>
  Object.fromEntries(
    link
      .split('&')
      .filter(Boolean)
      .map((part) => part.split(/=(.*)/s).slice(0, 2)),
  );

function readSteps(link) {
  let { nodes } = parts(link); // as many as there are at each step
  return (parts(link).do ?? '')
    .split(';')
    .filter(Boolean)
    .map((text) => {
      const [us, verb, ...args] = text.split(',').map(decodeURIComponent);
      const made = ['add', 'replace'].includes(verb) ? ++nodes : null;
      return { us: +us, verb, args, made };
    });
}

/** Shows a problem in place of the answer to the last read or write, until the next step. */
function report(text) {
  problem = true;
  show($('#answer'), text, 'bad');
}

/** Replaces the cluster by that of a link, and goes to `us`. */
function open(link, us) {
  cluster?.close();
  cluster = null; // if the link is wrong
  const { campaign, faults } = parts(link);
  cluster = campaign ? new Film(core, { campaign, faults }) : new Cluster(core, link);
  document.body.classList.toggle('fixed', !!campaign);
  $('#name').disabled = !!campaign;
  cluster.select(selected);
  steps = cluster.steps ?? readSteps(link);
  notices = [];
  samples = [];
  target = us;
  picture.show(cluster);
  if (!campaign) {
    const { nodes, copies, teams = 0, net } = parts(cluster.link());
    Object.assign(setup, { nodes: +nodes, copies: +copies, teams: +teams, net });
  }
  look();
}

/** Begins a new cluster with the chosen setup. */
function begin(seed = 1 + Math.floor(Math.random() * 1e6)) {
  closeMenu();
  leaveStory();
  end = 0;
  goods = [];
  const { nodes, copies, teams, net, work, writes } = setup;
  const load = `0,load,${WORK[work]},${writes},one`;
  open(`nodes=${nodes}&copies=${copies}&teams=${teams}&net=${net}&seed=${seed}&do=${load}`, 0);
  speed = USUAL_SPEED[net];
  setPlaying(true);
}

function goTo(us) {
  if (us < cluster.now) open(cluster.link(true), us);
  target = us;
}

/** Does a step now. Steps that were still to come after going back are dropped. */
async function act(...words) {
  leaveStory();
  try {
    await cluster.do(step(...words));
  } catch (error) {
    report(error.message);
    return;
  }
  problem = false;
  const us = cluster.now;
  steps = readSteps(cluster.link());
  goods = goods.filter((good) => good <= us);
  end = us;
  if (!held) setPlaying(true);
  look();
}

function advance(until, deadline) {
  while (!cluster.run(until, EVENTS)) if (performance.now() > deadline) return;
}

function frame(wall) {
  const passed = Math.min(100, wall - last),
    deadline = performance.now() + FRAME_MS;
  last = wall;
  if (wanted !== null) {
    goTo(wanted);
    wanted = null;
  }
  if (target !== null) {
    advance(target, deadline + 2 * FRAME_MS);
    cluster.messages();
    if (cluster.now >= target) {
      target = null;
      looked = 0;
    }
  } else if (playing) {
    const began = cluster.now,
      until = Math.min(began + passed * 1000 * SPEEDS[speed], pauseAt());
    advance(until, deadline);
    lag += 0.05 * (Math.min(1, (cluster.now - began) / (until - began || 1)) - lag);
    if (cluster.now >= pauseAt()) setPlaying(false);
  }
  end = Math.max(end, cluster.now);
  picture.add(cluster.messages(), SPEEDS[speed]);
  if (wall - looked > LOOK_MS) {
    looked = wall;
    look();
  }
  picture.draw(state, cluster.now, performance.now());
  requestAnimationFrame(frame);
}

function setPlaying(on) {
  playing = on;
  $('#play').className = on ? 'round pause' : 'round play';
  $('#play').ariaLabel = on ? 'Pause' : 'Play';
}

/** The button Pause. */
function pause() {
  held = playing;
  setPlaying(!playing);
}

function speedWords() {
  const wanted = SPEEDS[speed] * (lag < 0.8 && playing ? lag : 1);
  if (wanted === 1) return 'real time';
  const times = wanted < 1 ? 1 / wanted : wanted;
  return `${Math.round(times).toLocaleString('en')} × ${wanted < 1 ? 'slower' : 'faster'}`;
}

// ---- what is written ----

function show(element, text, className = '') {
  if (element.textContent !== text) element.textContent = text;
  if (element.className !== className) element.className = className;
}

function look() {
  state = cluster.look();
  if (picture.follow(state)) {
    closeMenu();
    showNodes();
  }
  notices.push(...state.notices);
  const recent = recentCounts();
  const { title, detail, mood, identical } = cluster.problem ?? verdict(cluster, state, recent);
  show($('#verdict h2'), title);
  show($('#verdict p'), detail);
  show($('#advice'), cluster.live && !cluster.problem ? advice(cluster, state, recent) : '');
  $('#verdict').className = mood;
  if (identical && !wasIdentical && target === null && cluster.now >= end && end > 0) {
    goods.push(end);
  }
  wasIdentical = identical;
  if (cluster.live) showRoster(cluster);
  showGuide();
  showKey();
  showLog();
  showFigures(recent);
  showStory();
  const broken = state.cuts.length || state.nodes.some(isBroken);
  $('[data-try=repair]').disabled = !broken;
  $('[data-try=cut]').disabled = state.cuts.length > 0;
  $('[data-try=remove]').disabled =
    members().length - (state.change?.removes.length ?? 0) <= Math.max(cluster.copies, 2);
  if (menu !== null && menuKey !== JSON.stringify(choices(menu))) openMenu(menu);
  show($('#clock'), clock(target ?? cluster.now));
  show($('#speed output'), speedWords());
  const found = marks();
  timeline.draw(target ?? cluster.now, end, found);
  for (const item of $('#marks').children) {
    item.classList.toggle(
      'seen',
      found.some(({ kind }) => item.classList.contains(kind)),
    );
  }
  state.nodes.forEach((node, i) => {
    const text = `${cluster.nodes[i]}, ${node.state}`;
    const button = $('#nodes').children[i];
    if (button.ariaLabel !== text) button.ariaLabel = text;
  });
}

/** Whether `repair` can do something for a node. One that leaves is not worth it. */
const isBroken = (node, i) =>
  !['out', 'new'].includes(node.state) &&
  !state.change?.removes.includes(i) &&
  (node.state !== 'running' || node.clock_ms || node.disk !== 'ok');

function marks() {
  const done = steps.flatMap((one) => {
    const kind = told(one, cluster)?.[1];
    return ['fault', 'repair', 'change'].includes(kind) ? [{ us: one.us, kind }] : [];
  });
  return [...done, ...goods.map((us) => ({ us, kind: 'good' }))];
}

/** What the page shows, and how to read it. */
function showGuide() {
  show(
    $('#about'),
    cluster.about ??
      `This page simulates ${members().length} nodes ${NETS[setup.net].where}, with dkv's real code. ` +
        'Click one to break it, or draw a line to cut the network.',
  );
  const name = selected.length > 18 ? `${selected.slice(0, 17)}…` : selected;
  for (const element of document.querySelectorAll('#legend .name')) show(element, name, 'name');
  $('#teams').hidden = !cluster.teams.length;
  $('#counts').hidden = performance.now() >= picture.countsUntil;
  show($('#levels'), levelWords(cluster));
  const load = steps.findLast(({ verb, us }) => verb === 'load' && us <= cluster.now);
  const others = +load?.args[0] ? ` Other clients write at level “${load.args[1]}”.` : '';
  show($('#figures p'), cluster.times ?? NETS[setup.net].times + others);
}

function showKey() {
  const { replicas, settled } = state.key;
  const items = replicas.map(({ node, value, newest, locked }) => {
    const item = document.createElement('li'),
      words = document.createElement('b');
    const small = document.createElement('small'),
      isDown = state.nodes[node].state === 'ended';
    const old = !newest && settled;
    words.textContent = words.title = value ?? '–';
    words.className = value?.length > 8 ? 'long' : '';
    const late = !settled ? ', waiting' : value === null ? ', missing' : ', old';
    const mark = isDown ? ', down' : locked ? ', locked' : newest ? '' : late;
    small.textContent = cluster.nodes[node] + mark;
    item.className = `${old ? 'old' : ''} ${isDown ? 'down' : ''}`;
    item.append(words, small);
    return item;
  });
  const box = $('#key ol'),
    html = items.map((item) => item.outerHTML).join('');
  if (box.dataset.html !== html) {
    box.replaceChildren(...items);
    box.dataset.html = html;
  }
  if (problem) return;
  if (state.answer) {
    const { text, good } = answer(cluster, state.answer);
    show($('#answer'), text, good ? 'good' : 'bad');
  } else if (steps.some((one) => one.us <= cluster.now && ASKS.includes(one.verb))) {
    show($('#answer'), playing ? 'Waiting for the answer.' : 'Press play to get the answer.');
  } else {
    const isFixed = cluster.actions?.length === 0,
      hint = isFixed ? '' : ' Write something, then break one of them.';
    const holds = replicas.some(({ value }) => value !== null)
      ? 'These nodes hold the key.'
      : 'No value is in sight. These nodes are in charge of the key.';
    show($('#answer'), holds + hint);
  }
}

/** The lines of the log, newest first. Several nodes that notice the same share a line. */
function lines() {
  const done = steps
    .filter((one) => one.us <= cluster.now)
    .flatMap((one) => {
      const words = told(one, cluster);
      return words ? [{ us: one.us, text: words[0], kind: words[1] }] : [];
    });
  const heard = [];
  for (const { us, node, text, fatal } of notices) {
    // All nodes of a simulated cluster run the same release.
    if (!cluster.actions && text.includes('feature level')) continue;
    const words = node === null ? text : brief(text);
    const same = heard.findLast((one) => one.text === words && us - one.last < 3e6);
    if (same) {
      same.last = us;
      same.nodes.add(node);
      same.times++;
      continue;
    }
    heard.push({
      us,
      last: us,
      text: words,
      nodes: new Set([node]),
      times: 1,
      kind: node === null || (fatal && !text.includes('has left')) ? 'bad' : 'node',
    });
  }
  for (const one of heard) {
    const names = cluster.nodes.filter((_, node) => one.nodes.has(node));
    const times = one.times > 1 ? ` (${one.times} times)` : '';
    one.text = names.length
      ? noticed(names, one.text)
      : `A client gets an error${times}: ${one.text}`;
  }
  return [...done, ...heard].sort((a, b) => b.us - a.us).slice(0, 60);
}

function showLog() {
  const shown = lines(),
    box = $('#log ol'),
    key = JSON.stringify(shown);
  if (box.dataset.key === key) return;
  box.dataset.key = key;
  box.replaceChildren(
    ...shown.map(({ us, text, kind }) => {
      const item = document.createElement('li'),
        time = document.createElement('time');
      const words = document.createElement('span');
      time.textContent = clock(us);
      words.textContent = text;
      item.className = kind;
      item.append(time, words);
      return item;
    }),
  );
}

/** By how much the counts have grown in the last RECENT_S seconds, and in how many `seconds`. */
function recentCounts() {
  const { counts } = state,
    now = cluster.live ? state.us : cluster.now;
  const earlier = samples.filter(({ us }) => us < now);
  samples = earlier.filter(({ us }) => now - us <= RECENT_S * 1e6);
  if (cluster.live && !samples.length) samples = earlier.slice(-1); // the look was slow
  samples.push({ us: now, counts });
  const [first] = samples,
    grown = Object.entries(counts).map(([name, n]) => [name, n - first.counts[name]]);
  return { ...Object.fromEntries(grown), seconds: (now - first.us) / 1e6 };
}

function showFigures({ seconds, reads, writes, failed_reads, failed_writes, read_us, write_us }) {
  const mean = (us, n) => (n > 0 ? duration(us / n) : '–'),
    failed = (n) => [n.toLocaleString('en'), n ? 'bad' : ''];
  const figures = [
    [seconds > 0.2 ? Math.round((reads + writes) / seconds).toLocaleString('en') : '–'],
    [mean(read_us, reads - failed_reads)],
    [mean(write_us, writes - failed_writes)],
    failed(failed_reads),
    failed(failed_writes),
  ];
  document.querySelectorAll('#figures dd').forEach((element, i) => show(element, ...figures[i]));
}

// ---- nodes ----

function showNodes() {
  const focused = [...$('#nodes').children].indexOf(document.activeElement);
  $('#nodes').replaceChildren(
    ...cluster.nodes.map((_, i) => {
      const button = document.createElement('button');
      const size = Math.max(2 * picture.radius, picture.here.length > 20 ? 0 : 44),
        spot = picture.spots[i];
      button.hidden = !spot;
      Object.assign(button.style, {
        left: `${spot?.x}px`,
        top: `${spot?.y}px`,
        width: `${size}px`,
        height: `${size}px`,
      });
      button.onclick = () => (menu === i ? closeMenu() : openMenu(i));
      button.onpointerenter = button.onfocus = () => {
        picture.focus = i;
      };
      button.onpointerleave = button.onblur = () => {
        picture.focus = menu;
      };
      return button;
    }),
  );
  $('#nodes').children[focused]?.focus({ preventScroll: true });
}

/** The buttons for a node that the cluster can obey: [group, [[text, ...step], …]]. */
function choices(i) {
  const can = ([, verb]) => !cluster.actions || cluster.actions.includes(verb);
  return allChoices(i)
    .map(([group, buttons]) => [group, buttons.filter((one) => one && can(one))])
    .filter(([, buttons]) => buttons.length);
}

function allChoices(i) {
  const node = state.nodes[i],
    n = i + 1,
    isCut = state.cuts.some((pair) => pair.includes(i)),
    { adds = [], removes = [], step } = state.change ?? {};
  const process = {
    running: [
      ['Kill', 'kill', n],
      ['Pause', 'pause', n],
    ],
    paused: [
      ['Resume', 'resume', n],
      ['Kill', 'kill', n],
    ],
    ended: [['Start', 'start', n]],
  };
  const mayLeave = members().length - removes.length > Math.max(cluster.copies, 2);
  const place =
    adds.includes(i) || removes.includes(i)
      ? [step < 4 ? ['Cancel the change', 'cancel'] : null]
      : [mayLeave ? ['Remove it', 'remove', n] : null, ['Replace it', 'replace', n]];
  if (node.state === 'new') return [];
  const alone = cluster.nodes.map((_, j) => (j === i ? 'b' : 'a')).join('');
  return [
    ['Process', process[node.state]],
    [
      'Machine',
      [
        node.state === 'ended' ? null : ['Cut the power', 'power', n],
        isCut ? ['Reconnect all', 'heal'] : ['Cut off', 'split', alone],
      ],
    ],
    [
      'Disk',
      [
        ['Lose it', 'wipe', n],
        ...(node.disk === 'ok'
          ? [
              ['Fill it', 'disk', n, 'full'],
              ['Slow it', 'disk', n, 'slow'],
            ]
          : [['Repair it', 'disk', n, 'ok']]),
      ],
    ],
    [
      'Clock',
      node.clock_ms
        ? [['Set it right', 'clock', n, 0]]
        : [
            ['10 s slow', 'clock', n, -10000],
            ['10 s fast', 'clock', n, 10000],
          ],
    ],
    ['Cluster', place],
  ];
}

const STATES = { running: 'is up', paused: 'is paused', ended: 'is down', new: 'wants to join' };

function openMenu(i) {
  menu = picture.focus = i;
  menuKey = JSON.stringify(choices(i));
  const box = $('#menu'),
    title = document.createElement('h3'),
    facts = document.createElement('p');
  const node = state.nodes[i],
    dead = node.dead.map((j) => cluster.nodes[j]);
  const isSilent = cluster.live && node.state !== 'running'; // it cannot say what it holds
  const is = isSilent && node.state === 'paused' ? 'does not answer' : STATES[node.state];
  title.textContent = `${cluster.nodes[i]} ${is}`;
  const partners = cluster.teams.find((team) => team.includes(i))?.filter((j) => j !== i) ?? [];
  facts.textContent =
    (partners.length
      ? `It is in a team with ${list(partners.map((j) => cluster.nodes[j]))}. `
      : '') +
    (isSilent ? '' : `It holds ${counted(node.held, 'key')}. `) +
    `Keys in the blue parts of the ring (${Math.round(cluster.shares[i] * 100)} %) have their first copy here.` +
    (dead.length
      ? ` It cannot reach ${dead.length > 3 ? `${dead.length} nodes` : list(dead)}.`
      : '');
  const rows = choices(i).map(([name, buttons]) => {
    const row = document.createElement('div'),
      label = document.createElement('span');
    label.textContent = name;
    row.append(
      label,
      ...buttons.map(([text, ...words]) => {
        const button = document.createElement('button');
        button.textContent = text;
        button.onclick = () => {
          closeMenu();
          act(...words);
        };
        return button;
      }),
    );
    return row;
  });
  box.replaceChildren(title, facts, ...rows);
  box.ariaLabel = title.textContent;
  box.hidden = false;
  const { x, y } = picture.spots[i],
    { offsetWidth: w, offsetHeight: h } = box,
    far = picture.radius + 14;
  const left = x + far + w < picture.width ? x + far : x - far - w;
  Object.assign(box.style, {
    left: `${Math.max(0, Math.min(picture.width - w, left))}px`,
    top: `${Math.max(0, Math.min(picture.height - h, y - h / 2))}px`,
  });
  box.querySelector('button')?.focus({ preventScroll: true });
}

function closeMenu() {
  if (menu === null) return;
  const button = $('#nodes').children[menu];
  menu = picture.focus = null;
  if ($('#menu').contains(document.activeElement)) button?.focus({ preventScroll: true });
  $('#menu').hidden = true;
  picture.focus = null;
}

function cut(pairs) {
  if (cluster.actions) return;
  const [first] = picture.here,
    n = picture.here.length,
    far = new Set(pairs.filter(([a]) => a === first).map(([, b]) => b));
  const splits =
    pairs.length === far.size * (n - far.size) &&
    pairs.every(([a, b]) => far.has(a) !== far.has(b));
  if (splits && pairs.length)
    act('split', cluster.nodes.map((_, i) => (far.has(i) ? 'b' : 'a')).join(''));
  else if (pairs.length <= 100) for (const [a, b] of pairs) act('cut', a + 1, b + 1);
}

/** The numbers of the nodes in the cluster. */
const members = () =>
  state.nodes.flatMap(({ state }, i) => (['out', 'new'].includes(state) ? [] : [i]));

/** The nodes that hold the selected key and answer. */
const holders = () =>
  state.key.replicas.map(({ node }) => node).filter((i) => state.nodes[i].state === 'running');

const TRY = {
  kill: () => {
    const [first] = holders();
    if (first !== undefined) act('kill', first + 1);
  },
  wipe: () => {
    const last = holders().at(-1);
    if (last !== undefined) act('wipe', last + 1);
  },
  clock: () => {
    const right = holders().find((i) => !state.nodes[i].clock_ms);
    if (right !== undefined) act('clock', right + 1, 10000);
  },
  cut: () => {
    // one replica of the key with its neighbours against the majority
    const all = members(),
      from = all.indexOf(state.key.replicas[0].node),
      few = Math.floor(all.length / 2),
      side = new Set([...all, ...all].slice(from, from + few));
    act('split', cluster.nodes.map((_, i) => (side.has(i) ? 'b' : 'a')).join(''));
  },
  add: () => act('add'),
  remove: () => {
    // a dead node, or else the last one
    const all = members().filter((i) => !state.change?.removes.includes(i));
    act('remove', 1 + (all.find((i) => state.nodes[i].state === 'ended') ?? all.at(-1)));
  },
  repair: () => {
    if (state.cuts.length) act('heal');
    state.nodes.forEach((node, i) => {
      if (!isBroken(node, i)) return;
      if (node.disk !== 'ok') act('disk', i + 1, 'ok');
      if (node.clock_ms) act('clock', i + 1, 0);
      if (node.state === 'ended') act('start', i + 1);
      if (node.state === 'paused') act('resume', i + 1);
    });
  },
};

// ---- stories ----

const pauseAt = () => (story ? story.chapters[chapter].until * 1e6 : (cluster.end ?? Infinity));

function openStory(one) {
  closeMenu();
  story = one;
  chapter = 0;
  end = 0;
  goods = [];
  selected = one.key;
  $('#name').value = selected;
  open(one.link, 0);
  speed = one.speed ? SPEEDS.indexOf(one.speed) : USUAL_SPEED[setup.net];
  setPlaying(true);
}

function leaveStory() {
  story = null;
}

/** Where a chapter begins. */
const startOf = (number) => (number ? story.chapters[number - 1].until * 1e6 : 0);

function turn(by) {
  chapter += by;
  goTo(startOf(chapter));
  setPlaying(true);
  showStory();
}

function showStory() {
  const box = $('#story'),
    key = story ? `${story.title}${chapter}${playing}` : 'none';
  if (box.dataset.key === key) return;
  box.dataset.key = key;
  box.className = story ? 'card open' : 'card';
  const make = (tag, text, onclick, className = '') =>
    Object.assign(document.createElement(tag), {
      textContent: text,
      className,
      ...(onclick && { onclick }),
    });
  if (!story) {
    const buttons = make('div', '', null, 'stories');
    buttons.append(...STORIES.map((one) => make('button', one.title, () => openStory(one))));
    box.replaceChildren(make('h3', 'Begin with a short story'), buttons);
    return;
  }
  const { chapters, title } = story,
    isLast = chapter === chapters.length - 1;
  const row = make('div', '', null, 'turn');
  row.append(
    make('button', 'Back', () => turn(-1)),
    make('small', `${chapter + 1} of ${chapters.length}`),
    make(
      'button',
      isLast ? 'Play freely' : 'Next',
      () => (isLast ? (leaveStory(), setPlaying(true)) : turn(1)),
      'main',
    ),
  );
  row.firstChild.disabled = chapter === 0;
  box.replaceChildren(make('h3', title), make('p', chapters[chapter].text), row);
}

// ---- buttons ----

function connect() {
  $('#play').onclick = pause;
  for (const button of document.querySelectorAll('[data-speed]')) {
    button.onclick = () => {
      speed = Math.max(0, Math.min(SPEEDS.length - 1, speed + +button.dataset.speed));
      lag = 1;
      looked = 0;
    };
  }
  for (const button of document.querySelectorAll('[data-try]')) {
    button.onclick = () => {
      closeMenu();
      TRY[button.dataset.try]();
    };
  }
  $('#share').onclick = async () => {
    const link = `#${cluster.link()}&key=${encodeURIComponent(selected)}`;
    history.replaceState(null, '', link);
    // Others cannot open an address of this machine, but a command leads them to the same moment.
    const isLocal = /^(127\.0\.0\.1|localhost|)$/.test(location.hostname);
    const text = isLocal ? `dkv play '${link.replaceAll("'", '%27')}'` : location.href;
    const copied = await navigator.clipboard?.writeText(text).then(
      () => true,
      () => false,
    );
    const done = isLocal ? 'Copied a command for a terminal' : 'Copied';
    $('#share').textContent = copied ? done : 'The link is in the address bar';
    setTimeout(() => {
      $('#share').textContent = 'Copy link to this moment';
    }, 3000);
  };
  $('#key form').onsubmit = (event) => {
    event.preventDefault();
    const verb = event.submitter?.value ?? 'put',
      level = $('#level').value;
    act(verb, selected, ...(verb === 'put' ? [$('#value').value || 'hello'] : []), level);
  };
  $('#name').onchange = () => {
    selected = $('#name').value || 'visits';
    $('#name').value = selected;
    cluster.select(selected);
    look();
  };
  connectSetup();
  addEventListener('keydown', (event) => {
    if (event.key === 'Escape') closeMenu();
    if (event.key === ' ' && event.target === document.body) {
      event.preventDefault();
      pause();
    }
  });
  $('#stage').addEventListener('pointerdown', (event) => {
    if (event.target.tagName === 'CANVAS') closeMenu();
  });
  new ResizeObserver(() => {
    picture.place();
    if (cluster) showNodes();
  }).observe($('#stage'));
  if (!cluster.live) addEventListener('hashchange', openAddress);
}

function connectSetup() {
  const ranges = { n: 'nodes', copies: 'copies', work: 'work' };
  const shown = () => {
    $('#copies').max = Math.min(5, setup.nodes);
    for (const [id, name] of Object.entries(ranges)) {
      $(`#${id}`).value = setup[name];
      $(`#${id}`).nextElementSibling.textContent = name === 'work' ? WORK[setup.work] : setup[name];
    }
    $('#placement').value = setup.teams;
    $('#net').value = setup.net;
    $('#writes').value = setup.writes;
  };
  for (const [id, name] of Object.entries(ranges)) {
    $(`#${id}`).oninput = (event) => {
      setup[name] = +event.target.value;
      setup.copies = Math.min(setup.copies, setup.nodes);
      shown();
    };
  }
  $('#n').onchange = $('#copies').onchange = () => begin();
  $('#placement').onchange = (event) => {
    setup.teams = +event.target.value;
    begin();
  };
  $('#net').onchange = (event) => {
    setup.net = event.target.value;
    begin();
  };
  $('#work').onchange = $('#writes').onchange = () => {
    setup.writes = $('#writes').value;
    act('load', WORK[setup.work], setup.writes, 'one');
  };
  $('#again').onclick = () => begin();
  $('#setup').ontoggle = () => {
    shown();
    if ($('#setup').open) $('#again').scrollIntoView({ block: 'nearest' });
  };
  shown();
}

/** Opens the link in the address. */
function openAddress() {
  const link = location.hash.slice(1),
    { at, key } = parts(link);
  if (!link) {
    begin(1);
    return;
  }
  closeMenu();
  leaveStory();
  selected = 'visits';
  end = 0;
  goods = [];
  try {
    if (key) selected = decodeURIComponent(key);
    $('#name').value = selected;
    open(link, +at || 0);
  } catch (error) {
    begin(1);
    report(`The link cannot be opened: ${error.message}`);
    return;
  }
  speed = USUAL_SPEED[setup.net];
  if (cluster.moments) openFilm(at);
  cluster.run(target);
  cluster.messages();
  if (!cluster.agrees) {
    report('Another version of dkv has made this link. Here it leads to something else.');
  }
  setPlaying(!at);
}

/** A film of a failure begins shortly before it. */
function openFilm(at) {
  speed = SPEEDS.indexOf(0.25);
  selected = cluster.key;
  $('#name').value = selected;
  end = cluster.end;
  if (!at && cluster.violation) target = Math.max(0, end - 1e6);
}

/** Shows the cluster of `dkv watch`. */
async function openLive() {
  cluster = await Live.open();
  selected = cluster.key;
  document.body.classList.add('live', ...(cluster.actions.length ? [] : ['fixed']));
  $('#guide details').open = false;
  picture.show(cluster);
  look();
}

async function openCore() {
  const packed = Uint8Array.from(atob($('#core').textContent), (c) => c.charCodeAt(0));
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream('gzip'));
  core = await load(await new Response(stream).arrayBuffer());
}

async function start() {
  const began = performance.now();
  if (!isLive()) await openCore();
  picture = new Picture($('#stage canvas'), { onCut: cut });
  timeline = new Timeline($('#line'), (us) => {
    if (story)
      chapter = Math.max(
        0,
        story.chapters.findIndex(({ until }) => us < until * 1e6),
      );
    wanted = us;
  });
  if (isLive()) await openLive();
  else openAddress();
  if (isLive()) $('#name').removeAttribute('maxlength');
  $('#name').value = selected;
  const names = cluster.keys ?? [
    'visits',
    ...Array.from({ length: 119 }, (_, i) => `cart-${i + 1}`),
  ];
  $('#names').append(
    ...names.map((name) => Object.assign(document.createElement('option'), { value: name })),
  );
  connect();
  // For tests.
  window.dkv = {
    get cluster() {
      return cluster;
    },
    get state() {
      return state;
    },
    look,
    goTo,
    act,
    setPlaying,
    picture,
    STORIES,
    openStory,
    started: performance.now() - began,
  };
  requestAnimationFrame((wall) => {
    last = wall;
    frame(wall);
  });
}

start().catch((error) => {
  show(
    $('#verdict h2'),
    isLive() ? 'The cluster cannot be shown.' : 'This browser cannot run the cluster.',
  );
  show($('#verdict p'), error.message);
});
