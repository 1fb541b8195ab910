// The Sentinel options of node-redis.
import { createSentinel, ErrorReply } from '@redis/client';

/** @param {unknown} error */
export const isRefusal = (error) => error instanceof ErrorReply;

/**
 * @param {import('./connection.mjs').Settings} settings
 * @returns {import('./connection.mjs').Client}
 */
export function connect({ nodes, username, password, ca }) {
  const socket = { connectTimeout: 1000, ...(ca && { tls: /** @type {const} */ (true), ca }) };
  const sentinel = createSentinel({
    name: 'disque',
    sentinelRootNodes: nodes,
    nodeClientOptions: { username, password, socket },
    sentinelClientOptions: { username, password, socket },
  });
  sentinel.on('error', (error) => console.warn(String(error)));
  const connected = sentinel.connect();
  return {
    // The library's command timeout ends when the command is written, so it would miss a frozen node.
    send: (command) =>
      new Promise((resolve, reject) => {
        const timer = setTimeout(() => reject(new Error('the node does not answer')), 4000);
        const reply = connected.then(() => sentinel.sendCommand(false, command));
        reply.then(resolve, reject).finally(() => clearTimeout(timer));
      }),
    close: () => void sentinel.destroy(),
  };
}
