// Follows a job through its redrives. The IDs of a dead letter and of its redriven job derive from the job's ID, so they
// can be looked up.

'use strict';

const { deadLetterId, movedId } = require('../ids.js');

/**
 * @typedef {Record<string, any>} Shown The reply to SHOW.
 * @typedef {object} Latest The latest job that redrives have made of a job, or that job itself.
 * @property {string} id
 * @property {string} [reason] How it has ended, if that is known.
 * @property {boolean} [isUnfinished]
 * @property {Shown} [letter] Its dead letter, while that waits for a redrive.
 */

/** The search stops after this many redrives in a row of which no node knows. */
const MAX_UNKNOWN_REDRIVES = 3;

/** @param {Shown} shown */
const hasEnded = ({ state }) => state === 'done' || state === 'acked';

/**
 * @param {string} first A job that is dead or unknown.
 * @param {(id: string) => Promise<Shown | null>} show
 * @returns {Promise<Latest>}
 */
async function latestJob(first, show) {
  /** @type {Latest} */
  let latest = { id: first };
  for (let id = first, unknown = 0; unknown < MAX_UNKNOWN_REDRIVES;) {
    const letter = await show(deadLetterId(id));
    if (letter && !hasEnded(letter)) return { id, reason: 'dead', letter };
    id = movedId(deadLetterId(id));
    const shown = await show(id);
    if (!shown?.redriven) {
      unknown++;
      continue;
    }
    [latest, unknown] = [{ id, reason: shown.ended, isUnfinished: !shown.ended }, 0];
    if (shown.ended !== 'dead') break;
  }
  return latest;
}

/**
 * Returns the IDs that `latestJob` tries after the dead letter of `id`, if it finds nothing.
 *
 * @param {string} id
 */
function laterIds(id) {
  const ids = [movedId(deadLetterId(id))];
  for (let count = 1; count < MAX_UNKNOWN_REDRIVES; count++) {
    const letter = deadLetterId(ids[ids.length - 1]);
    ids.push(letter, movedId(letter));
  }
  return ids;
}

module.exports = { hasEnded, laterIds, latestJob };
