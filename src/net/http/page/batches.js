// The progress of the batch that a barrier, a job with AFTER or a task's callback waits for.

import { addressOfList } from './search.js';
import { ask, coded, count, counted, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ id: string, queue: Name | null }} Job */
/** @typedef {Job & { state: string, error?: string | null, has_failed?: boolean, has_members?: boolean, is_waiting_for_jobs?: boolean }} Member */

/** How many members of one tree show their own members. Each takes a request. */
const MAX_EXPANDED = 5;
/** @type {Record<string, string>} */
const STATE_WORDS = { acknowledged: 'succeeded', unknown: 'no longer known' };

/** @type {(job: Job) => string} */
const path = ({ id }) => `api/batch?id=${coded(id)}`;

/**
 * @param {Member} member
 * @returns {Element}
 */
function memberLine({ id, queue, state, error, has_failed, is_waiting_for_jobs }) {
  const name = queue === null ? id : shown(queue);
  const words = is_waiting_for_jobs ? 'waits for other jobs' : (STATE_WORDS[state] ?? state);
  const colour = has_failed ? 'bad' : ({ acknowledged: 'good', retrying: 'warn' }[state] ?? 'soft');
  return make(
    'div',
    {},
    state === 'unknown' ? name : make('a', { href: `#job=${coded(id)}`, title: id }, name),
    ' ',
    make('span', { class: `badge ${colour}` }, words),
    ' ',
    make('span', { class: 'bad' }, error ?? ''),
  );
}

/**
 * Lists the members of a batch, each with its own members below it.
 * @param {{ members: number, listed: Member[] }} batch
 * @param {Set<string>} expanded The members whose own members the tree already has.
 * @returns {Promise<Element>}
 */
async function tree({ members, listed }, expanded) {
  const list = make('ul', {});
  for (const member of listed) {
    const item = list.appendChild(make('li', { 'data-key': member.id }, memberLine(member)));
    if (!member.has_members || expanded.has(member.id) || expanded.size >= MAX_EXPANDED) continue;
    expanded.add(member.id);
    // The member may have ended meanwhile.
    const batch = await ask(path(member)).catch(() => ({}));
    if (batch.listed) item.append(await tree(batch, expanded));
  }
  if (members > listed.length) list.append(make('li', { class: 'soft' }, `and ${count(members - listed.length)} more`));
  return list;
}

/**
 * @param {Job} job
 * @returns {Promise<Element[]>}
 */
export async function batchSection(job) {
  const { group, members, unfinished, succeeded, failed, unknown, truncated, listed } = await ask(path(job));
  if (group !== undefined) {
    const link = make(
      'a',
      { href: addressOfList(coded(job.queue ?? ''), 'waiting', { group }) },
      `group ${shown(group)}`,
    );
    return [
      make('h3', {}, 'Batch'),
      make(
        'p',
        {},
        `${counted(unfinished, 'other job')} of `,
        link,
        unfinished === 1 ? ' is unfinished.' : ' are unfinished.',
      ),
    ];
  }
  const parts = [
    `${count(succeeded)} succeeded`,
    `${count(failed)} failed`,
    ...(unknown > 0 ? [`${count(unknown)} no longer known`] : []),
  ];
  return [
    make('h3', {}, 'Batch'),
    make('progress', { max: members, value: members - unfinished, 'aria-label': 'Members that have ended' }),
    make(
      'p',
      {},
      `Ended: ${count(members - unfinished)} of ${truncated ? 'the first ' : ''}${counted(members, 'member')}; ${parts.join(', ')}.`,
    ),
    await tree({ members, listed }, new Set()),
  ];
}
