// Job IDs. The server writes their 24 random characters in base64, and also reads them in base64url.

'use strict';

const { createHash } = require('node:crypto');

const JOB_ID = /^D-[0-9a-f]{8}-[\w+/-]{24}-[0-9a-f]{4}$/;

/** @type {(word: unknown) => word is string} */
const isJobId = (word) => typeof word === 'string' && JOB_ID.test(word);

/** @param {string} id */
const urlSafe = (id) => id.replaceAll('+', '-').replaceAll('/', '_');

/** Whether two IDs are equal, in either spelling. @type {(a: string, b: string) => boolean} */
const isSameId = (a, b) => urlSafe(a) === urlSafe(b);

/** The lowest bit of an ID is set if the job can be delivered again. @param {string} id */
const isAtLeastOnce = (id) => Number.parseInt(id.slice(-1), 16) % 2 === 1;

/** Computes the ID that the server gives to the dead letter of a job. @param {string} id */
function deadLetterId(id) {
  const node = id.slice(2, 10);
  const packed = Buffer.concat([
    Buffer.from(node, 'hex'),
    Buffer.from(id.slice(11, 35), 'base64'),
    Buffer.from(id.slice(36), 'hex'),
  ]);
  const hash = createHash('sha256').update('disque/derive\0').update(packed).update('dead-letter\0').digest();
  return `D-${node}-${hash.subarray(0, 18).toString('base64')}-${isAtLeastOnce(id) ? 'ffff' : 'fffe'}`;
}

module.exports = { isJobId, isSameId, isAtLeastOnce, deadLetterId };
