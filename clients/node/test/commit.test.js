// The commit of a prepared job that is no longer waiting for it.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { single } from './setup.js';

test('the commit of an ended job is reported, and a repeated one is not', async (t) => {
  const { disque } = await single(t);
  const warn = t.mock.method(process, 'emitWarning', () => {});
  await disque.prepared('q', 'x', (id) => disque.wait(id), { prepared: 1000, ttl: 2000, keep: 60_000 });
  assert.equal(warn.mock.callCount(), 1);
  await disque.prepared('q', 'x', (id) => disque.enqueue(id));
  assert.equal(warn.mock.callCount(), 1);
  await disque.prepared('q', 'x', (id) => disque.cancel(id));
  assert.equal(warn.mock.callCount(), 2);
});
