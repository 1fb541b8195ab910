// Shows the server's answer to why a job waits, or the jobs of a queue.

import { addressOfLimit } from './limits.js';
import { queueName } from './tables.js';
import { clock, coded, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ reason: string, on: Name | null, until: number | null, text: Name } | null | undefined} Wait */

/** A list shows a pause anyway, and `jobs-ahead` and `delivery` are no trouble. @type {Record<string, string>} */
const BADGES = {
  limit: 'throttled',
  group: 'behind its groups',
  isolation: 'isolated',
  'no-worker': 'no worker',
  'busy-workers': 'workers busy',
};

/**
 * @param {Wait} wait
 * @returns {(string | Element)[]}
 */
export const waitBadge = (wait) =>
  wait && wait.reason in BADGES
    ? [' ', make('span', { class: 'badge wait', title: shown(wait.text) }, BADGES[wait.reason])]
    : [];

/** @type {(reason: string, on: Name) => Element} */
function linkTo(reason, on) {
  if (reason === 'limit') return make('a', { href: addressOfLimit(on) }, `Open the limit ${queueName(on)}`);
  if (reason === 'pause') return make('a', { href: `#queue=${coded(on)}` }, `Open ${queueName(on)}`);
  return make('a', { href: `#job=${coded(on)}` }, 'Open that job');
}

/**
 * @param {Wait} wait
 * @param {Name} [here] The queue whose page this is, which needs no link.
 * @returns {Element[]}
 */
export function waitSection(wait, here) {
  if (!wait) return [];
  const { reason, on, until, text } = wait;
  const sentence = `${shown(text).replace(/\.$/, '')}.${until === null ? '' : ` Until ${clock(until)}.`}`;
  const isHere = on === null || (reason === 'pause' && here !== undefined && coded(on) === coded(here));
  const attributes = { class: 'callout', 'data-key': 'why', 'data-reason': reason };
  return [make('div', attributes, make('span', {}, sentence), ...(isHere ? [] : [linkTo(reason, on)]))];
}
