// The Sentinel options of ioredis.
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
    sentinels: [...nodes],
    username,
    password,
    sentinelUsername: username,
    sentinelPassword: password,
    ...(ca && { tls: { ca }, sentinelTLS: { ca }, enableTLSForSentinelMode: true }),
    failoverDetector: true,
    connectTimeout: 1000,
    sentinelCommandTimeout: 1000,
    commandTimeout: 4000,
    enableReadyCheck: false, // The check needs the permission for INFO.
    sentinelRetryStrategy: () => null, // `call` retries.
  });
  redis.on('error', (error) => console.warn(String(error)));
  return { send: ([name, ...args]) => redis.call(name, args), close: () => redis.disconnect() };
}
