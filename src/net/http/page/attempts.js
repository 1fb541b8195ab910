// The attempt history of a job: why it fails, and since when.

import { moment } from './fields.js';
import { counted, make, shown, span } from './words.js';

/** @typedef {{ attempt: number, at: number, cause: string, reason: import('./tables.js').Name | null }} Failure */

const TIMEOUT = 'lease expired';

/**
 * When a job failed first, for its row in a list.
 * @param {Failure[]} history
 * @param {number} now
 * @returns {Element[]}
 */
export function firstFailure(history, now) {
  return history
    .slice(0, 1)
    .map(({ at }) => make('span', { class: 'since' }, `first failed ${span(Math.max(0, now - at))} ago`));
}

/**
 * The section of a job's details that lists its failures.
 * @param {Failure[]} history
 * @param {number} now
 * @returns {Element[]}
 */
export function historySection(history, now) {
  if (history.length === 0) return [];
  const list = make('dl', { class: 'facts', id: 'attempts' });
  history.forEach(({ attempt, at, cause, reason }, index) => {
    const skipped = index === 0 ? 0 : attempt - history[index - 1].attempt - 1;
    if (skipped > 0)
      list.append(make('dt', {}, '…'), make('dd', { class: 'soft' }, `${counted(skipped, 'attempt')} not recorded`));
    const why = cause === 'timeout' ? TIMEOUT : shown(reason ?? 'NACK without a reason');
    list.append(
      make('dt', {}, `Attempt ${attempt}`),
      make('dd', {}, make('div', { class: 'bad' }, why), make('div', { class: 'soft' }, moment(at, now))),
    );
  });
  return [make('h3', {}, 'Failed attempts'), list];
}
