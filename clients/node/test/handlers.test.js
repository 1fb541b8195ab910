// A job is acknowledged only after the body of its handler has run.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Disque, Worker } from '../src/index.js';
import { eventually, start } from './servers.js';

function* generator() {
  yield;
}

async function* asyncGenerator() {
  yield;
}

async function assertJobFails(t, register) {
  const { address } = await start(t);
  const disque = new Disque(address);
  const worker = new Worker(address, { concurrency: 1 });
  const errors = [];
  worker.on('error', (error) => errors.push(error));
  register(worker);
  const running = worker.run();
  try {
    const id = await disque.add('q', 'x');
    await eventually(async () => {
      const job = await disque.show(id);
      assert.ok(job, 'the job was acknowledged');
      return job.nacks > 0;
    }, 'the job fails');
    assert.match(errors[0].message, /generator/);
  } finally {
    worker.stop();
    await running;
    disque.close();
  }
}

for (const lazy of [generator, asyncGenerator]) {
  test(`${lazy.name} is refused as a handler and as a hook`, () => {
    for (const form of [lazy, lazy.bind(null)]) {
      assert.throws(() => new Worker().handle('q', form), /generator/);
      assert.throws(() => new Worker().around(form), /generator/);
    }
  });

  test(`a handler that wraps ${lazy.name} fails the job`, (t) =>
    assertJobFails(t, (worker) => worker.handle('q', async () => lazy())));

  test(`a hook that wraps ${lazy.name} fails the job`, (t) =>
    assertJobFails(t, (worker) => worker.handle('q', () => {}).around(() => lazy())));
}
