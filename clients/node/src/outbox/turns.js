// Runs the outbox's concurrent statements on one client in the order of their calls.
//
// node-postgres 8 queues them, and announces that version 9 will not. Its own queue is used where there is one, since only
// that keeps the statements ahead of a ROLLBACK that the application sends meanwhile.

'use strict';

/** @typedef {{ isOver: boolean, over?: Promise<unknown> }} Statement */

/** @type {WeakMap<object, Statement>} */
const lastStatements = new WeakMap();
/** @type {WeakSet<object>} */
const clientsWithoutQueue = new WeakSet();

/**
 * @param {import('../outbox.d.ts').OutboxClient} client
 * @param {string} text
 * @param {any[]} values
 */
function queryInTurn(client, text, values) {
  /** @type {Statement} */
  const statement = { isOver: false };
  const result = queryAfter(lastStatements.get(client), client, () => client.query(text, values));
  const end = () => (statement.isOver = true);
  statement.over = result.then(end, end);
  lastStatements.set(client, statement);
  return result;
}

/** @type {(previous: Statement | undefined, client: object, query: () => PromiseLike<any>) => Promise<any>} */
async function queryAfter(previous, client, query) {
  if (!clientsWithoutQueue.has(client)) {
    try {
      return await query();
    } catch (error) {
      // A client with a queue fails no statement before the previous one has ended.
      if (previous?.isOver !== false) throw error;
      clientsWithoutQueue.add(client);
    }
  }
  if (previous?.isOver === false) await previous.over;
  return query();
}

module.exports = { queryInTurn };
