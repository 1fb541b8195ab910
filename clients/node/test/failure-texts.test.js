// The text that is stored for a failed attempt.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';

import { GiveUp, Snooze, TryAgain, Worker } from '../src/index.js';
import { eventually, freePort } from './servers.js';
import { single } from './setup.js';
import { serve } from './workers.js';

/** Resolves to the status of a job for each function, once it has failed. */
async function failures(t, functions, options, address) {
  t.mock.method(console, 'error', () => {});
  const worker = new Worker(address ?? (await single(t)).address);
  const task = worker.task('q', (index) => functions[index](), { maxAttempts: 1, backoff: 1, ...options });
  serve(t, worker);
  const handles = await task.enqueueMany(functions.keys());
  for (const handle of handles) await assert.rejects(handle.result(), { name: 'JobFailed' });
  return Promise.all(handles.map((handle) => handle.status()));
}

const throwing = (error) => () => Promise.reject(error);

/** An error with so many frames of a library, and then so many of the application. */
function deepError(name, library, application, cause) {
  const frames = (count, place) => Array.from({ length: count }, (_, n) => `\n    at ${name}${n} (${place}.js:1:1)`);
  const inLibrary = frames(
    library,
    `/srv/shop/node_modules/.pnpm/orm@1.0.0/node_modules/orm/dist/src/${'é'.repeat(20)}`,
  );
  const stack = [`Error: ${name}`, ...inLibrary, ...frames(application, '/srv/shop/orders')].join('');
  return Object.assign(new Error(name, { cause }), { stack });
}

test('a long trace loses the frames of libraries first, and keeps whole lines and every cause', async (t) => {
  const errors = [
    deepError('outer', 50, 2, deepError('inner', 50, 2)),
    deepError('outer', 1, 500, deepError('inner', 1, 500)),
    deepError('outer', 5, 5),
  ];
  const [libraries, application, short] = (await failures(t, errors.map(throwing))).map(({ error }) => error);
  for (const error of [libraries, application]) {
    assert.ok(Buffer.byteLength(error) <= 4096 && Buffer.byteLength(error) > 3900);
    for (const line of error.split('\n').slice(1)) assert.match(line, /^( {4}at .*:1:1\)| {4}\.{3}|Caused by .*)$/);
    assert.match(error, /outer0 \(.srv.shop.orders.*\nCaused by Error: inner\n.*inner1 \(.srv.shop.orders/s);
  }
  assert.match(libraries, /outer0 .*node_modules.*\.\.\.\n +at outer0 .*\n +at outer1 .*inner0 .*node_modules/s);
  assert.equal(short, errors[2].stack);
});

test('the first line names the root cause, unless the message does', async (t) => {
  const refused = new Error('refused');
  const query = `Failed query: select "a", "b" from "c" where "d" 'Mary Ann Smith'`;
  const cases = [
    [
      new Error('no sync', { cause: new Error('in between', { cause: refused }) }),
      'Error: no sync (caused by Error: refused)',
    ],
    [new Error('no sync', { cause: 'busy' }), 'Error: no sync (caused by Error: busy)'],
    [new Error('no sync', { cause: new Error('502', { cause: {} }) }), 'Error: no sync (caused by Error: 502)'],
    [new Error('no sync: refused', { cause: refused }), 'Error: no sync: refused'],
    [new GiveUp('no address', { cause: refused }), 'GiveUp: no address'],
    [new Error(query, { cause: refused }), `Error: ${query} (caused by Error: refused)`],
  ];
  const statuses = await failures(
    t,
    cases.map(([error]) => throwing(error)),
  );
  assert.deepEqual(
    statuses.map(({ error }) => error.split('\n')[0]),
    cases.map(([, line]) => line),
  );
});

test('the first line has the name of an error, and the reason and the cause of a retry', async (t) => {
  class CardDeclined extends Error {}
  class Named extends Error {
    name = 'Chosen';
  }
  class NoAddress extends GiveUp {}
  const cause = new CardDeclined('no');
  const cases = [
    [cause, 'CardDeclined: no'],
    [new NoAddress('no'), 'NoAddress: no'],
    [new Named('no'), 'Chosen: no'],
    [new (class extends RangeError {})('no'), 'RangeError: no'],
    [new DOMException('no', 'TimeoutError'), 'TimeoutError: no'],
    [new TryAgain('busy'), 'busy'],
    [new TryAgain('busy', { cause }), 'busy (caused by CardDeclined: no)'],
    [new GiveUp('', { cause }), 'GiveUp: (caused by CardDeclined: no)'],
    [new Error("no 'to'", { cause: new TypeError("'to'") }), "Error: no 'to' (caused by TypeError: 'to')"],
  ];
  const statuses = await failures(
    t,
    cases.map(([error]) => throwing(error)),
  );
  assert.deepEqual(
    statuses.map(({ error }) => error.split('\n')[0]),
    cases.map(([, line]) => line),
  );
});

test('a snooze keeps only its reason, whatever its cause', async (t) => {
  const worker = new Worker((await single(t)).address);
  const task = worker.task('q', throwing(new Snooze('later', { delay: 600_000, cause: new Error('no') })));
  serve(t, worker);
  const { id } = await task.enqueue(null);
  const reason = async () => (await worker.disque.show(id))['last-error'];
  await eventually(reason, 'the job is snoozed');
  assert.equal(String(await reason()), 'later');
});

test('the server tells failures of fetch apart by their causes', async (t) => {
  const server = createServer((socket) => socket.once('data', () => socket.end())).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const ports = [await freePort(), await freePort(), server.address().port];
  const { address, disque } = await single(t);
  const statuses = await failures(
    t,
    ports.map((port) => () => fetch(`http://127.0.0.1:${port}`)),
    {},
    address,
  );
  const [line] = statuses[0].error.split('\n');
  assert.equal(line, `TypeError: fetch failed (caused by Error: connect ECONNREFUSED 127.0.0.1:${ports[0]})`);
  assert.equal(await disque.command('CANCEL', 'IN', 'q', 'STATE', 'dead', 'ERROR', line), 2);
});

test('retryOn and giveUpOn judge an AggregateError by its members', async (t) => {
  const attempts = async (options, ...groups) => {
    const functions = groups.map((group) => () => Promise.any(group.map((error) => Promise.reject(error))));
    return (await failures(t, functions, { maxAttempts: 2, ...options })).map(({ attempt }) => attempt);
  };
  const [range, type] = [new RangeError(), new TypeError()];
  const groups = [[range], [new AggregateError([range])], [range, type], [type, type], [new GiveUp()]];
  assert.deepEqual(await attempts({ retryOn: RangeError }, ...groups), [2, 2, 2, 1, 1]);
  assert.deepEqual(await attempts({ giveUpOn: TypeError }, ...groups), [2, 2, 2, 1, 1]);
  assert.deepEqual(await attempts({ retryOn: AggregateError }, [type]), [2]);
});
