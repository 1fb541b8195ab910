// Draws the workflow around a job, from left to right, and says what a failed step waits for or holds up.
//
// Each column divides its height evenly among its slots. The lines between two columns are therefore drawn in fractions of
// that height, and nothing has to be measured.

import { addressOfMembers } from './batches.js';
import { heldSteps, resumeButton, stepsWait, strandedSteps } from './resume.js';
import { slowView } from './slow.js';
import { stateName } from './states.js';
import { queueName } from './tables.js';
import { coded, count, counted, make } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * A job, or with `count` several jobs of a wide batch.
 * @typedef {object} Step
 * @property {string} [id]
 * @property {number} [count]
 * @property {string} [member_of] The ID of the callback that waits for it.
 * @property {Name | null} queue
 * @property {string} state
 * @property {string | null} [error]
 * @property {boolean} [has_failed]
 * @property {boolean} [is_waiting_for_jobs]
 */
/**
 * @typedef {object} Workflow
 * @property {Step[]} nodes The first is the job itself.
 * @property {[number, number][]} edges From a member to the job that waits for it.
 * @property {boolean} truncated
 * @property {boolean} may_lack_later
 * @property {import('./resume.js').Later} later
 * @property {Step[]} causes
 * @property {boolean} is_stranded
 */
/**
 * A place in a column. Without a `node`, a line passes through it.
 * @typedef {{ node?: number, before: Slot[], after: Slot[], y: number }} Slot
 */

/** @type {Record<string, string>} */
const STATE_WORDS = { acknowledged: 'succeeded', distributed: 'published', unknown: 'no longer known' };
/** The state under which MEMBERS lists the jobs of a count. @type {Record<string, string>} */
const MEMBER_STATES = { retrying: 'open', unfinished: 'open', acknowledged: 'succeeded' };
/** @type {Record<string, string>} */
const COLOURS = { acknowledged: 'good', distributed: 'good', retrying: 'warn', working: 'active' };

const slowWorkflow = slowView();

/**
 * Resolves to `undefined` while the server is still searching for later steps.
 * @type {(job: { id: string }) => Promise<Workflow | undefined>}
 */
export const loadWorkflow = ({ id }) => slowWorkflow(`api/workflow?id=${coded(id)}`);

/**
 * Returns whether a callback was dead-lettered with this error, because a member had failed.
 * @param {string | null | undefined} error
 * @returns {boolean}
 */
export const blamesMember = (error) => /^(\S+: )?the member .* has not succeeded: /.test(error ?? '');

/**
 * Assigns each node to a column, as close to the steps after it as possible.
 * @param {Workflow} workflow
 * @returns {number[]}
 */
function columnsOf({ nodes, edges }) {
  const toEnd = nodes.map(() => 0);
  // Bodies can name any ID as a member, so the number of rounds is bounded in case of a cycle.
  for (let round = 1; round < nodes.length; round += 1)
    for (const [from, to] of edges) toEnd[from] = Math.min(nodes.length, Math.max(toEnd[from], toEnd[to] + 1));
  const columns = toEnd.map((distance) => Math.max(...toEnd) - distance);
  // A last step follows its latest member directly.
  return columns.map((column, node) => {
    const members = edges.filter(([, to]) => to === node).map(([from]) => columns[from]);
    return toEnd[node] === 0 && members.length > 0 ? Math.max(...members) + 1 : column;
  });
}

/**
 * Arranges the nodes in columns of slots, in an order with few crossing lines (the barycentre heuristic).
 * @param {Workflow} workflow
 * @returns {Slot[][]}
 */
function layOut(workflow) {
  const columnOf = columnsOf(workflow);
  /** @type {Slot[][]} */
  const columns = Array.from({ length: Math.max(...columnOf) + 1 }, () => []);
  /** @type {(column: number, node?: number) => Slot} */
  const addSlot = (column, node) => {
    const slot = { node, before: [], after: [], y: 0 };
    columns[column].push(slot);
    return slot;
  };
  const slots = columnOf.map(addSlot);
  for (const [from, to] of workflow.edges) {
    let previous = slots[from];
    for (let column = columnOf[from] + 1; column <= columnOf[to]; column += 1) {
      const slot = column === columnOf[to] ? slots[to] : addSlot(column);
      previous.after.push(slot);
      slot.before.push(previous);
      previous = slot;
    }
  }
  /** @type {(column: Slot[], side: 'before' | 'after') => void} */
  const sortBy = (column, side) => {
    /** @type {(slot: Slot) => number} */
    const mean = (slot) =>
      slot[side].length > 0 ? slot[side].reduce((sum, { y }) => sum + y, 0) / slot[side].length : slot.y;
    column.sort((a, b) => mean(a) - mean(b)).forEach((slot, at) => (slot.y = (at + 0.5) / column.length));
  };
  for (const column of columns) column.forEach((slot, at) => (slot.y = (at + 0.5) / column.length));
  for (const column of columns) sortBy(column, 'before');
  for (const column of columns.toReversed()) sortBy(column, 'after');
  return columns.filter((column) => column.length > 0);
}

/**
 * A count of later steps has no address, because no list has only those jobs.
 * @param {Step} step
 * @returns {string | undefined}
 */
function addressOf({ id, state, member_of }) {
  if (id !== undefined) return state === 'unknown' ? undefined : `#job=${coded(id)}`;
  return member_of && addressOfMembers(member_of, MEMBER_STATES[state] ?? state);
}

/**
 * @param {Step} step
 * @param {Slot} slot
 * @returns {Element}
 */
function drawStep(step, { node }) {
  const { id, count: jobs, queue, state, error, has_failed, is_waiting_for_jobs } = step;
  const isConsequence = state === 'dead' && blamesMember(error);
  const name = queue !== null ? queueName(queue) : jobs === undefined ? 'job' : 'other jobs';
  const words = isConsequence
    ? 'failed, did not run'
    : is_waiting_for_jobs
      ? 'waits for others'
      : (STATE_WORDS[state] ?? stateName(state));
  const colour = isConsequence ? 'blocked' : has_failed ? 'bad' : (COLOURS[state] ?? 'soft');
  const href = addressOf(step);
  return make(
    href === undefined ? 'div' : 'a',
    {
      class: `step ${colour}${jobs === undefined ? '' : ' fold'}`,
      title: [name, error, id].filter(Boolean).join('\n'),
      ...(href && { href }),
      ...(node === 0 && { 'aria-current': 'true' }),
    },
    make('b', {}, name),
    make('span', { class: 'state' }, jobs === undefined ? words : `${count(jobs)} ${words}`),
    ...(error && !isConsequence ? [make('span', { class: 'why' }, error)] : []),
  );
}

/**
 * Draws the lines from a column to the next.
 * @param {Slot[]} column
 * @returns {Element}
 */
function drawLines(column) {
  const curves = column.flatMap(({ y, after }) => after.map((next) => `M0 ${y} C.5 ${y} .5 ${next.y} 1 ${next.y}`));
  const attributes = { viewBox: '0 0 1 1', preserveAspectRatio: 'none', 'aria-hidden': 'true' };
  return make('div', { class: 'lines' }, make('svg', attributes, make('path', { d: curves.join(' ') })));
}

/**
 * Returns the graph, or nothing for a job that is no part of a workflow.
 * @param {Workflow} workflow
 * @returns {Element[]}
 */
export function graphSection(workflow) {
  const { nodes, truncated, may_lack_later } = workflow;
  if (nodes.length === 1) return [];
  /** @type {(slot: Slot) => Element} */
  const drawSlot = (slot) =>
    slot.node === undefined ? make('div', { class: 'through' }) : drawStep(nodes[slot.node], slot);
  const columns = layOut(workflow).flatMap((column) => [
    make('div', { class: 'column' }, ...column.map(drawSlot)),
    drawLines(column),
  ]);
  const notes = [
    truncated && 'The workflow has more steps. Open one at the edge to see them.',
    may_lack_later && 'Too many jobs wait for others to search them all, so later steps may be missing.',
  ].filter(Boolean);
  return [
    make('h3', {}, 'Workflow'),
    make('div', { class: 'graph', role: 'group', 'aria-label': 'Steps, from first to last' }, ...columns.slice(0, -1)),
    ...(notes.length > 0 ? [make('p', { class: 'soft' }, notes.join(' '))] : []),
  ];
}

/** Scrolls a graph that is wider than the screen to the job itself. */
export function showCurrentStep() {
  const step = document.querySelector('.graph [aria-current]');
  const graph = step?.closest('.graph');
  if (graph && step instanceof HTMLElement)
    graph.scrollLeft = step.offsetLeft - (graph.clientWidth - step.offsetWidth) / 2;
}

/**
 * Names the causes of a step that did not run, or offers to resume the steps that wait for a dead letter.
 * @param {Workflow} workflow
 * @param {{ id: string, queue: Name, mayRedrive: boolean }} job
 * @param {() => void} refresh
 * @returns {Element[]}
 */
export function recoverySection({ causes, later, is_stranded }, { id, queue, mayRedrive }, refresh) {
  if (is_stranded)
    return [make('div', { class: 'callout' }, make('p', {}, `${strandedSteps(1).replace(/^1/, 'This')}.`))];
  if (causes.length > 0) {
    const links = causes.map((cause) =>
      make(
        'li',
        {},
        make('a', { href: `#job=${coded(cause.id ?? '')}` }, cause.error ?? 'A dead letter'),
        ` in ${queueName(cause.queue ?? '')}`,
      ),
    );
    const text = `This step did not run. Fix and resume its ${causes.length === 1 ? 'cause' : 'causes'}:`;
    return [make('div', { class: 'callout' }, make('div', {}, make('p', {}, text), make('ul', {}, ...links)))];
  }
  if (later.waiting === 0) return [];
  const { held } = later;
  const text = `${stepsWait(later.waiting)} for this job.${held > 0 ? ` ${heldSteps(held)}.` : ''}`;
  const target = { queue, query: `queue=${coded(queue)}&find=${coded(id)}`, describe: () => 'this job' };
  const label = `Resume ${counted(1 + later.resumed, 'job')}`;
  const buttons = mayRedrive && later.resumed > 0 ? [resumeButton(label, later, target, refresh)] : [];
  return [make('div', { class: 'callout' }, make('p', {}, text), ...buttons)];
}
