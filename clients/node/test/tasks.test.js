// Typed tasks: their default options, data, handles, schedules and batches.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';

import { single } from './setup.js';

const DAY = 86_400_000;

describe('tasks', { concurrency: 4, timeout: 120_000 }, () => {
  test('a task waits for 30 days after it is due, unless it has a ttl', async (t) => {
    const { disque } = await single(t);
    const task = disque.task('q');
    const days = async (id) => Math.round(((await disque.show(id)).ttl * 1000) / DAY);
    const cases = [
      [{}, 30],
      [{ delay: 40 * DAY }, 70],
      [{ at: new Date(Date.now() + 40 * DAY) }, 70],
      [{ ttl: 3 * DAY, delay: DAY }, 3],
      [{ ttl: null }, 1],
    ];
    for (const [options, expected] of cases) {
      assert.equal(await days((await task.enqueue(1, options)).id), expected);
      assert.equal(await days((await disque.task('q', options).enqueue(1)).id), expected);
      assert.equal(await days(await disque.chain(await disque.add('first', 'x'), task.successor(1, options))), expected);
    }
  });
});
