// takeLimit, chargeLimit and limit.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { test } from 'node:test';

import { capture } from '../src/testing.js';
import { freePort } from './servers.js';
import { client, single } from './setup.js';

const [HOUR, DAY] = [3_600_000, 86_400_000];
const POLICY = { costRate: '1000/d' };
const isHours = (ms) => ms > HOUR && ms < DAY;

test('takeLimit returns the wait, or refuses until a refund', async (t) => {
  const { disque } = await single(t);
  await disque.setPolicy('llm', POLICY);
  assert.equal(await disque.takeLimit('llm/acme', { cost: 100 }), 0);
  await disque.chargeLimit('llm', 400);
  await assert.rejects(
    disque.takeLimit('llm', { within: 500 }),
    ({ code, retryAfter }) => code === 'LIMITED' && isHours(retryAfter),
  );
  assert.ok(isHours(await disque.takeLimit('llm', { within: DAY })));
  await disque.chargeLimit('llm', -600);
  assert.equal(await disque.takeLimit('llm'), 0);
});

test('a limit shows its values and its queues', async (t) => {
  const { disque } = await single(t);
  await disque.setPolicy('api', { rate: '5/30s', inFlight: 4, burst: 60_500, weight: 3 });
  await disque.setPolicy('embed', { limit: 'api' });
  await disque.add('embed', 'x', { cost: 7 });
  await disque.fetch('embed');
  const { rateLevel, costLevel, calls, cost, ...rest } = await disque.limit('api');
  assert.ok([rateLevel, costLevel, calls, cost].every(Number.isInteger));
  assert.deepEqual(rest, {
    ...{ name: 'api', rate: '5/30s', costRate: null, inFlight: 4, burst: 60_500, weight: 3, tasks: ['embed'] },
    ...{ running: 1, activeQueues: 1, waitingQueues: 0 },
    queues: [{ name: 'embed', running: 1, calls, cost, waiting: false }],
  });
  assert.equal(await disque.limit('unknown'), null);
});

test('only GET is resent', async (t) => {
  const { address, disque } = await single(t);
  await disque.setPolicy('llm', POLICY);
  let losses = 0;
  const relay = createServer((socket) => {
    const server = connect(Number(address.split(':')[1]), '127.0.0.1');
    let isLost = false;
    socket.on('data', (data) => {
      isLost ||= data.includes('LIMIT') && losses-- > 0;
      server.write(data);
    });
    server.on('data', (data) => (isLost ? socket.destroy() : socket.write(data))).on('error', () => {});
    socket.on('close', () => server.destroy()).on('error', () => {});
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  t.after(() => relay.close());
  const lossy = () => {
    losses = 1;
    return client(t, `127.0.0.1:${relay.address().port}`);
  };
  await assert.rejects(lossy().takeLimit('llm'), { name: 'ReplyLost' });
  await assert.rejects(lossy().chargeLimit('llm', 1), { name: 'ReplyLost' });
  assert.equal((await lossy().limit('llm')).name, 'llm');
  assert.match(String(await disque.command('INFO', 'commandstats')), /cmdstat_limit:calls=4,/);
});

test('a capture checks the arguments, and needs no server', async (t) => {
  const [disque, tasks] = [client(t, `127.0.0.1:${await freePort()}`), capture()];
  t.after(() => tasks.restore());
  assert.equal(await disque.takeLimit('llm', { cost: 5 }), 0);
  await disque.chargeLimit('llm', -5);
  for (const options of [{ cost: 1.5 }, { within: '2s' }, { within: -1 }, { timeout: 1 }])
    await assert.rejects(disque.takeLimit('llm', options), TypeError);
  await assert.rejects(disque.chargeLimit('llm', -1.5), TypeError);
});
