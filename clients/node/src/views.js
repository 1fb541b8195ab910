// A node's *view* of its cluster, as its reply to HELLO shows it, and the search for the node that reaches the most members.
//
// A node that reaches no peer cannot know whether it is cut off or the last survivor. A client can: it asks the others.

'use strict';

const { atMost } = require('./timing.js');

/**
 * @typedef {import('./connection.js').Address} Address
 * @typedef {object} View
 * @property {string} id
 * @property {number} priority The node's own; 1 is healthy.
 * @property {number} reach How many members it finds healthy, including itself.
 * @property {(Address & { priority: number })[]} listed
 */

/** While other nodes remain, one that does not answer is given up after this time. */
const SILENCE = 1500;

/** @param {Address} address */
const nameOf = ({ host, port }) => `${host}:${port}`;

/**
 * @param {Address} node
 * @param {any} reply
 * @returns {View | undefined}
 */
function readView(node, reply) {
  if (!Array.isArray(reply) || reply.length < 2) return undefined;
  const listed = reply.slice(2).map(([id, host, port, priority]) => {
    return {
      ...node,
      via: undefined,
      id: String(id),
      host: String(host),
      port: Number(port),
      priority: Number(priority),
    };
  });
  const id = String(reply[1]);
  return {
    id,
    listed,
    priority: listed.find((member) => member.id === id)?.priority ?? 1,
    reach: listed.filter(({ priority }) => priority === 1).length,
  };
}

/** A node that lists only itself may have been removed from its cluster. @param {View} view */
const isComplete = ({ reach, listed }) => reach > 1 && reach === listed.length;

/**
 * Asks the other nodes side by side, and resolves to the one that reaches the most members, if that is more than the current one does.
 *
 * @param {View} current
 * @param {{ address: Address, isAvoided: boolean }[]} others Those that have failed recently are asked too, but not waited for.
 * @param {(address: Address) => Promise<View | undefined>} ask Never rejects.
 */
async function findBetterNode(current, others, ask) {
  /** @type {{ address: Address, view: View } | undefined} */
  let best;
  /** @type {PromiseWithResolvers<void>} */
  const { promise: found, resolve: finish } = Promise.withResolvers();
  const answers = others.map(async ({ address }) => {
    const view = await ask(address);
    if (view?.priority !== 1 || view.reach <= (best?.view ?? current).reach) return;
    best = { address, view };
    if (isComplete(view)) finish();
  });
  await atMost(Promise.race([found, Promise.all(answers.filter((_, at) => !others[at].isAvoided))]), SILENCE);
  return best;
}

module.exports = { SILENCE, nameOf, readView, isComplete, findBetterNode };
