// Dead letters and retrying jobs, grouped by queue and exception. The later steps of a workflow appear under their cause.

import { matchingJobs, orderButtons } from './orders.js';
import { patch } from './patch.js';
import { heldSteps, resumeButton, stepsWait, strandedSteps } from './resume.js';
import { addressOfList, jobIdIn, onTyped, text, view } from './search.js';
import { slowView } from './slow.js';
import { stateName } from './states.js';
import { cell, covers, fill, queueLink, queueName, setText } from './tables.js';
import { ask, clock, coded, count, counted, decoded, el, make, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Group
 * @property {Name} queue
 * @property {boolean} is_sum Whether `queue` is a prefix, and the group has the jobs of all its queues.
 * @property {'dead' | 'retrying'} state
 * @property {Name | null} error The pattern; null for the rest of a queue that has too many.
 * @property {string} example
 * @property {string | null} matching_error One that has the text of the search, if the example has not.
 * @property {Name[]} names Some of those that `<name>` in the pattern stands for.
 * @property {boolean} uniform Whether all jobs have exactly the example's error.
 * @property {number} count
 * @property {number} first
 * @property {number} last
 * @property {{ queue: boolean }} may
 * @property {boolean} blames_member Whether the jobs are callbacks that were given up because of a member.
 * @property {number} stranded How many of them would be given up again.
 * @property {import('./resume.js').Later & { queues: { name: Name, state: string, count: number }[] }} later
 */
/**
 * @typedef {object} List
 * @property {number} now
 * @property {number} total
 * @property {number} silent
 * @property {Group[]} groups
 * @property {boolean} lacks_older_nodes
 * @property {boolean} truncated
 * @property {boolean} may_lack_matches
 * @property {boolean} [isBrief] Whether the later steps are still in their own groups.
 */
/** @typedef {{ total: number, later?: number, queues: { name: Name, dead: number, retrying: number }[] }} Failing */

const [slowList, slowFailing, slowLater] = [slowView(), slowView(), slowView()];
const [slowAlike, slowAlikeInAll] = [slowView(), slowView()];

const searchField = () => /** @type {HTMLInputElement} */ (el('failures-find'));

export function show() {
  searchField().value = text();
}

/** @param {() => void} changed Updates the address and the list. */
export function begin(changed) {
  onTyped(searchField(), (typed) => {
    // Enter opens the job of an ID.
    if (jobIdIn(typed) !== undefined) return;
    view.conditions.find = typed;
    changed();
  });
}

/**
 * Loads groups. While the server is still looking for their later steps, it returns them without.
 * @param {ReturnType<typeof slowView>} slow
 * @param {string} query
 * @returns {Promise<List>}
 */
async function loadGroups(slow, query) {
  const path = `api/causes?${query}`;
  const list = await slow(path);
  if (list !== undefined) return list;
  /** @type {List} */
  const brief = await ask(`${path}&brief=yes`);
  // Most of these jobs cannot be redriven without their causes.
  for (const group of brief.groups) group.may.queue &&= !group.blames_member;
  return { ...brief, isBrief: true };
}

/** @returns {Promise<List>} */
export const load = () =>
  loadGroups(
    slowList,
    `limit=200&find=${coded(view.conditions.find ?? '')}${view.queue === null ? '' : `&queue=${view.queue}`}`,
  );

/**
 * Returns the failing queues, without the steps that only failed because of others if that is known.
 * @param {{ totals: { dead: number }, failing: Failing }} figures
 * @param {boolean} mayList
 * @returns {Promise<Failing>}
 */
export async function loadFailing({ totals, failing }, mayList) {
  if (!mayList || totals.dead === 0) return failing;
  const answer = await slowFailing('api/causes?brief=yes&limit=0').catch(() => undefined);
  return answer?.failing.later > 0 ? answer.failing : failing;
}

/**
 * Returns the later steps of the dead letters with this error, if some of them can be resumed.
 * @param {string | null} queue Percent-encoded.
 * @param {Name} error
 * @returns {Promise<import('./resume.js').Later | undefined>}
 */
export async function loadLaterSteps(queue, error) {
  const path = `api/causes?error=${coded(error)}${queue === null ? '' : `&queue=${queue}`}`;
  /** @type {List | undefined} */
  const list = await slowLater(path).catch(() => undefined);
  return list?.groups.find(({ later }) => later.resumed > 0)?.later;
}

/** @type {(group: Pick<Group, 'count' | 'state'>) => string} */
export const jobsOf = (group) => counted(group.count, group.state === 'dead' ? 'dead letter' : 'retrying job');

/** @type {(group: Group, error: Name) => string} */
const addressOf = (group, error) => addressOfList(coded(group.queue), group.state, { error });

/** @type {(time: number, now: number) => Element} */
const ago = (time, now) => make('span', { title: clock(time) }, `${span(Math.max(0, now - time))} ago`);

/**
 * Returns the button that resumes, redrives or retries a group, if the user may do that.
 * @param {Group} group
 * @param {'' | 'all '} all
 * @param {() => void} refresh
 * @returns {Element[]}
 */
function redriveButton(group, all, refresh) {
  const { queue, state, error, may, later, stranded } = group;
  // A search would take such a name for a pattern.
  if (error === null || (shown(queue).endsWith('*') && !group.is_sum) || !may.queue) return [];
  if (stranded >= group.count) return [];
  /** @type {(number: number) => string} */
  const describe = (number) =>
    `${jobsOf({ count: number, state })} of ${queueName(queue)} failing with “${shown(error)}”`;
  const [query, suffix] = [
    `queue=${coded(queue)}&state=${state}&error=${coded(error)}`,
    stranded > 0 ? count(group.count - stranded) : all + count(group.count),
  ];
  if (state !== 'dead')
    return orderButtons(state, matchingJobs(queue, query, suffix, describe), refresh, { queue: true });
  const label =
    later.resumed > 0 ? `Resume ${all}${counted(group.count - stranded + later.resumed, 'job')}` : `Redrive ${suffix}`;
  return [make('div', { class: 'actions' }, resumeButton(label, later, { queue, query, describe }, refresh))];
}

/**
 * Describes the later steps that wait for a group.
 * @param {Group} group
 * @returns {Element[]}
 */
function laterSteps({ count: jobs, later: { waiting, held, queues } }) {
  if (waiting === 0) return [];
  const links = queues.map(({ name, state, count: steps }) =>
    make(
      'a',
      { class: 'chip', href: addressOfList(coded(name), state) },
      `${queueName(name)} `,
      make('b', {}, count(steps)),
    ),
  );
  const others = waiting - queues.reduce((sum, queue) => sum + queue.count, 0);
  return [
    make(
      'div',
      { class: 'later' },
      make('span', {}, `${count(jobs)} failed, and ${stepsWait(waiting)} for ${jobs === 1 ? 'it' : 'them'}`),
      ...links,
      ...(others > 0 ? [make('span', { class: 'soft' }, `and ${count(others)} more`)] : []),
      ...(held > 0 ? [make('span', { class: 'soft held' }, heldSteps(held))] : []),
    ),
  ];
}

/**
 * @param {Group} group
 * @param {number} now
 * @param {() => void} refresh
 * @returns {Element}
 */
function row(group, now, refresh) {
  const { queue, state, error, example, names, uniform } = group;
  const notes = [
    !uniform && (group.matching_error === null ? `Latest: ${example}` : `Includes: ${group.matching_error}`),
    names.length > 0 && `Names include: ${names.map(shown).join(', ')}`,
    group.stranded > 0 && `${strandedSteps(group.stranded)}.`,
  ];
  const title =
    error === null ? 'Other errors' : make('a', { href: addressOf(group, error) }, uniform ? example : shown(error));
  return make(
    'tr',
    { 'data-key': JSON.stringify([queue, state, error]) },
    cell(
      '',
      'name wrap',
      title,
      ...notes.flatMap((note) => (note ? [make('div', { class: 'soft example' }, note)] : [])),
      ...laterSteps(group),
    ),
    cell('queue', 'wrap', queueLink(queue)),
    cell('', `number ${state === 'dead' ? 'bad' : 'warn'}`, `${count(group.count)} ${stateName(state)}`),
    cell('first', 'number', ago(group.first, now)),
    cell('last', 'number', ago(group.last, now)),
    cell('', 'buttons', ...redriveButton(group, '', refresh)),
  );
}

/**
 * @param {List} list
 * @param {() => void} refresh
 */
export function draw({ now, total, silent, groups, lacks_older_nodes, truncated, may_lack_matches, isBrief }, refresh) {
  const [{ queue }, find] = [view, text()];
  setText('failures-title', queue === null ? 'Failures by cause' : `Failures of ${queueName(decoded(queue))}`);
  const emptyText =
    silent > 0
      ? 'The nodes that answered have no failed job. The others may have some.'
      : 'No job has failed or is waiting for a retry.';
  fill(
    'failures',
    groups.map((group) => row(group, now, refresh)),
    find ? `No error or queue matches “${find}”.` : emptyText,
  );
  const sentences = [
    groups.length < total
      ? `The ${count(groups.length)} largest of ${counted(total, 'group')}.`
      : `${counted(total, 'group')}.`,
    'A * or <name> stands for a value that differs.',
    lacks_older_nodes && 'Jobs on nodes of an older release are missing.',
    isBrief && groups.some((group) => group.blames_member) && 'Looking for the causes of later steps…',
    may_lack_matches && 'Too many jobs have this text to look at all their errors.',
    truncated && 'There are too many later steps to count them all under their causes.',
  ];
  const inJobs = make(
    'a',
    { href: addressOfList(queue, 'dead', { find }) },
    'Search the bodies and traces of dead letters',
  );
  patch(el('failures-shown'), `${sentences.filter(Boolean).join(' ')} `, ...(find ? [inJobs] : []));
}

/**
 * Names the queues with the most failed jobs, above the overview.
 * @param {Failing} failing
 * @param {boolean} mayList
 */
export function drawFailingQueues({ total, queues, later = 0 }, mayList) {
  const links = queues.map(({ name, dead, retrying }) => {
    const counts = [dead > 0 && `${count(dead)} failed`, retrying > 0 && `${count(retrying)} retrying`]
      .filter(Boolean)
      .join(', ');
    const link = make(
      'a',
      { 'data-key': coded(name), class: 'failing-queue' },
      make('b', {}, queueName(name)),
      ' ',
      make('span', { class: dead > 0 ? 'bad' : 'warn' }, counts),
    );
    if (mayList) link.setAttribute('href', `#queue=${coded(name)}&failures`);
    return link;
  });
  const more =
    total > queues.length
      ? [make('a', mayList ? { href: '#failures' } : {}, `and ${count(total - queues.length)} more`)]
      : [];
  const steps = `${total > 0 ? 'and ' : ''}${counted(later, 'later step')} that did not run`;
  if (later > 0) more.push(make('a', { href: '#failures', class: 'soft', 'data-key': '' }, steps));
  el('failing')?.toggleAttribute('hidden', total + later === 0);
  patch(el('failing'), make('span', { class: 'soft' }, 'Failing:'), ...links, ...more);
}

/**
 * Describes the jobs that failed like one job, for that job's details: those of its queue, and those of all partitions.
 * @param {{ queue: Name, state: string, error: Name }} failure
 * @param {() => void} refresh
 * @returns {Promise<Element[]>}
 */
export async function alikeSection({ queue, state, error }, refresh) {
  const [{ now, groups: own }, all] = await Promise.all([
    loadGroups(slowAlike, `queue=${coded(queue)}&error=${coded(error)}`),
    shown(queue).includes('/') ? loadGroups(slowAlikeInAll, `error=${coded(error)}`) : undefined,
  ]);
  /** @type {(group: Group) => boolean} */
  const hasJob = (group) => group.state === state && covers(group.queue, queue);
  const groups = own.filter(hasJob);
  const sums = all?.groups.filter((sum) => sum.is_sum && hasJob(sum) && sum.count > (groups[0]?.count ?? 0)) ?? [];
  return [...groups, ...sums].map((group) =>
    make(
      'div',
      { class: 'callout', 'data-key': JSON.stringify([group.queue, group.error]) },
      make(
        'p',
        {},
        make('a', { href: addressOf(group, group.error ?? error) }, jobsOf(group)),
        ` of ${queueName(group.queue)} failed like this, the first `,
        ago(group.first, now),
        ` (${clock(group.first)}) and the last `,
        ago(group.last, now),
        group.count > 1 && group.later.waiting > 0 ? `. ${stepsWait(group.later.waiting)} for them.` : '.',
      ),
      ...(group.count > 1 ? redriveButton(group, 'all ', refresh) : []),
    ),
  );
}
