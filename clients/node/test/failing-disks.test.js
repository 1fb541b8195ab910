// Nodes that cannot write their append-only file.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { cluster, eventually } from './servers.js';
import { client } from './setup.js';

test('a producer moves away from a node that cannot write', async (t) => {
  const [sick, healthy] = await cluster(t, 3, '--appendonly', 'yes');
  const [producer, observer, other] = [sick, sick, healthy].map((node) => client(t, node.address));
  await producer.add('q', 'before');
  execFileSync('prlimit', ['--pid', String(sick.process.pid), '--fsize=0']);
  await other.add('q', 'its replica cannot be written');
  await eventually(
    async () => String(await observer.command('INFO', 'health')).includes('condition_disk_failing'),
    'the disk fails',
  );
  assert.notEqual(await other.command('SHOW', await producer.add('q', 'after')), null);
});
