// A worker on ioredis or node-redis. Replace `perform` with your own code.
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { call, close, stopping, Unavailable } from './connection.mjs';

const LEASE = Number(process.env.DISQUE_LEASE ?? 60);

/**
 * Runs one job. It must be safe to repeat, and not block the event loop for long. An exception retries it.
 * @param {string} id
 * @param {string} body
 */
async function perform(id, body) {
  const { to, seconds = 0 } = JSON.parse(body);
  console.log('sending', id, 'to', to);
  await sleep(seconds * 1000);
  if (to.endsWith('@down.example')) throw new Error('the mail server is down');
}

/**
 * Renews a job's lease until `signal` is aborted.
 * @param {string} id
 * @param {number} token
 * @param {AbortSignal} signal
 */
async function keepLease(id, token, signal) {
  while (await sleep((LEASE * 1000) / 3, true, { signal }).catch(() => false)) {
    await call('WORKING', id, 'FOR', LEASE, 'TOKEN', token).catch((error) =>
      console.warn(`cannot renew ${id}: ${error}`),
    );
  }
}

/**
 * Resolves to the command that reports the job, and its options.
 * @param {string} id
 * @param {string} body
 * @param {number} token
 */
async function run(id, body, token) {
  // Our packages write these two bodies, which `perform` would misread.
  if (body.startsWith('{"$after":')) return ['NACK', 'DEAD', 'REASON', 'only a package can run this body'];
  if (body === '{"$barrier":true}') return ['ACKJOB'];
  const ended = new AbortController();
  const renewing = keepLease(id, token, ended.signal);
  const report = await perform(id, body).then(
    // A success counts even if the lease has ended meanwhile.
    () => ['ACKJOB'],
    (error) => ['NACK', 'REASON', inspect(error)],
  );
  // A renewal that came after a NACK would take the job out of its queue again.
  ended.abort();
  await renewing;
  return report;
}

/** States the options of the queue's jobs. Repeating that tells the server that this version still runs. */
async function declare() {
  await call('DECLARE', 'emails', 'MAXDELIVERIES', 20).catch((error) => console.warn(`cannot declare: ${error}`));
}

for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => stopping.abort());

let declareAt = performance.now();
while (!stopping.signal.aborted) {
  if (performance.now() >= declareAt) {
    await declare();
    declareAt = performance.now() + 5000;
    continue;
  }
  try {
    const jobs = await call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE, 'WITHTOKEN', 'FROM', 'emails');
    if (!Array.isArray(jobs)) continue;
    const [[, id, body, , token]] = jobs;
    const [command, ...options] = await run(id, body, token);
    await call(command, id, 'TOKEN', token, ...options).catch((error) => console.warn(`cannot report ${id}: ${error}`));
  } catch (error) {
    if (!(error instanceof Unavailable)) throw error;
  }
}
close();
