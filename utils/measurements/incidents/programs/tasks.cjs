// The application of the drills for Node.js. tasks.py is the same for Python, and describes it.
// It exports its worker for `disque-worker`. As a program, it runs that, or is a producer if its argument is a rate.

'use strict';

const { randomBytes } = require('node:crypto');
const { constants, existsSync, openSync, writeSync } = require('node:fs');
const { join } = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

// The package is installed outside the checkout, and found through NODE_PATH, so only its types are imported by path.
const PACKAGE = 'disque-client';
/** @type {typeof import('../../../../clients/node/src/index.d.ts')} */
const { Worker } = require(PACKAGE);

const ATTEMPTS = 5;
const RESULT_BYTES = 50_000;
const SERVICE_DOWN_FILE = 'service-down';
const SERVICE_ERROR = 'the billing service is down';

const { DRILL_FOLDER = '', DRILL_NODES, DRILL_QUEUES = '' } = process.env;
const ledger = openSync(join(DRILL_FOLDER, 'ledger.jsonl'), constants.O_WRONLY | constants.O_APPEND);
const worker = new Worker(DRILL_NODES);

/** @typedef {{ name: string, padding?: string }} Data */

const now = () => Number(process.hrtime.bigint()) / 1e9;

/** @param {Data} data */
function record({ name }) {
  writeSync(ledger, `${JSON.stringify({ event: 'run', name, at: now() })}\n`);
}

/** @type {Record<string, (data: Data) => unknown>} */
const FUNCTIONS = {
  first(data) {
    record(data);
    return tasks.get('second')?.successor({ ...data, name: data.name.replace('first', 'second') });
  },
  report(data) {
    record(data);
    return randomBytes(RESULT_BYTES / 2).toString('hex');
  },
  call(data) {
    if (existsSync(join(DRILL_FOLDER, SERVICE_DOWN_FILE))) {
      throw new Error(`${SERVICE_ERROR} for ${data.name}`, { cause: new Error('the connection was refused') });
    }
    record(data);
  },
  async slow(data) {
    await sleep(500);
    record(data);
  },
  hang: () => new Promise(() => {}),
  async crash() {
    await sleep(200);
    process.kill(process.pid, 'SIGKILL');
  },
};

/** @type {Record<string, { maxAttempts: number, timeLimit?: number, lease?: number }>} */
const OPTIONS = {
  call: { maxAttempts: ATTEMPTS },
  hang: { maxAttempts: ATTEMPTS, timeLimit: 1000 },
  crash: { maxAttempts: ATTEMPTS, lease: 3000 },
  slow: { maxAttempts: ATTEMPTS, lease: 3000 },
};

const tasks = new Map(
  DRILL_QUEUES.split(',').map((queue) => [queue, worker.task(queue, FUNCTIONS[queue] ?? record, OPTIONS[queue])]),
);

/**
 * Enqueues tasks one after the other, as steady.py does.
 * @param {number} rate
 */
async function produce(rate) {
  for (let number = 0; ; number++) {
    const [name, began] = [`${DRILL_QUEUES}-${number}`, now()];
    const enqueued = tasks.get(DRILL_QUEUES)?.enqueue({ name });
    const error = await enqueued?.then(() => null, String);
    writeSync(ledger, `${JSON.stringify({ event: 'add', name, began, seconds: now() - began, port: null, error })}\n`);
    await sleep(1000 / rate);
  }
}

module.exports = { worker };

if (require.main === module) {
  const [rate] = process.argv.slice(2);
  (rate ? produce(Number(rate)) : worker.run()).catch((error) => {
    console.error(error);
    process.exit(1);
  });
}
