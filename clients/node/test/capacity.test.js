// How a worker's open fetches share its slots when tasks have a concurrency.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Capacity } from '../src/capacity.js';
import { Shares } from '../src/shares.js';

/** Opens all the fetches that the worker would. */
function reserveAll(capacity, served, free) {
  const reservation = capacity.reserve(served, free);
  return reservation ? [reservation, ...reserveAll(capacity, served, free)] : [];
}

test('an idle task with a small concurrency lets the others fetch in batches', () => {
  const shares = new Shares();
  const capacity = new Capacity(shares, () => 10);
  shares.declare('video', 'task', 1);
  shares.declare('excluded', 'task', 9);
  const counts = reserveAll(capacity, ['mail', 'video'], 10).map(({ count }) => count);
  assert.deepEqual(counts, [1, 8]);
});

test('the fetch of an idle task does not delay tasks with a concurrency', () => {
  const [shares, limited] = [new Shares(), ['a', 'b', 'c', 'd', 'e']];
  const capacity = new Capacity(shares, () => 10);
  for (const queue of limited) shares.declare(queue, 'task', 1);
  for (const [running, queue] of limited.entries()) {
    const fetch = reserveAll(capacity, ['idle', ...limited], 10 - running).find(({ queues }) => queues.has(queue));
    assert.ok(fetch, `no fetch names ${queue}`);
    shares.occupy(queue, false, 0);
    capacity.release(fetch);
  }
});
