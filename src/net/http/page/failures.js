// Dead letters and retrying jobs, grouped by queue and exception.

import { matchingJobs, orderButtons } from './orders.js';
import { patch } from './patch.js';
import { addressOfList } from './search.js';
import { cell, fill, queueLink, setText } from './tables.js';
import { ask, clock, coded, count, counted, decoded, el, make, shown, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Group
 * @property {Name} queue
 * @property {'dead' | 'retrying'} state
 * @property {Name | null} error The pattern; null for the rest of a queue that has too many.
 * @property {string} example
 * @property {Name[]} names Some of those that `<name>` in the pattern stands for.
 * @property {boolean} uniform Whether all jobs have exactly the example's error.
 * @property {number} count
 * @property {number} first
 * @property {number} last
 * @property {{ queue: boolean }} may
 */

/** @type {(queue: string | null) => string} */
export const path = (queue) => `api/failures?limit=200${queue === null ? '' : `&queue=${queue}`}`;

/** @type {(group: Pick<Group, 'count' | 'state'>) => string} */
export const jobsOf = (group) => counted(group.count, group.state === 'dead' ? 'dead letter' : 'retrying job');

/** @type {(group: Group, error: Name) => string} */
const addressOf = (group, error) => addressOfList(coded(group.queue), group.state, { error });

/** @type {(time: number, now: number) => Element} */
const ago = (time, now) => make('span', { title: clock(time) }, `${span(Math.max(0, now - time))} ago`);

/**
 * Returns the button that redrives or retries a group, if the user may do that.
 * @param {Group} group
 * @param {string} suffix
 * @param {() => void} refresh
 * @returns {Element[]}
 */
function redriveButton(group, suffix, refresh) {
  const { queue, state, error, may } = group;
  // A search would take such a name for a pattern.
  if (error === null || shown(queue).endsWith('*')) return [];
  /** @type {(number: number) => string} */
  const describe = (number) => `${jobsOf({ count: number, state })} of ${shown(queue)} failing with “${shown(error)}”`;
  const target = matchingJobs(queue, `queue=${coded(queue)}&state=${state}&error=${coded(error)}`, suffix, describe);
  return orderButtons(state, target, refresh, { queue: may.queue });
}

/**
 * @param {Group} group
 * @param {number} now
 * @param {() => void} refresh
 * @returns {Element}
 */
function row(group, now, refresh) {
  const { queue, state, error, example, names, uniform } = group;
  const notes = [!uniform && `Latest: ${example}`, names.length > 0 && `Names include: ${names.map(shown).join(', ')}`];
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
    ),
    cell('queue', 'wrap', queueLink(queue)),
    cell('', `number ${state === 'dead' ? 'bad' : 'warn'}`, `${count(group.count)} ${state}`),
    cell('first', 'number', ago(group.first, now)),
    cell('last', 'number', ago(group.last, now)),
    cell('', 'buttons', ...redriveButton(group, count(group.count), refresh)),
  );
}

/**
 * @param {{ now: number, total: number, silent: number, groups: Group[], lacks_older_nodes: boolean }} list
 * @param {string | null} queue Percent-encoded.
 * @param {() => void} refresh
 */
export function draw({ now, total, silent, groups, lacks_older_nodes: isPartial }, queue, refresh) {
  setText('failures-title', queue === null ? 'Failures by exception' : `Failures of ${shown(decoded(queue))}`);
  const emptyText =
    silent > 0
      ? 'The nodes that answered have no failed job. The others may have some.'
      : 'No job is dead or waiting for a retry.';
  fill(
    'failures',
    groups.map((group) => row(group, now, refresh)),
    emptyText,
  );
  const summary =
    groups.length < total
      ? `The ${count(groups.length)} largest of ${counted(total, 'group')}.`
      : `${counted(total, 'group')}.`;
  setText(
    'failures-shown',
    `${summary} A * or <name> stands for a value that differs.${isPartial ? ' Jobs on nodes of an older release are missing.' : ''}`,
  );
}

/**
 * Names the queues with the most failed jobs, above the overview.
 * @param {{ total: number, queues: { name: Name, dead: number, retrying: number }[] }} failing
 * @param {boolean} mayList
 */
export function drawFailingQueues({ total, queues }, mayList) {
  const links = queues.map(({ name, dead, retrying }) => {
    const counts = [dead > 0 && `${count(dead)} dead`, retrying > 0 && `${count(retrying)} retrying`]
      .filter(Boolean)
      .join(', ');
    const link = make(
      'a',
      { 'data-key': coded(name), class: 'failing-queue' },
      make('b', {}, shown(name)),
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
  el('failing')?.toggleAttribute('hidden', total === 0);
  patch(el('failing'), make('span', { class: 'soft' }, 'Failing:'), ...links, ...more);
}

/**
 * Describes the jobs that failed like one job, for that job's details.
 * @param {{ queue: Name, state: string, error: Name }} failure
 * @param {() => void} refresh
 * @returns {Promise<Element[]>}
 */
export async function alikeSection({ queue, state, error }, refresh) {
  /** @type {{ now: number, groups: Group[] }} */
  const { now, groups } = await ask(`api/failures?queue=${coded(queue)}&error=${coded(error)}`);
  return groups
    .filter((group) => group.state === state)
    .flatMap((group) => [
      make(
        'p',
        {},
        make('a', { href: addressOf(group, group.error ?? error) }, jobsOf(group)),
        ' failed like this, the first ',
        ago(group.first, now),
        ` (${clock(group.first)}) and the last `,
        ago(group.last, now),
        '.',
      ),
      ...(group.count > 1 ? redriveButton(group, `all ${count(group.count)}`, refresh) : []),
    ]);
}
