// Sends commands through a library's Sentinel mode. README.md describes the settings.
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
// For node-redis, import from './node-redis.mjs' instead.
import { connect, isRefusal } from './ioredis.mjs';

/** @typedef {{ nodes: { host: string, port: number }[], username?: string, password?: string, ca?: Buffer }} Settings */
/** @typedef {{ send(command: string[]): Promise<unknown>, close(): void }} Client */

// Another node may accept the command after these errors.
const TEMPORARY = /^(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number)/;
const { DISQUE_NODES = '127.0.0.1:7711', DISQUE_USER: username, DISQUE_PASSWORD: password, DISQUE_CA } = process.env;
const ca = DISQUE_CA ? readFileSync(DISQUE_CA) : undefined;
const nodes = DISQUE_NODES.split(',').map((node) => ({ host: node.split(':')[0], port: Number(node.split(':')[1]) }));
const client = connect({ nodes, username, password, ca });

/** Abort this when the program is asked to stop. */
export const stopping = new AbortController();

/** No node has confirmed the command, which may or may not have run. */
export class Unavailable extends Error {}

/**
 * Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds.
 * @param {...(string | number)} command
 */
export async function call(...command) {
  const start = performance.now();
  for (;;) {
    try {
      return await client.send(command.map(String));
    } catch (error) {
      if (isRefusal(error) && !TEMPORARY.test(/** @type {Error} */ (error).message)) throw error;
      console.warn(`repeating: ${error}`);
      // A stopping worker gives up a fetch soon, but waits for a failover to report its job.
      const whenStopping = command[0] === 'GETJOB' || command[0] === 'DECLARE' ? 2000 : 10_000;
      const patience = stopping.signal.aborted ? whenStopping : 30_000;
      if (performance.now() - start > patience) throw new Unavailable('no node is available', { cause: error });
      await sleep(200);
    }
  }
}

export function close() {
  client.close();
}
