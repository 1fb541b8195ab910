// The Sentinel options of ioredis.
import { once } from 'node:events';
import { Redis, ReplyError } from 'ioredis';

/** @param {unknown} error */
export const isRefusal = (error) => error instanceof ReplyError;

/**
 * @param {import('./connection.mjs').Settings} settings
 * @returns {import('./connection.mjs').Client}
 */
export function connect({ nodes, username, password, ca }) {
  const redis = new Redis({
    name: 'disque',
    sentinels: nodes,
    username,
    password,
    sentinelUsername: username,
    sentinelPassword: password,
    ...(ca && { tls: { ca }, sentinelTLS: { ca }, enableTLSForSentinelMode: true }),
    failoverDetector: true,
    connectTimeout: 1000,
    sentinelCommandTimeout: 1000,
    socketTimeout: 4000,
    enableReadyCheck: false, // The check needs the permission for INFO.
    maxRetriesPerRequest: 0, // `call` repeats commands.
  });
  redis.on('error', (error) => console.warn(String(error)));
  return {
    async send([name, ...args]) {
      // The library would hold the command for as long as it finds no master.
      if (redis.status !== 'ready') await once(redis, 'ready', { signal: AbortSignal.timeout(4000) });
      return redis.call(name, args);
    },
    close: () => redis.disconnect(),
  };
}
