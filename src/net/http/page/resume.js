// Redrives dead letters together with the later steps that were dead-lettered because of them.

import { apply, confirmListed, listedIds, question, tell } from './orders.js';
import { ask, count, counted, make } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * The later steps that wait for some dead letters. Those that are neither `resumed` with them nor `held` by another failure
 * have been redriven already.
 * @typedef {{ waiting: number, resumed: number, held: number }} Later
 */
/**
 * @typedef {object} Target
 * @property {Name} queue
 * @property {string} query The parameters that select the dead letters.
 * @property {(number: number) => string} describe Words a number of them.
 */
/** @typedef {{ ids: string[], more: number, later: { queue: Name, ids: string[] }[], held: number, stranded: number, truncated: boolean }} Plan */

const TIMEOUT = 90000;

/** @type {(steps: number) => string} */
export const stepsWait = (steps) => `${counted(steps, 'later step')} ${steps === 1 ? 'waits' : 'wait'}`;

/** @type {(steps: number) => string} */
export const heldSteps = (steps) =>
  `${counted(steps, 'later step')} also ${steps === 1 ? 'depends' : 'depend'} on another failure`;

/** @type {(steps: number) => string} */
export const strandedSteps = (steps) =>
  `${counted(steps, 'step')} would fail again, because an earlier step was deleted or cancelled, or is no longer known`;

/**
 * Asks whether to carry out a plan.
 * @param {Target} target
 * @param {Plan} plan
 * @param {() => void} refresh
 */
function confirm({ queue, describe }, plan, refresh) {
  const { ids, more, later, held, stranded, truncated } = plan;
  if (ids.length === 0)
    return tell(stranded > 0 ? `Nothing was redriven: ${strandedSteps(stranded)}.` : 'No such job is left.');
  // Requests follow the order of `created`, so the steps go last, each after its members.
  const steps = later
    .flatMap(({ queue, ids }) => ids.map((id) => ({ queue, id, dependent: true })))
    .map((step, at) => ({ ...step, created: Number.MAX_SAFE_INTEGER / 2 + at }));
  const jobs = [...listedIds(queue, plan), ...steps];
  const subject = more > 0 ? `${count(ids.length)} of the ${describe(ids.length + more)}` : describe(ids.length);
  const sentences = [
    steps.length > 0
      ? `Redrive ${subject}, and ${counted(steps.length, 'later step')}? Steps that have succeeded do not run again.`
      : `Redrive ${subject}? Dead letters return to their original queue.`,
    held > 0 && `Left alone: ${heldSteps(held)}, or on a queue that you may not use.`,
    stranded > 0 && `Left alone: ${strandedSteps(stranded)}.`,
    truncated && 'There are too many later steps to find at once. Resume the rest from Failures afterwards.',
  ];
  const verb = steps.length > 0 ? 'Resume' : 'Redrive';
  /** @type {(showProgress: (text: string) => void) => Promise<string>} */
  const act = (showProgress) => apply('queue', verb, 'dead', jobs, showProgress).finally(refresh);
  const suffix = steps.length > 0 ? counted(jobs.length, 'job') : `${more > 0 ? '' : 'all '}${count(ids.length)}`;
  question(sentences.filter(Boolean).join(' '), `${verb} ${suffix}`, act);
}

/**
 * Returns a button that lists the jobs, and then asks for confirmation.
 * @param {string} label
 * @param {Later} later
 * @param {Target} target
 * @param {() => void} refresh
 * @returns {Element}
 */
export function resumeButton(label, later, target, refresh) {
  const attributes = later.resumed > 0 ? { 'data-order': 'resume', class: 'primary' } : { 'data-order': 'queue' };
  const button = make('button', { type: 'button', ...attributes }, label);
  const list = () => ask(`api/resume?${target.query}`, { signal: AbortSignal.timeout(TIMEOUT) });
  button.onclick = () => confirmListed(list, (/** @type {Plan} */ plan) => confirm(target, plan, refresh));
  return button;
}
