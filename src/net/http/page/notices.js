// What is wrong with the cluster: one banner that names the worst problem, and opens to list each problem once.

import { silentMembers } from './nodes.js';
import { patch } from './patch.js';
import { addressOfList } from './search.js';
import { queueName, setText } from './tables.js';
import { ask, coded, count, counted, make, size, timeOfDay } from './words.js';

/** @typedef {import('./nodes.js').Member} Member */
/** @typedef {import('./nodes.js').Report} Report */
/** @typedef {{ nodes: Member[], loading: { loaded: number, total: number } | null, leaving: boolean }} Overview */
/** @typedef {{ kind: 'warn' | 'bad', problem: string, advice: string }} Notice */
/** @typedef {{ name: import('./tables.js').Name } & Record<(typeof STATES)[number], number>} Queue */

const STATES = /** @type {const} */ (['waiting', 'working', 'retrying', 'delayed', 'dead']);
const MEMORY_CONDITIONS = ['memory-full', 'refusing-replicas'];
const LARGEST_SHOWN = 5;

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
 * @param {Report[] | undefined} reports
 * @returns {Notice[]} The worst first.
 */
function notices({ nodes, loading, leaving }, silent, reports) {
  const away = nodes.filter(({ state }) => state === 'failing' || state === 'suspected');
  const all = away.map(({ id, state }) =>
    state === 'failing'
      ? notice(
          'bad',
          `Node ${nameOf(id, nodes)} is down.`,
          'Other nodes take over its replicated jobs. The rest is not shown.',
        )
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
  if (silent > away.length) {
    const advice = 'It may be frozen, overloaded or of RC1. The numbers cover the other nodes.';
    all.push(
      ...silentMembers(nodes, reports).map(({ id }) =>
        notice('warn', `Node ${nameOf(id, nodes)} sends no data.`, advice),
      ),
    );
  }
  all.push(...conditions(nodes, away, reports ?? []));
  if (silent > 0 && all.length === 0)
    all.push(notice('warn', `${counted(silent, 'node')} did not respond.`, 'The numbers cover the other nodes.'));
  return all.sort((a, b) => Number(b.kind === 'bad') - Number(a.kind === 'bad'));
}

/**
 * Loads the queues with the most jobs, if a node is short of memory.
 * @param {Report[] | undefined} reports
 * @returns {Promise<Queue[]>}
 */
export async function loadLargest(reports) {
  const isShort = reports?.some(({ conditions }) => conditions?.some(({ code }) => MEMORY_CONDITIONS.includes(code)));
  return isShort ? (await ask(`api/queues?sort=jobs&limit=${LARGEST_SHOWN}`)).queues : [];
}

/**
 * Links each queue to the list that has most of its jobs.
 * @param {Queue[]} queues
 * @returns {Element[]}
 */
function largestLine(queues) {
  const links = queues.flatMap((queue) => {
    const jobs = STATES.reduce((sum, state) => sum + queue[state], 0);
    const [state] = STATES.toSorted((a, b) => queue[b] - queue[a]);
    const href = addressOfList(coded(queue.name), state);
    return jobs === 0 ? [] : [', ', make('a', { href }, queueName(queue.name)), ` (${count(jobs)})`];
  });
  return links.length === 0
    ? []
    : [make('p', { id: 'largest' }, 'Queues with the most jobs: ', ...links.slice(1), '.')];
}

/**
 * @param {Overview} overview
 * @param {number} silent How many nodes are missing from the numbers.
 * @param {Report[] | undefined} reports
 * @param {Queue[]} largest
 */
export function drawNotices(overview, silent, reports, largest) {
  const all = notices(overview, silent, reports);
  const banner = /** @type {HTMLElement} */ (document.getElementById('notices'));
  banner.hidden = all.length === 0;
  if (all.length === 0) return;
  const [worst, ...others] = all;
  banner.className = `notice ${worst.kind}`;
  setText('worst-notice', worst.problem);
  setText('partial-notice', silent > 0 ? `Totals lack ${counted(silent, 'node')}.` : '');
  setText('more-notices', others.length > 0 ? `+${count(others.length)} more` : '');
  patch(
    document.getElementById('notice-list'),
    make('p', {}, worst.advice),
    ...others.map(({ problem, advice }) => make('p', {}, make('b', {}, problem), ` ${advice}`)),
    ...largestLine(largest),
  );
}
