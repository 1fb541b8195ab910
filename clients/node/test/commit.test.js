// The commit of a prepared job that is no longer waiting for it.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { single } from './setup.js';

test('the commit of an ended job is reported, and a repeated one is not', async (t) => {
  const { disque } = await single(t);
  const ended = (reason) => (error) => error.name === 'CommitUnconfirmed' && error.cause.reason === reason;
  const expiring = { prepared: 1000, ttl: 2000 };
  await assert.rejects(
    disque.prepared('q', 'x', (id) => disque.wait(id), expiring),
    ended('expired'),
  );
  await disque.prepared('q', 'x', (id) => disque.enqueue(id));
  await assert.rejects(
    disque.prepared('q', 'x', (id) => disque.cancel(id)),
    ended('cancelled'),
  );
});
