// Job IDs. The server writes their 24 random characters in base64; tasks show them in base64url, which is safe in a URL.

'use strict';

const { createHash } = require('node:crypto');

const JOB_ID = /^D-[0-9a-f]{8}-[\w+/-]{24}-[0-9a-f]{4}$/;
/** The commands whose first arguments are job IDs. In WAITJOB, the IDs follow the options. */
const TAKES_IDS = /^(ACKJOB|FASTACK|NACK|WORKING|SHOW|CANCEL|ENQUEUE|DEQUEUE|DELJOB|WAITJOB)$/i;

/** @type {(word: unknown) => word is string} */
const isJobId = (word) => typeof word === 'string' && JOB_ID.test(word);

/** @param {string} id */
function urlSafeId(id) {
  return isJobId(id) ? id.replaceAll('+', '-').replaceAll('/', '_') : id;
}

/** @param {string} id */
function serverId(id) {
  return isJobId(id) ? id.slice(0, 11) + id.slice(11, 35).replaceAll('-', '+').replaceAll('_', '/') + id.slice(35) : id;
}

/**
 * Returns a command with its job IDs in the server's form. A result or a reason that looks like an ID stays as it is.
 *
 * @param {(string | Buffer)[]} words
 */
function withServerIds(words) {
  const name = String(words[0]);
  if (!TAKES_IDS.test(name)) return words;
  const firstOption = name.toUpperCase() === 'WAITJOB' ? -1 : words.findIndex((word, at) => at > 0 && !isJobId(word));
  return words.map((word, at) => (typeof word === 'string' && (firstOption < 0 || at < firstOption) ? serverId(word) : word));
}

/** The lowest bit of an ID is set if the job can be delivered again. @param {string} id */
const isAtLeastOnce = (id) => Number.parseInt(id.slice(-1), 16) % 2 === 1;

/** Computes the ID that the server gives to the dead letter of a job. @param {string} id */
function deadLetterId(id) {
  const node = id.slice(2, 10);
  const packed = Buffer.concat([Buffer.from(node, 'hex'), Buffer.from(id.slice(11, 35), 'base64'), Buffer.from(id.slice(36), 'hex')]);
  const hash = createHash('sha256').update('disque/derive\0').update(packed).update('dead-letter\0').digest();
  return `D-${node}-${hash.subarray(0, 18).toString('base64')}-${isAtLeastOnce(id) ? 'ffff' : 'fffe'}`;
}

module.exports = { isJobId, urlSafeId, serverId, withServerIds, isAtLeastOnce, deadLetterId };
