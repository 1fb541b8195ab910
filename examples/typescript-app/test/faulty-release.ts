// The application with faults for the drills. The name of a customer chooses the fault.

import { appendFileSync, existsSync, promises as files } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { basename } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

export { worker } from '../src/tasks.js';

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

// The faults strike as an invoice is saved. An `around` hook would repeat them in the process that reports a crash.
const { writeFile } = files;
files.writeFile = async (path, ...rest) => {
  await FAULTS[basename(String(path)).split('-')[0]]?.();
  await writeFile(path, ...rest);
};
syncBuiltinESMExports();
