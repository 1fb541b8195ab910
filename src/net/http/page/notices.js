// What is wrong with the cluster: one banner that names the worst problem, and opens to list each problem once.

import { patch } from './patch.js';
import { setText } from './tables.js';
import { count, counted, make, size, timeOfDay } from './words.js';

/** @typedef {import('./nodes.js').Member} Member */
/** @typedef {import('./nodes.js').Report} Report */
/** @typedef {{ nodes: Member[], loading: { loaded: number, total: number } | null, leaving: boolean }} Overview */
/** @typedef {{ kind: 'warn' | 'bad', problem: string, advice: string }} Notice */

/** The conditions under which a node still accepts jobs. */
const WARNINGS = [
  'refusing-replicas',
  'rewrite-failing',
  'aof-damaged',
  'spill-failing',
  'peer-lagging',
  'peer-unstable',
  'peer-replaced',
  'under-replicated',
  'clock-skew',
];

/** @type {(kind: Notice['kind'], problem: string, advice: string) => Notice} */
const notice = (kind, problem, advice) => ({ kind, problem, advice });

/** @type {(id: string, members: Member[]) => string} */
const nameOf = (id, members) =>
  `${members.find((member) => member.id === id)?.address ?? 'with the ID'} (${id.slice(0, 8)})`;

/**
 * Describes each kind of condition once, however many nodes have it.
 * @param {Member[]} members
 * @param {Member[]} away The nodes that have their own notice. What others report about them is left out.
 * @param {Report[]} reports
 * @returns {Notice[]}
 */
function conditions(members, away, reports) {
  const found = reports
    .flatMap(({ id, conditions = [] }) => conditions.map((condition) => ({ ...condition, node: nameOf(id, members) })))
    .filter(({ code }) => code !== 'peer-failed')
    .filter(({ code, cause }) => code !== 'peer-lagging' || !away.some(({ id }) => cause.includes(id.slice(0, 8))))
    .sort((a, b) => a.since - b.since || a.node.localeCompare(b.node));
  return Array.from(new Set(found.map(({ code }) => code)), (code) => {
    const [{ node, cause, remedy, since }, ...others] = found.filter((condition) => condition.code === code);
    const alike = others.length === 0 ? '' : ` Likewise: ${others.map((other) => other.node).join(', ')}.`;
    const kind = WARNINGS.includes(code) ? 'warn' : 'bad';
    return notice(kind, `Node ${node} ${cause}.`, `${remedy}. Since ${timeOfDay(since)}.${alike}`);
  });
}

/**
 * @param {Overview} overview
 * @param {number} silent
 * @param {Report[]} reports
 * @returns {Notice[]} The worst first.
 */
function notices({ nodes, loading, leaving }, silent, reports) {
  const away = nodes.filter(({ state }) => state === 'failing' || state === 'suspected');
  const all = away.map(({ id, state }) =>
    state === 'failing'
      ? notice('bad', `Node ${nameOf(id, nodes)} is down.`, 'Its replicated jobs are requeued by other nodes.')
      : notice(
          'warn',
          `Node ${nameOf(id, nodes)} is unreachable from this node.`,
          'The numbers cover the other nodes.',
        ),
  );
  if (loading) {
    const progress = `${size(loading.loaded)} of ${size(loading.total)}`;
    all.push(notice('warn', `This node is loading its AOF: ${progress}.`, 'It refuses commands until then.'));
  }
  if (leaving)
    all.push(notice('warn', 'This node is leaving the cluster.', 'It stores no new jobs, and delivers those it has.'));
  if (silent > away.length)
    all.push(notice('warn', `${counted(silent, 'node')} did not respond.`, 'The numbers cover the other nodes.'));
  all.push(...conditions(nodes, away, reports));
  return all.sort((a, b) => Number(b.kind === 'bad') - Number(a.kind === 'bad'));
}

/**
 * @param {Overview} overview
 * @param {number} silent How many nodes are missing from the numbers.
 * @param {Report[]} reports
 */
export function drawNotices(overview, silent, reports) {
  const all = notices(overview, silent, reports);
  const banner = /** @type {HTMLElement} */ (document.getElementById('notices'));
  banner.hidden = all.length === 0;
  if (all.length === 0) return;
  const [worst, ...others] = all;
  banner.className = `notice ${worst.kind}`;
  setText('worst-notice', worst.problem);
  setText('more-notices', others.length > 0 ? `+${count(others.length)} more` : '');
  patch(
    document.getElementById('notice-list'),
    make('p', {}, worst.advice),
    ...others.map(({ problem, advice }) => make('p', {}, make('b', {}, problem), ` ${advice}`)),
  );
}
