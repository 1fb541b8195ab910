// The batch that a callback or a barrier waits for: its progress, its members, and its cancellation.

import { button } from './forms.js';
import { post, question } from './orders.js';
import { addressOfList } from './search.js';
import { forgetAnswers } from './slow.js';
import { queueName } from './tables.js';
import { ask, coded, count, counted, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {Record<(typeof STATES)[number], number>} Counts */
/** @typedef {{ members: Counts, descendants: Counts, silent: number }} Batch */

const STATES = /** @type {const} */ (['open', 'succeeded', 'failed', 'cancelled', 'unknown']);

/** @type {(counts: Counts) => number} */
const total = (counts) => STATES.reduce((sum, state) => sum + counts[state], 0);

/** @type {(counts: Counts, noun: string) => string} */
const ended = (counts, noun) => `${count(total(counts) - counts.open)} of ${counted(total(counts), noun)}`;

/** @type {(state: string) => string} */
const stateWords = (state) => (state === 'unknown' ? 'no longer known' : state);

/** @type {(id: string, state: string) => string} */
export const addressOfMembers = (id, state) => `#job=${coded(id)}&members=${state}`;

/** @type {(counts: Counts) => Element} */
const bar = (counts) =>
  make('progress', { max: total(counts), value: total(counts) - counts.open, 'aria-label': 'Jobs that have ended' });

/**
 * Describes a batch in its callback's row of a list.
 * @param {Batch | null | undefined} batch
 * @returns {Element[]}
 */
export function progressLine(batch) {
  if (!batch) return [];
  const { descendants } = batch;
  const failed = descendants.failed > 0 ? `, ${count(descendants.failed)} failed` : '';
  return [make('span', { class: 'progress' }, bar(descendants), ` ${ended(descendants, 'job')} ended${failed}`)];
}

/**
 * @param {string} id
 * @param {Batch} batch
 * @returns {Element[]}
 */
export function batchSection(id, { members, descendants, silent }) {
  /** @type {(counts: Counts) => (typeof STATES)[number][]} */
  const present = (counts) => STATES.filter((state) => counts[state] > 0);
  const links = present(members).flatMap((state) => [
    ', ',
    make('a', { href: addressOfMembers(id, state) }, `${count(members[state])} ${stateWords(state)}`),
  ]);
  const inAll = present(descendants).map((state) => `${count(descendants[state])} ${stateWords(state)}`);
  const notes = [
    total(descendants) > total(members) && ` At all levels: ${ended(descendants, 'job')}; ${inAll.join(', ')}.`,
    silent > 0 && ` These counts may be out of date: ${counted(silent, 'node')} did not answer.`,
  ];
  return [
    make('h3', {}, 'Batch'),
    bar(descendants),
    make('p', {}, `Ended: ${ended(members, 'member')}; `, ...links.slice(1), `.${notes.filter(Boolean).join('')}`),
  ];
}

/**
 * Lists one page of the members in a state.
 * @param {string} id
 * @param {{ members: string, cursor?: string }} page
 * @returns {Promise<Element[]>}
 */
export async function membersSection(id, { members: state, cursor = '0' }) {
  /** @type {{ members: { id: string, queue: Name | null }[], next: string | null }} */
  const { members, next } = await ask(`api/members?id=${coded(id)}&state=${state}&cursor=${cursor}`);
  const rows = members.map((member) =>
    make(
      'li',
      { 'data-id': member.id },
      make(state === 'unknown' ? 'span' : 'a', { class: 'mono', href: `#job=${coded(member.id)}` }, member.id),
      member.queue === null ? '' : ` in ${queueName(member.queue)}`,
    ),
  );
  return [
    make('h3', {}, `Members that are ${stateWords(state)}`),
    rows.length > 0 ? make('ul', {}, ...rows) : make('p', { class: 'soft' }, 'None.'),
    ...(next === null
      ? []
      : [make('a', { href: `${addressOfMembers(id, state)}&cursor=${coded(next)}` }, 'Next page')]),
  ];
}

/**
 * @param {string} id
 * @param {Batch} batch
 * @param {() => void} after
 * @returns {Element}
 */
export function cancelButton(id, { descendants }, after) {
  const cancel = async () => {
    const { jobs } = await post('api/cancel-batch', { id }).finally(forgetAnswers).finally(after);
    return `Cancel batch: ${counted(jobs, 'job')}.`;
  };
  const text = `Cancel this callback and the ${counted(descendants.open, 'open job')} of its batch? This cannot be undone.`;
  const element = button('Cancel batch', 'cancel-batch', () =>
    question(text, 'Cancel batch', cancel, { destroys: true }),
  );
  element.classList.add('danger');
  return element;
}

/**
 * @param {{ id: string, queue: Name }} barrier
 * @returns {Promise<Element[]>}
 */
export async function barrierSection({ id, queue }) {
  const { group, unfinished } = await ask(`api/barrier?id=${coded(id)}`);
  const link = make('a', { href: addressOfList(coded(queue), 'waiting', { group }) }, `group ${shown(group)}`);
  const verb = unfinished === 1 ? 'is' : 'are';
  return [
    make('h3', {}, 'Batch'),
    make('p', {}, `${counted(unfinished, 'other job')} of `, link, ` ${verb} unfinished.`),
  ];
}
