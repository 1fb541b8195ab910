// The commit of a prepared job that is no longer waiting for it.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { CLUSTER } from '../src/internal.js';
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

test('a commit that is only forwarded is repeated, and then reported', async (t) => {
  const { disque } = await single(t);
  const cluster = disque[CLUSTER];
  const send = cluster.send.bind(cluster);
  // A node without a replica answers 0, and the job stays prepared while its owner is silent.
  let ignored = 2;
  t.mock.method(cluster, 'send', async (words, options) =>
    words[0] === 'ENQUEUE' && ignored-- > 0 ? 0 : send(words, options),
  );
  await disque.prepared('q', 'x', () => {});
  assert.equal(await disque.length('q'), 1);
  ignored = Infinity;
  await assert.rejects(
    disque.prepared('q', 'x', () => {}),
    { name: 'CommitUnconfirmed' },
  );
});
