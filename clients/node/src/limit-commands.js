// LIMIT TAKE, CHARGE and GET. Only GET is sent again after a lost reply.

'use strict';

const { CAPTURE } = require('./internal.js');
const { SERVER_WAIT } = require('./job-lookup.js');
const { MAX_COST } = require('./option-types.js');
const { given, refuseUnknown } = require('./options.js');
const { fields } = require('./replies.js');
const { duration, policyName, queueName } = require('./words.js');

/** @typedef {import('./cluster.js').Cluster} Cluster */

/** The node may have to ask the limit's coordinator, which must not delay adds or acknowledgements. */
const ROUTE = /** @type {const} */ ({ lane: 'lookup', patience: SERVER_WAIT });

/**
 * @param {Cluster} cluster
 * @param {string} name
 * @param {import('./limits.d.ts').TakeOptions} [options]
 */
async function takeLimit(cluster, name, options) {
  refuseUnknown(options, ['cost', 'within'], { within: 'number' });
  const { cost = 1, within = 0 } = given(options);
  const words = ['LIMIT', 'TAKE', queueName(name), 'COST', cost, 'WITHIN', duration(within)];
  return CAPTURE.current ? 0 : Number(await cluster.send(words, ROUTE));
}

/**
 * @param {Cluster} cluster
 * @param {string} name
 * @param {number} amount
 */
async function chargeLimit(cluster, name, amount) {
  if (!Number.isInteger(amount) || Math.abs(amount) > MAX_COST)
    throw new TypeError(`the amount must be a whole number from -${MAX_COST} to ${MAX_COST}, not ${amount}`);
  const words = ['LIMIT', 'CHARGE', queueName(name), amount];
  if (!CAPTURE.current) await cluster.send(words, ROUTE);
}

/**
 * @param {Cluster} cluster
 * @param {string} name
 * @returns {Promise<import('./limits.d.ts').Limit | null>}
 */
async function readLimit(cluster, name) {
  const reply = await cluster.send(['LIMIT', 'GET', queueName(name)], { ...ROUTE, repeatable: true });
  if (reply === null) return null;
  const limit = record(reply);
  const [rate, costRate] = [limit.rate, limit.costRate].map((text) => (text === '0' ? null : text));
  const queues = limit.queues.map((/** @type {any[]} */ row) => {
    const queue = record(row);
    return { ...queue, waiting: queue.waiting === 1 };
  });
  return { ...limit, rate, costRate, queues };
}

/** @type {(reply: any[]) => any} */
const record = (reply) =>
  Object.fromEntries(Object.entries(fields(reply) ?? {}).map(([field, value]) => [policyName(field), value]));

module.exports = { takeLimit, chargeLimit, readLimit };
