// The name and the table of a running cluster. dkv/_views/roster.py provides the rows.

import { counted, duration, list } from 'dkv/words.js';

const $ = (selector) => document.querySelector(selector);
const STALE_S = 2; // older figures are marked
const UNKNOWN = { text: '–' };

const rate = (n) => ({
  text: n?.toLocaleString('en', { maximumFractionDigits: n < 10 ? 1 : 0 }) ?? UNKNOWN.text,
});
const latency = (ms) => (ms === null ? UNKNOWN : { text: duration(1000 * ms) });

function room(use) {
  if (!use) return UNKNOWN;
  const { percent, high, sizes } = use;
  return { text: `${percent} %`, className: high ? 'room high' : 'room', title: sizes, percent };
}

/** In the order of the columns in index.html. */
const cells = (row, team) => [
  { text: row.node },
  { text: row.address },
  row.zone ? { text: row.zone } : UNKNOWN,
  team ? { text: `${team}` } : UNKNOWN,
  { text: row.state, className: 'state' },
  rate(row.requests),
  { ...rate(row.failed), className: row.failed ? 'bad' : '' },
  latency(row.p50_ms),
  latency(row.p99_ms),
  room(row.disk),
  room(row.index),
];

/** Leaves unchanged text alone, so that an address stays selected while the figures change. */
function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function showRows(rows, teamOf) {
  const body = $('#roster tbody');
  while (body.rows.length > rows.length) body.deleteRow(-1);
  rows.forEach((row, i) => {
    const line = body.rows[i] ?? body.insertRow();
    line.className = row.mood;
    const contents = cells(row, teamOf.get(row.node));
    contents.forEach(({ text, className = '', title = '', percent = 0 }, column) => {
      const cell = line.cells[column] ?? line.insertCell();
      write(cell, text);
      Object.assign(cell, { className, title });
      cell.style.setProperty('--used', `${percent}%`);
    });
  });
}

let shown;

/** Shows the latest look of a `Live` cluster, and its age if the next one is overdue. */
export function showRoster({ state: { roster, us }, now, copies, nodes, teams, problem }) {
  const age = Math.floor((now - us) / 1e6);
  $('#roster').classList.toggle('stale', !!problem);
  write($('#age'), age >= STALE_S ? `Last update ${age} s ago` : '');
  if (roster === shown) return;
  shown = roster;
  const { name, versions, rows } = roster;
  const facts = [counted(rows.length, 'node'), `${counted(copies, 'copy', 'copies')} of each key`];
  if (teams.length) facts[0] += ` in ${counted(teams.length, 'team')}`;
  if (versions.length) facts.push(`dkv ${list(versions)}`);
  write($('title'), name ? `${name}: dkv watch` : 'dkv watch');
  write($('h1'), name || 'dkv');
  write($('header b'), facts.join(' · '));
  $('#roster').classList.toggle('teams', teams.length > 0);
  showRows(rows, new Map(teams.flatMap((team, at) => team.map((i) => [nodes[i], at + 1]))));
}
