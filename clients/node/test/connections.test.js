// Frozen nodes, and the number of connections under load.

import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { createServer } from 'node:net';
import { describe, test } from 'node:test';

import { Refused, Unreachable } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, infoNumber, single, work } from './setup.js';

const QUICK = { connectTimeout: 1000, replyTimeout: 1000 };
const times = (count, make) => Promise.all(Array.from({ length: count }, (_, n) => make(n)));

test('an event loop that blocks beyond connectTimeout fails no connection', async (t) => {
  const { address } = await single(t);
  await new Promise(setImmediate); // Timers then run before the next I/O.
  const adding = client(t, address, { connectTimeout: 3000, rounds: 1 }).add('q', 'x');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3100);
  assert.match(await adding, /^D-/);
});

describe('connections', { concurrency: true, timeout: 60_000 }, () => {
  test('replies of any size arrive whole on several connections, and later ones do not change them', async (t) => {
    const { disque } = await single(t);
    const bodies = [1, 100, 16_000, 65_535, 65_536, 300_000].map((size, n) => Buffer.alloc(size, `${n}\r\né`));
    await times(bodies.length, (n) =>
      Promise.all([disque.add(`q${n}`, bodies[n]), disque.add(`q${n}`, 'é'.repeat(n * 9000))]),
    );
    const fetched = await times(bodies.length, (n) => disque.fetch(`q${n}`, { count: 2 }));
    for (const [n, jobs] of fetched.entries()) {
      const expected = [bodies[n], Buffer.from('é'.repeat(n * 9000))];
      assert.deepEqual(jobs.map(({ body }) => body).sort(Buffer.compare), expected.sort(Buffer.compare));
    }
  });

  test('the handshake with a frozen node has a deadline', async (t) => {
    const { server, address } = await single(t);
    server.process.kill('SIGSTOP');
    for (const url of [address, `disque://:secret@${address}`, `disques://${address}`]) {
      await assert.rejects(client(t, url, { connectTimeout: 100, rounds: 1 }).add('q', 'x'), Unreachable);
    }
  });

  test('a call goes to another node if its own refuses the login of a further connection', async (t) => {
    const nodes = [await single(t), await single(t)];
    const admins = nodes.map(({ address }) => client(t, address));
    const setPassword = (admin, password) =>
      admin.command('ACL', 'SETUSER', 'web', 'on', 'resetpass', `>${password}`, '~*', '+@all');
    await Promise.all(admins.map((admin) => setPassword(admin, 'old')));
    const urls = nodes.map(({ address }) => `disque://web:old@${address}`);
    const [early, late] = [client(t, urls), client(t, urls)];
    await Promise.all([early, late].map((disque) => disque.command('PING')));

    await setPassword(admins[0], 'new');
    await early.add('q', 'x');
    assert.equal(await admins[1].command('QLEN', 'q'), 1);

    await setPassword(admins[1], 'new');
    await assert.rejects(late.add('q', 'x'), (error) => error instanceof Refused && error.code === 'WRONGPASS');
  });

  test('a long wait moves away from a frozen node', async (t) => {
    const [frozen, healthy] = await cluster(t, 2);
    const [disque, other] = [client(t, frozen.address, QUICK), client(t, healthy.address)];
    const id = await other.add('q', 'x', { replicate: 1, keep: 60_000 });
    const waiting = disque.wait(id, { timeout: Infinity });
    // A stall of a second fails a command of `disque`, and can move its wait early.
    const observers = [client(t, frozen.address), other];
    const blocked = () => Promise.all(observers.map((observer) => infoNumber(observer, 'blocked_clients')));
    await eventually(async () => (await blocked()).includes(1), 'it waits');
    frozen.process.kill('SIGSTOP');
    await other.complete(id, 'result');
    assert.equal(String((await waiting)[0].result), 'result');
    assert.equal((await disque.add('q', 'x', { replicate: 1 })).slice(0, 10), id.slice(0, 10));
  });

  test('3,000 concurrent adds and commands share a bounded pool', async (t) => {
    const { address, disque: observer } = await single(t);
    const before = await infoNumber(observer, 'total_connections_received');
    const disque = client(t, address, { poolSize: 4 });
    assert.equal(new Set(await times(3000, (n) => disque.add('q', String(n)))).size, 3000);
    assert.deepEqual(new Set(await times(300, () => disque.command('QLEN', 'q'))), new Set([3000]));
    assert.equal((await infoNumber(observer, 'total_connections_received')) - before, 4 + 4 + 1);
  });

  test('a status that waits for another node holds up no acknowledgement', async (t) => {
    const [asked, owner] = await cluster(t, 2);
    const disque = client(t, asked.address);
    const remote = await client(t, owner.address).add('remote', 'x', { replicate: 2 });
    await disque.add('local', 'x', { replicate: 1 });
    const [job] = await disque.fetch('local', { timeout: 20_000 });
    const handle = disque.task('remote').handle(remote);
    owner.process.kill('SIGSTOP');
    const status = handle.status().then(() => 'status');
    await new Promise(setImmediate);
    // If both replies arrive together, the status wins.
    const acknowledgement = job.ack().then(() => new Promise((resolve) => setImmediate(resolve, 'acknowledgement')));
    assert.equal(await Promise.race([status, acknowledgement]), 'acknowledgement');
    await status;
  });

  test('more calls than connections all get their result, also behind calls that never end', async (t) => {
    const { address, disque: observer } = await single(t);
    const disque = client(t, address, { poolSize: 2, maxBlocking: 2 });
    const giveUp = new AbortController();
    const stuck = times(2, () =>
      assert.rejects(disque.call('nobody', 'x', { signal: giveUp.signal }), { name: 'AbortError' }),
    );
    await eventually(async () => (await infoNumber(observer, 'blocked_clients')) === 2, 'both connections are taken');
    const { stop } = work(t, address, { echo: (job) => job.text });
    const results = await times(300, async (n) => Number(await disque.call('echo', String(n))));
    assert.deepEqual(results, await times(300, (n) => n));
    assert.ok((await infoNumber(observer, 'total_connections_received')) < 20);
    giveUp.abort();
    await Promise.all([stuck, stop()]);
  });

  test('more fetches than connections all get a job', async (t) => {
    const { address } = await single(t);
    const disque = client(t, address, { maxBlocking: 1 });
    const fetching = times(20, (n) => disque.fetch(`q${n}`, { timeout: 30_000 }));
    await times(20, (n) => disque.add(`q${n}`, 'x'));
    assert.equal((await fetching).flat().length, 20);
  });

  test('iterating leaves no listener on the signal', async (t) => {
    const { disque } = await single(t);
    await times(30, () => disque.add('q', 'x'));
    const { signal } = new AbortController();
    let seen = 0;
    for await (const job of disque.jobs('q', { signal })) {
      await job.ack();
      if (++seen === 30) break;
    }
    assert.equal(getEventListeners(signal, 'abort').length, 0);
  });

  test('a full node is skipped', async (t) => {
    const [full, free] = [await single(t), await single(t)];
    await full.disque.command('CONFIG', 'SET', 'maxclients', 1);
    await client(t, [full.address, free.address]).add('q', 'x');
    assert.equal(await free.disque.length('q'), 1);
  });
});

test('a blocked event loop is not taken for a frozen node', async (t) => {
  // A server in another process could really be silent for a second.
  const server = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (request) =>
      socket.write('*2\r\n:1\r\n$1\r\na\r\n'.repeat(String(request).split('HELLO').length - 1) || '+PONG\r\n'),
    );
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const disque = client(t, `127.0.0.1:${server.address().port}`, QUICK);
  await disque.command('PING');
  const reply = disque.command('PING');
  await new Promise((resolve) => process.nextTick(resolve));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, QUICK.replyTimeout + 100);
  assert.equal(await reply, 'PONG');
});
