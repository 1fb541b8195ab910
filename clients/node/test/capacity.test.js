// How a worker's open fetches share its slots when tasks have a concurrency.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Capacity } from '../src/capacity.js';

/** Opens all the fetches that the worker would. */
function reserveAll(capacity, served, free) {
  const reservation = capacity.reserve(served, free);
  return reservation ? [reservation, ...reserveAll(capacity, served, free)] : [];
}

test('an idle task with a small concurrency lets the others fetch in batches', () => {
  const capacity = new Capacity();
  capacity.limit('video', 1);
  capacity.limit('excluded', 9);
  const counts = reserveAll(capacity, ['mail', 'video'], 10).map(({ count }) => count);
  assert.deepEqual(counts, [1, 8]);
});

test('the fetch of an idle task does not delay tasks with a concurrency', () => {
  const [capacity, limited] = [new Capacity(), ['a', 'b', 'c', 'd', 'e']];
  for (const queue of limited) capacity.limit(queue, 1);
  for (const [running, queue] of limited.entries()) {
    const fetch = reserveAll(capacity, ['idle', ...limited], 10 - running).find(({ queues }) => queues.has(queue));
    assert.ok(fetch, `no fetch names ${queue}`);
    capacity.countRunning(queue, 1);
    capacity.release(fetch);
  }
});
