// The application with faults for the drills. The name of a customer chooses the fault.

import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { worker } from '../src/tasks.js';

const FAULTS: Record<string, () => unknown> = {
  hangs: () => new Promise(() => {}),
  loops: () => {
    for (;;);
  },
  crashes: () => process.kill(process.pid, 'SIGKILL'),
  async waits() {
    appendFileSync('waiting', `${process.pid}\n`);
    while (!existsSync('proceed')) await sleep(20);
  },
};

worker.around(async (job, next) => {
  if (job.queue === 'write-invoice') await FAULTS[job.json().customer.split('-')[0]]?.();
  await next();
});

export { worker };
