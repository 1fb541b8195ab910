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
  const options = { username, password, socket };
  /** @type {ReturnType<typeof open> | undefined} */
  let current;

  function open() {
    const sentinel = createSentinel({
      name: 'disque',
      sentinelRootNodes: nodes,
      nodeClientOptions: options,
      sentinelClientOptions: options,
    });
    sentinel.on('error', (error) => console.warn(String(error)));
    return { sentinel, connected: sentinel.connect() };
  }

  function close() {
    void current?.sentinel.destroy();
    current = undefined;
  }

  return {
    send: (command) =>
      new Promise((resolve, reject) => {
        const used = (current ??= open());
        // The library has no timeout for replies, so only a new client that asks another node first leaves a frozen one.
        const timer = setTimeout(() => {
          if (current === used) {
            close();
            nodes = [...nodes.slice(1), nodes[0]];
          }
          reject(new Error('the node does not answer'));
        }, 4000);
        const reply = used.connected.then(() => used.sentinel.sendCommand(false, command));
        reply.then(resolve, reject).finally(() => clearTimeout(timer));
      }),
    close,
  };
}
