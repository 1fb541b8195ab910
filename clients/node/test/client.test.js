import assert from 'node:assert/strict';
import { createServer } from 'node:net';
import { test } from 'node:test';

import { Disque, Refused, ReplyLost, Unreachable } from '../src/index.js';
import { cluster, eventually, start } from './servers.js';

async function open(t, ...options) {
  const server = await start(t, ...options);
  const disque = new Disque(server.address);
  t.after(() => disque.close());
  return { server, disque };
}

const refused = (code) => (error) => error instanceof Refused && error.code === code;

test('an urgent group goes first, and its late worker is fenced', async (t) => {
  const { disque } = await open(t);
  await disque.add('q', 'plain');
  const id = await disque.add('q', 'urgent', { group: 'g', priority: 1 });
  const [late] = await disque.fetch('q');
  await late.nack();
  const [job] = await disque.fetch('q');
  await assert.rejects(late.ack(), refused('STALE'));
  assert.deepEqual([job.id, await job.ack()], [id, 1]);
});

test('a job goes through its life', async (t) => {
  const { disque } = await open(t);
  const id = await disque.add('q', { hello: 'world' }, { retry: 600_000, attributes: { tenant: 'blue' } });
  assert.equal(await disque.length('q'), 1);
  let [job] = await disque.fetch(['other', 'q']);
  assert.deepEqual([job.id, job.queue, job.json(), job.attempt], [id, 'q', { hello: 'world' }, 1]);
  assert.equal(job.attributes.tenant, 'blue');
  assert.equal(await job.working(), 600_000);
  assert.equal(await job.nack({ reason: 'no' }), 1);
  [job] = await disque.fetch('q');
  assert.deepEqual([job.nacks, job.attempt, (await disque.show(id)).queue], [1, 2, 'q']);
  assert.equal(await job.ack(), 1);
  assert.equal(await disque.show(id), null);
  assert.deepEqual(await disque.fetch('q', { timeout: 0 }), []);
});

test('a worker says how long it needs', async (t) => {
  const { disque } = await open(t);
  await disque.add('q', 'x', { retry: 600_000 });
  await disque.fetch('q', { lease: 200 });
  const [job] = await disque.fetch('q', { lease: 30_000 });
  assert.deepEqual([job.attempt, await job.working({ lease: 90_000 })], [2, 90_000]);
});

test('bytes come back as they were, and delays are kept', async (t) => {
  const { disque } = await open(t);
  const begin = performance.now();
  await disque.add('q', Buffer.from([255, 0, 13]), { delay: 300 });
  assert.deepEqual(await disque.fetch('other', { timeout: 50 }), []);
  const [job] = await disque.fetch('q');
  assert.deepEqual([...job.body], [255, 0, 13]);
  assert.ok(performance.now() - begin >= 299);
});

test('a key makes it safe to add again, and whoever waits hears how a job ended', async (t) => {
  const { disque } = await open(t);
  const id = await disque.add('sums', '6 7', { key: 'invoice-7', keep: 60_000 });
  assert.equal(await disque.add('sums', 'other', { key: 'invoice-7' }), id);
  assert.equal((await disque.wait(id, { timeout: 10 }))[0].state, 'open');
  await disque.fetch('sums');
  await disque.complete(id, '13');
  assert.deepEqual(await disque.wait(id), [{ id, state: 'done', reason: 'acknowledged', result: Buffer.from('13') }]);
  const answer = disque.call('sums', '1 2');
  const [job] = await disque.fetch('sums');
  await disque.complete(job.id, '3');
  assert.equal(String(await answer), '3');
  assert.equal(await disque.cancel(await disque.add('sums', 'x')), 1);
});

test('refusals have codes', async (t) => {
  const { disque } = await open(t);
  await disque.add('q', 'x');
  await assert.rejects(disque.add('q', 'x', { maxLength: 1 }), refused('MAXLEN'));
  await assert.rejects(disque.add('q', 'x', { replicate: 3, timeout: 50 }), refused('NOREPL'));
  await assert.rejects(disque.ack('nonsense'), refused('BADID'));
  const dead = await start(t);
  await dead.kill();
  await assert.rejects(new Disque(dead.address, { rounds: 2 }).fetch('q'), Unreachable);
  const { server } = await open(t, '--requirepass', 'a/b@c');
  const right = new Disque(`disque://:a%2Fb%40c@${server.address}`);
  assert.equal(await right.length('q'), 0);
  right.close();
  await assert.rejects(new Disque(server.address).length('q'), Refused);
  await assert.rejects(new Disque(`disque://:no@${server.address}`).length('q'), Refused);
});

test('many wait at once, and a wait that was aborted takes no job', async (t) => {
  const { disque } = await open(t);
  const waiting = Array.from({ length: 50 }, () => disque.fetch('q'));
  await Promise.all(waiting.map((_, n) => disque.add('q', String(n))));
  assert.equal(new Set((await Promise.all(waiting)).map(([job]) => job.text)).size, 50);
  const abort = new AbortController();
  const aborted = disque.fetch('p', { signal: abort.signal });
  const blocked = async () => (await disque.queue('p'))?.blocked ?? 0;
  await eventually(async () => (await blocked()) === 1, 'it waits');
  abort.abort();
  await assert.rejects(aborted, { name: 'AbortError' });
  await eventually(async () => (await blocked()) === 0, 'the server has noticed');
  await disque.add('p', 'x');
  assert.equal((await disque.fetch('p')).length, 1);
});

test('jobs can be iterated over', async (t) => {
  const { disque } = await open(t);
  for (const text of ['a', 'b', 'c']) await disque.add('q', text);
  const stop = new AbortController();
  const seen = [];
  for await (const job of disque.jobs('q', { signal: stop.signal })) {
    seen.push(job.text);
    await job.ack();
    if (seen.length === 3) setTimeout(() => stop.abort(), 20);
  }
  assert.deepEqual(seen, ['a', 'b', 'c']);
});

test('an add or a LIMIT whose reply was lost is not sent again', async (t) => {
  let adds = 0;
  const server = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      const request = bytes.toString();
      if (/ADDJOB|LIMIT/.test(request)) {
        adds++;
        socket.destroy();
      } else if (request.includes('HELLO')) socket.write('*2\r\n:1\r\n$1\r\na\r\n'.repeat(request.match(/HELLO/g).length));
      else socket.write('+OK\r\n'.repeat(request.match(/\*\d+\r\n/g)?.length ?? 1));
    });
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => server.close());
  await assert.rejects(new Disque(`127.0.0.1:${server.address().port}`).add('q', 'x'), ReplyLost);
  await assert.rejects(new Disque(`127.0.0.1:${server.address().port}`).command('LIMIT', 'TAKE', 'llm'), ReplyLost);
  assert.equal(adds, 2);
});

test('another node is found when one dies or leaves', async (t) => {
  const nodes = await cluster(t, 3);
  const disque = new Disque(nodes[0].address, { refresh: 0 });
  t.after(() => disque.close());
  await disque.add('q', 'x');
  await nodes[0].kill();
  await disque.add('q', 'x', { replicate: 1 });
  const [leaving, last] = [new Disque(nodes[1].address), new Disque(nodes[2].address)];
  const id = String(await last.command('CLUSTER', 'MYID')).slice(0, 8);
  await leaving.command('CLUSTER', 'LEAVING', 'yes');
  await eventually(async () => (await disque.add('q', 'x', { replicate: 1 })).slice(2, 10) === id, 'it uses the last node');
  leaving.close();
  last.close();
});

test('a server that was restarted is found again', async (t) => {
  const { server, disque } = await open(t);
  await disque.add('q', 'x');
  await server.kill();
  await server.start();
  assert.equal((await disque.add('q', 'x')).length, 40);
});
