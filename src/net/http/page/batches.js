// The progress of the batch that a barrier, a job with AFTER or a task's callback waits for.

import { addressOfList } from './search.js';
import { ask, coded, count, counted, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ id: string, queue: Name | null }} Job */

/**
 * @param {Job} job
 * @returns {Promise<Element[]>}
 */
export async function batchSection(job) {
  const { group, unfinished, succeeded, failed, unknown, silent } = await ask(`api/batch?id=${coded(job.id)}`);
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
  const members = unfinished + succeeded + failed + unknown;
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
      `Ended: ${count(members - unfinished)} of ${counted(members, 'member')}; ${parts.join(', ')}.`,
      silent > 0 ? ` These counts may be out of date: ${counted(silent, 'node')} did not answer.` : '',
    ),
  ];
}
