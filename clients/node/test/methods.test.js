// The typed methods, their declarations, and the temporary server.

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { describe, test } from 'node:test';

import { startServer } from 'disque-client/testing';

import * as library from '../src/index.mjs';
import { cluster, eventually } from './servers.js';
import { client, single } from './setup.js';

const texts = async (disque, queue) => (await disque.fetch(queue, { count: 100, timeout: 0 })).map((job) => job.text);

describe('methods', { concurrency: true, timeout: 60_000 }, () => {
  test('addMany adds all jobs or none', async (t) => {
    const { disque } = await single(t);
    const ids = await disque.addMany('q', new Set(['BODIES', { n: 1 }, Uint8Array.of(65)]), {
      attributes: { BODIES: 'v' },
    });
    const jobs = await disque.fetch('q', { count: 3 });
    assert.deepEqual(
      jobs.map(({ id, text }) => [id, text]),
      [
        [ids[0], 'BODIES'],
        [ids[1], '{"n":1}'],
        [ids[2], 'A'],
      ],
    );
    assert.deepEqual(jobs[0].attributes, { BODIES: 'v' });
    await assert.rejects(disque.addMany('q', ['a', 'b'], { maxLength: 1 }), { code: 'MAXLEN' });
    await assert.rejects(disque.addMany('q', 'text'), TypeError);
    assert.deepEqual([await disque.addMany('q', []), await disque.length('q')], [[], 0]);
  });

  test('at names the time of the first delivery', async (t) => {
    const { disque } = await single(t);
    await disque.add('q', 'past', { at: new Date(Date.now() - 1000) });
    await disque.add('q', 'future', { at: new Date(Date.now() + 3_600_000) });
    assert.deepEqual(await texts(disque, 'q'), ['past']);
  });

  test('schedules', async (t) => {
    const { disque } = await single(t);
    const body = Buffer.of(255);
    await disque.setSchedule('report', {
      cron: '0 9 1 1 *',
      tz: 'Asia/Tokyo',
      missed: 'skip',
      queue: 'q',
      body,
      retry: 60_000,
    });
    await disque.setSchedule('sweep', {
      every: 3_600_000,
      queue: 'other',
      body: { all: true },
      attributes: { a: 'b' },
    });
    const { nextRun, ...report } = await disque.schedule('report');
    assert.match(nextRun.toISOString(), /-01-01T00:00:00/);
    const expected = {
      name: 'report',
      paused: false,
      schedule: '0 9 1 1 *',
      tz: 'Asia/Tokyo',
      missed: 'skip',
      queue: 'q',
      body,
    };
    assert.deepEqual(report, { ...expected, lastRun: null, lastJob: null, options: { retry: 60 } });
    assert.equal(await disque.runSchedule('report'), (await disque.fetch('q'))[0].id);
    await disque.pauseSchedule('report');
    assert.deepEqual(
      (await disque.schedules()).map(({ name, paused }) => [name, paused]),
      [
        ['report', true],
        ['sweep', false],
      ],
    );
    await disque.resumeSchedule('report');
    assert.equal((await disque.schedule('report')).paused, false);
    assert.deepEqual([await disque.deleteSchedule('report'), await disque.deleteSchedule('report')], [true, false]);
    assert.equal(await disque.schedule('report'), null);
    await assert.rejects(disque.setSchedule('bad', { queue: 'q', body }), TypeError);
  });

  test('queue policy', async (t) => {
    const { disque } = await single(t);
    await disque.setPolicy('mail.*', {
      maxDeliveries: 3,
      backoff: [1500, 3_600_000],
      retry: 30_000,
      deadExpired: true,
      rate: '5/s',
    });
    const { maxDeliveries, backoff, retry, deadExpired, rate } = await disque.policy('mail.urgent');
    assert.deepEqual([maxDeliveries, backoff, retry, deadExpired, rate], ['3', '1500ms..1h', '30s', 'yes', '5/s']);
    assert.deepEqual(
      [await disque.deletePolicy('mail.*', 'maxDeliveries'), await disque.deletePolicy('mail.*')],
      [1, 4],
    );
    await assert.rejects(disque.setPolicy('q', { misspelt: 1 }), library.Refused);
  });

  test('timed pause', async (t) => {
    const { disque } = await single(t);
    await disque.pauseFor('q', 3_600_000);
    assert.equal((await disque.policy('q')).pause, 'out');
    await disque.pauseFor('q', 3_600_000, { direction: 'in' });
    await assert.rejects(disque.add('q', 'x'), { code: 'PAUSED' });
  });

  test('overflow by deadline behind a body filter', async (t) => {
    const { disque } = await single(t);
    await disque.setPolicy('q', { maxLength: 1, overflow: 'drop-expiring' });
    await disque.bind('t', 'q', { where: 'BODY(n) = 1 OR BODY(n) = 2' });
    for (const [n, ttl] of [
      [1, 900_000],
      [2, 300_000],
      [3, 9_000_000],
    ])
      await disque.add('t', `{"n":${n}}`, { ttl });
    assert.deepEqual(await texts(disque, 'q'), ['{"n":1}']);
  });

  test('topics', async (t) => {
    const { disque } = await single(t);
    await disque.bind('orders', 'all');
    await disque.bind('orders', 'large', { where: 'total > 100' });
    assert.deepEqual(await disque.bindings('orders'), [
      { topic: 'orders', queue: 'all', where: null },
      { topic: 'orders', queue: 'large', where: 'total > 100' },
    ]);
    for (const total of ['5', '500']) await disque.add('orders', total, { attributes: { total } });
    assert.deepEqual([await texts(disque, 'all'), await texts(disque, 'large')], [['5', '500'], ['500']]);
    assert.deepEqual([await disque.unbind('orders', 'all'), await disque.unbind('orders', 'all')], [true, false]);
    assert.equal((await disque.bindings()).length, 1);
  });

  test('dead letters are listed from all nodes, and redriven', async (t) => {
    const clients = (await cluster(t, 2)).map((node) => client(t, node.address));
    const [disque] = clients;
    const fail = async (at, queue, body) => {
      await at.command('QCONF', 'SET', queue, 'dead-queue', 'shared');
      await at.add(queue, body, { replicate: 1, attributes: { a: 'b' } });
      await (await at.fetch(queue))[0].nack({ dead: true, reason: `${body} failed` });
    };
    await fail(clients[0], 'q', 'one');
    await fail(clients[1], 'q', 'two');
    for (let n = 0; n < 3; n++) await fail(clients[1], 'unrelated', 'other');
    await eventually(async () => (await disque.deadLetters('q', { count: 2 })).length === 2, 'both are listed');
    const letters = await disque.deadLetters('q');
    const { id, failedAt, ...letter } = letters.find(({ body }) => String(body) === 'two');
    const expected = {
      queue: 'q',
      body: Buffer.from('two'),
      attributes: { a: 'b' },
      reason: 'rejected',
      deliveries: 1,
    };
    assert.deepEqual(letter, { ...expected, lastError: 'two failed' });
    assert.equal(failedAt.getTime(), Math.max(...letters.map((each) => each.failedAt)));
    assert.throws(() => disque.redrive('q', { contains: id }), /unknown option 'contains'/);
    assert.equal(await disque.redrive('q', { find: id }), 1);
    assert.equal((await disque.fetch('q', { timeout: 20_000 }))[0].text, 'two');
    assert.equal(await disque.redrive('q'), 1);
    assert.equal((await disque.fetch('q', { timeout: 20_000 }))[0].text, 'one');
  });

  test('the history of a dead letter is found at any node', async (t) => {
    const [disque, owner] = (await cluster(t, 2)).map((node) => client(t, node.address));
    const id = await owner.add('q', 'x', { replicate: 1 });
    assert.deepEqual(await disque.history(id), []);
    await (await owner.fetch('q'))[0].nack();
    await (await owner.fetch('q'))[0].nack({ dead: true, reason: 'broken' });
    await eventually(async () => (await disque.deadLetters('q')).length === 1, 'it is listed');
    const [letter] = await disque.deadLetters('q');
    const history = await disque.history(letter.id);
    assert.deepEqual(
      history.map(({ attempt, cause, reason }) => [attempt, cause, reason]),
      [
        [1, 'nack', null],
        [2, 'nack', 'broken'],
      ],
    );
    assert.ok(history[0].failedAt <= history[1].failedAt);
    assert.equal(await disque.history('D-00000000-000000000000000000000000-05a1'), null);
  });

  test('a barrier follows its batch', async (t) => {
    const { disque } = await single(t);
    await disque.setPolicy('q', { groupInFlight: 0 });
    const members = await disque.addMany('q', ['a', 'b'], { group: 'run' });
    await disque.add('q', 'finish', { group: 'run', barrier: true, attributes: { a: 'b' } });
    assert.deepEqual(await texts(disque, 'q'), ['a', 'b']);
    await disque.ack(members[0]);
    assert.deepEqual(await texts(disque, 'q'), []);
    await disque.ack(members[1]);
    assert.deepEqual(await texts(disque, 'q'), ['finish']);
    await assert.rejects(disque.add('q', 'x', { barrier: true }), /GROUP/);
  });

  test('a prepared job follows its transaction', async (t) => {
    const { server, address } = await single(t);
    const disque = client(t, address, { rounds: 1 });
    assert.deepEqual(await disque.prepared('q', 'committed', () => texts(disque, 'q')), []);
    let id;
    const rollBack = (prepared) => ((id = prepared), Promise.reject(new RangeError()));
    await assert.rejects(disque.prepared('q', 'rolled back', rollBack), RangeError);
    assert.deepEqual(await texts(disque, 'q'), ['committed']);
    await assert.rejects(disque.enqueue(id), { code: 'GONE' });
    await assert.rejects(
      disque.prepared('q', 'x', () => {}, { delay: 1000 }),
      TypeError,
    );
    await assert.rejects(
      disque.prepared('q', 'x', () => server.kill().then(() => 7)),
      { name: 'CommitUnconfirmed', result: 7 },
    );
  });

  test('startServer starts a temporary server, or explains why not', async (t) => {
    const server = await startServer({ args: ['--requirepass', 'secret'] });
    const disque = client(t, `disque://:secret@${server.address}`, { rounds: 1 });
    assert.equal(await disque.length('q'), 0);
    await server.stop();
    await server.stop();
    assert.equal(existsSync(server.dir), false);
    await assert.rejects(disque.length('q'), library.Unreachable);
    await assert.rejects(startServer({ args: ['--no-such-setting', '1'] }), /no-such-setting/);
    await assert.rejects(startServer({ program: `${server.dir}/missing` }), /set DISQUE_SERVER/);
  });

  test('every export and method is declared', () => {
    const declarations = readFileSync(new URL('../src/index.d.ts', import.meta.url), 'utf8');
    const classes = [...declarations.matchAll(/^export class (\w+)/gm)].map(([, name]) => name);
    assert.deepEqual(classes.sort(), Object.keys(library));
    for (const method of [library.Disque, library.Worker].flatMap(({ prototype }) =>
      Object.getOwnPropertyNames(prototype),
    )) {
      assert.match(declarations, new RegExp(`^  ${method}[(<]`, 'm'));
    }
  });
});
