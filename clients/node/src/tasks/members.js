// What the server says about the members of a callback.

'use strict';

const { ResultExpired } = require('../errors.js');
const { askCluster } = require('../job-lookup.js');
const { refuseUnknown } = require('../options.js');

/**
 * @typedef {import('../index.d.ts').MemberState} MemberState
 * @typedef {{ id: string, state: MemberState, latestId: string, queue: string }} MemberRow
 */

/** @type {MemberState[]} */
const STATES = ['open', 'succeeded', 'failed', 'cancelled', 'unknown'];
const PAGE = 1000;

/**
 * @param {(state: MemberState) => number} count
 * @returns {import('../index.d.ts').BatchCounts}
 */
function countsOf(count) {
  const [open, succeeded, failed, cancelled, unknown] = STATES.map(count);
  return { total: open + succeeded + failed + cancelled + unknown, open, succeeded, failed, cancelled, unknown };
}

/**
 * The part of a status that only a callback has.
 *
 * @param {import('../job-lookup.js').Shown} job
 * @returns {Pick<import('../index.d.ts').TaskStatus, 'batch'>}
 */
function progressOf(job) {
  if (!('members-open' in job)) return {};
  const [members, descendants] = ['members', 'descendants'].map((level) =>
    countsOf((state) => job[`${level}-${state}`]),
  );
  return { batch: { ...members, descendants, isPartial: job.silent > 0 } };
}

/** @param {import('../index.d.ts').MembersOptions | null} [options] */
function checkMembersOptions(options) {
  refuseUnknown(options, ['state', 'signal']);
  const state = options?.state ?? undefined;
  if (state !== undefined && !STATES.includes(state))
    throw new TypeError(`the state of a member is one of ${STATES.join(', ')}, not ${state}`);
  return state;
}

/**
 * @param {import('../cluster.js').Cluster} cluster
 * @param {string} id That of the callback.
 * @param {MemberState | undefined} wanted
 * @param {() => import('../deadline.js').Deadline} newDeadline Each page has its own.
 * @returns {AsyncGenerator<MemberRow>}
 */
async function* listMembers(cluster, id, wanted, newDeadline) {
  const options = ['COUNT', PAGE, ...(wanted ? ['STATE', wanted] : [])];
  let cursor = '0';
  do {
    const page = await askCluster(cluster, ['MEMBERS', id, cursor, ...options], newDeadline());
    if (!page) throw forgotten(id);
    for (const row of page[1]) {
      const [member, state, latestId, queue] = row.map((/** @type {Buffer | null} */ field) => String(field ?? ''));
      yield { id: member, state, latestId, queue };
    }
    cursor = String(page[0]);
  } while (cursor !== '0');
}

/** @param {string} id */
const forgotten = (id) => new ResultExpired(`no node remembers job ${id}; its members are listed for its keep time`);

module.exports = { checkMembersOptions, countsOf, forgotten, listMembers, progressOf };
