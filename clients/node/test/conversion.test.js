// What a schema accepts is sent, unless its meaning would change. tests/clients/values has ordinary values.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { z } from 'zod';

import { Worker } from '../src/index.js';
import { capture } from '../src/testing.js';
import { eventually } from './servers.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const AT = new Date('2027-03-01T08:00:00Z');
let queues = 0;

/** Enqueues the data, and resolves to what the task gets and to the warnings on the way. */
async function deliver(t, schema, data) {
  const worker = new Worker();
  const warn = t.mock.method(process, 'emitWarning', () => {});
  let received;
  const task = worker.task(`q${queues++}`, (value) => void (received = value), { schema });
  const tasks = capture({ worker, eager: true });
  try {
    await task.enqueue(data);
    return { received, warnings: warn.mock.calls.map((call) => call.arguments[0]) };
  } finally {
    tasks.restore();
    warn.mock.restore();
  }
}

function withNullForHoles(value) {
  if (Array.isArray(value)) return value.map((each) => withNullForHoles(each ?? null));
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, withNullForHoles(each)]));
}

/** Returns a seeded function that makes a schema, and a value which the schema accepts. */
function generator(seed) {
  const below = (limit) => (seed = (seed * 48_271) % 2_147_483_647) % limit;
  const pick = (list) => list[below(list.length)];
  const leaves = [
    () => [z.string(), pick(['', 'é', AT.toISOString()])],
    () => [z.number(), pick([0, 1.5, 2 ** 53])],
    () => [pick([z.date(), z.coerce.date(), z.date().nullable()]), AT],
    () => [
      z.any(),
      pick([
        null,
        AT,
        AT.toISOString(),
        { a: [1] },
        [undefined],
        /a/,
        new Error('no'),
        Buffer.of(1),
        Uint8Array.of(1),
        new URL('a:b'),
      ]),
    ],
  ];
  const object = (depth) => {
    const fields = ['a', 'b', 'c'].filter(() => below(3) > 0).map((name) => [name, ...model(depth)]);
    const declared = fields.filter(() => below(8) > 0).map(([name, schema]) => [name, schema]);
    return [
      z.object({ ...Object.fromEntries(declared), unset: z.number().optional() }),
      Object.fromEntries(fields.map(([name, , value]) => [name, value])),
    ];
  };
  const model = (depth) => {
    if (depth === 0) return pick(leaves)();
    const [[schema, value], [other]] = [pick([object, object, model])(depth - 1), model(depth - 1)];
    return pick([
      [schema, value],
      [z.array(schema), [value, value]],
      [z.union([other, schema]), value],
    ]);
  };
  return () => object(below(3));
}

test('generated data arrives as its schema parses it, or its enqueue throws', async (t) => {
  const next = generator(11);
  const counts = { equal: 0, refused: 0 };
  for (let round = 0; round < 600; round++) {
    const [schema, data] = next();
    const checked = round % 4 === 0 ? undefined : schema;
    const { received, warnings, error } = await deliver(t, checked, data).catch((error) => ({ error }));
    if (error) assert.equal(error.name, 'TypeError');
    else {
      const expected = withNullForHoles(checked?.safeParse(data).data ?? data);
      assert.deepEqual({ received, warnings }, { received: expected, warnings: [] }, inspect(data, { depth: null }));
    }
    if (!error && checked) assert.deepEqual(Object.keys(received).sort(), Object.keys(checked.parse(data)).sort());
    if (error && checked) assert.match(error.message, /member of the union|Invalid input|would arrive as/);
    counts[error ? 'refused' : 'equal']++;
  }
  assert.ok(counts.equal > 100 && counts.refused > 100, inspect(counts));
});

test('a value whose content JSON drops, or whose type it changes, is refused', async (t) => {
  class Money {
    #cents = 5;
    get cents() {
      return this.#cents;
    }
  }
  for (const value of [
    new Error('no'),
    /a/,
    Float32Array.of(1),
    new URLSearchParams('a=1'),
    new Money(),
    new Date(NaN),
  ]) {
    await assert.rejects(deliver(t, undefined, { list: [value] }), { name: 'TypeError', message: /^list\.0 is / });
  }
  for (const schema of [undefined, z.object({ at: z.union([z.date(), z.string()]) })]) {
    await assert.rejects(deliver(t, schema, { at: AT }), /: at \(Date\) would arrive as plain JSON\. Convert it/);
  }
  for (const value of [Buffer.of(1), Uint8Array.of(1), new URL('a:b')])
    await assert.rejects(deliver(t, undefined, { list: [value] }), /list\.0 \(\w+\) would arrive as/);
  const instance = Object.assign(new (class Dto {})(), { id: 1 });
  for (const [schema, data, received] of [
    [undefined, { instance, row: { toJSON: () => ({ id: 2 }) } }, { instance: { id: 1 }, row: { id: 2 } }],
    [z.object({ at: z.string(), on: z.date() }), { at: AT, on: AT }, { at: AT.toJSON(), on: AT }],
    [z.object({ at: z.coerce.string() }), { at: AT, dropped: AT }, { at: AT.toJSON() }],
  ])
    assert.deepEqual(await deliver(t, schema, data), { received, warnings: [] });
});

test('a value whose content JSON drops is refused only if the schema rejects it', async (t) => {
  const [record, headers] = [z.record(z.string(), z.unknown()), new Headers({ a: 'b' })];
  for (const value of [headers, new URLSearchParams('a=b'), new Error('no')]) {
    await assert.rejects(deliver(t, record, value), { name: 'TypeError', message: /^the data is of the class/ });
    const schema = z.object({ at: z.date(), any: z.any(), list: z.array(record) });
    await assert.rejects(deliver(t, schema, { at: AT, any: value, list: [{}, value] }), /list\.1 is of the class/);
  }
  const accepted = [
    [z.object({ id: z.number() }), { id: 1, headers }, { id: 1 }],
    [z.object({ code: z.number() }), Object.assign(new Error('no'), { code: 7 }), { code: 7 }],
    [record, new Headers(), {}],
    [record, Object.assign(new Error('no'), { code: 7 }), { code: 7 }],
    [z.json(), { error: Object.assign(new Error('no'), { code: 7 }) }, { error: { code: 7 } }],
    [record, Float32Array.of(7), { 0: 7 }],
    [record, Object.assign(new (class Row {})(), { id: 1 }), { id: 1 }],
  ];
  for (const [schema, data, received] of accepted)
    assert.deepEqual((await deliver(t, schema, data)).received, received);
});

test('an invalid time is refused, also where the schema would accept the null that JSON makes of it', async (t) => {
  const ofLibrary = { toJSON: () => null, valueOf: () => NaN };
  const renamed = z.object({ at: z.coerce.date() }).transform(({ at }) => ({ when: at }));
  for (const at of [new Date('31.12.2026'), new (class Zoned extends Date {})(NaN), ofLibrary]) {
    for (const [schema, data] of [
      [undefined, { at }],
      [undefined, { toJSON: () => ({ at }) }],
      [z.coerce.date(), at],
      [renamed, { at }],
      [z.object({ at: z.date().nullable() }), { at }],
      [z.object({ at: z.any() }), { at }],
      [z.object({ at: z.coerce.number() }), { at }],
      [z.object({ at: z.coerce.date().catch(AT) }), { at }],
      [z.array(z.object({ at: z.coerce.date() })), [{ at: AT }, { toJSON: () => ({ at }) }]],
    ])
      await assert.rejects(deliver(t, schema, data), { name: 'TypeError', message: /(at|data) is an invalid / });
  }
});

test('an invalid time is accepted if the schema drops or replaces it', async (t) => {
  const data = { id: 1, at: new Date(NaN) };
  for (const [schema, received] of [
    [z.object({ id: z.number() }), { id: 1 }],
    [z.object({ at: z.date().catch(AT) }), { at: AT }],
    [z.object({ at: z.date().nullable().catch(null) }), { at: null }],
  ])
    assert.deepEqual((await deliver(t, schema, data)).received, received);
});

test('undefined is refused where the schema would coerce the null that JSON makes of it', async (t) => {
  for (const item of [z.coerce.date(), z.coerce.number(), z.coerce.number().optional()]) {
    await assert.rejects(deliver(t, z.array(item), [1, undefined]), { name: 'TypeError', message: /^1 is undefined/ });
    await assert.rejects(deliver(t, item, undefined), { name: 'TypeError', message: /^the data is undefined/ });
  }
  const orZero = z.any().transform((value) => value ?? 0);
  assert.deepEqual((await deliver(t, z.array(orZero), [undefined])).received, [0]);
  assert.deepEqual((await deliver(t, z.array(z.number().nullable()), [undefined])).received, [null]);
  assert.deepEqual(await deliver(t, z.null(), undefined), { received: null, warnings: [] });
  assert.deepEqual((await deliver(t, z.array(z.coerce.date()), [new Date(0)])).received, [new Date(0)]);
});

test('a result with an invalid time is not stored', async (t) => {
  const { address } = await single(t);
  const worker = new Worker(address);
  const task = worker.task('q', (text) => ({ rows: [{ at: new Date(text), error: new Error('no') }] }));
  serve(t, worker);
  await assert.rejects((await task.enqueue('31.12.2026')).result(), { name: 'NoResult', message: /rows.0.at is an/ });
  assert.deepEqual(await (await task.enqueue(AT.toJSON())).result(), { rows: [{ at: AT.toJSON(), error: {} }] });
});

test('data that would arrive as a narrower member of a union is refused', async (t) => {
  const [charge, refund] = [z.object({ cents: z.number() }), z.object({ cents: z.number(), of: z.string() })];
  const cases = [
    [z.union([charge, refund]), { cents: 5, of: 'order' }, /would drop of\./],
    [
      z.array(z.union([charge, charge.partial(), refund])),
      [{ cents: 1 }, { cents: 5, of: 'order' }],
      /would drop 1\.of\./,
    ],
    [z.union([z.object({ note: z.string().optional() }), refund]), { cents: 5, of: 'order' }, /would drop cents\./],
    [z.union([charge, refund]).transform((each) => [each]), { cents: 5, of: 'order' }, /would drop of\./],
  ];
  for (const [schema, data, message] of cases)
    await assert.rejects(deliver(t, schema, data), { name: 'TypeError', message });
});

test('the server does not get the fields that the schema drops', async (t) => {
  const { disque } = await single(t);
  const { id } = await disque.task('q', { schema: z.object({ id: z.number() }) }).enqueue({ id: 1, password: 'x' });
  assert.equal((await disque.show(id)).body, '{"id":1}');
});

test('a row that fits two members of a union equally well arrives as the first', async (t) => {
  const schema = z.union([z.object({ email: z.string() }), z.object({ phone: z.string() })]);
  assert.deepEqual((await deliver(t, schema, { email: 'a', phone: 'b' })).received, { email: 'a' });
});

test('many wide rows take no more validations than one', async (t) => {
  const count = async (length) => {
    const seen = t.mock.fn((data) => data);
    const rows = Object.fromEntries(Array.from({ length }, (_, id) => [`sku-${id}`, { id, more: 1 }]));
    await deliver(t, z.preprocess(seen, z.record(z.string(), z.object({ id: z.number() }))), rows);
    return seen.mock.callCount();
  };
  assert.equal(await count(50), await count(1));
});

test('a transform may keep fields out of sight', async (t) => {
  const schema = z.any().transform((row) => ({ id: row.id, cents: () => row.cents }));
  assert.equal((await deliver(t, schema, { id: 1, cents: 5 })).received.cents(), 5);
});

test('a missing field counts as null, unless that would be coerced', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  worker.task('q', (data) => data, { schema: z.object({ cents: z.coerce.number() }) });
  worker.task('note', (data) => data, { schema: z.object({ note: z.string().nullable() }).transform(Object.values) });
  serve(t, worker);
  assert.deepEqual(await disque.call('note', {}, { json: true }), [null]);
  await assert.rejects(disque.call('q', {}), { name: 'JobFailed' });
});

test('the reader learns why a result was not stored', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  const task = worker.task('q', ({ length }) => (length ? 'x'.repeat(length) : new Map()));
  serve(t, worker);
  await assert.rejects((await task.enqueue({})).result(), { name: 'NoResult', message: /a Map cannot/ });
  await assert.rejects((await task.enqueue({ length: 65_535 })).result(), { name: 'NoResult', message: /65537 bytes/ });
  assert.equal(await disque.call('q', {}, { json: true }), undefined);
});

test('a job with an unknown field becomes a dead letter after the deploy window', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address, { deployWindow: 1000 });
  worker.task('q', () => 'ran', { schema: z.object({}) });
  serve(t, worker);
  const [newer, data] = [disque.task('q', { schema: z.object({ to: z.string() }) }), { to: 'a' }];
  const handles = [...(await newer.enqueueMany([data])), await newer.enqueue(data, { key: 'k', after: [] })];
  for (const handle of handles) await assert.rejects(handle.result(), { name: 'JobFailed', message: /would drop.*to/ });
});

test('a transform applies once, and may rename or remove fields', async (t) => {
  const inPlace = z.preprocess(
    (data) => Object.assign(data, { cents: data.cents * 100 }),
    z.object({ cents: z.number(), at: z.date() }),
  );
  const reshaping = z.object({ old: z.any(), secret: z.string() }).transform(({ old }) => ({ renamed: old }));
  const cases = [
    [z.object({ cents: z.number().transform((euros) => euros * 100) }), { cents: 5 }, { cents: 500 }],
    [inPlace, { cents: 5, at: AT }, { cents: 500, at: AT }],
    [reshaping, { old: { a: { b: 1 } }, secret: 'x' }, { renamed: { a: { b: 1 } } }],
    [
      z.record(z.string(), z.any()).transform((all) => new Map(Object.entries(all))),
      { a: { b: 1 } },
      new Map([['a', { b: 1 }]]),
    ],
  ];
  for (const [schema, data, received] of cases)
    assert.deepEqual(await deliver(t, schema, data), { received, warnings: [] });
});

test('a field that a worker does not know leaves the job of a task for a newer worker', async (t) => {
  const { address, disque } = await single(t);
  const old = new Worker(address);
  old.task('q', (data) => data, { schema: z.object({ to: z.string() }) });
  serve(t, old);
  const data = { to: 'alice', locale: 'de' };
  assert.deepEqual(await disque.call('q', data, { json: true }), { to: 'alice' });
  const handle = await disque.task('q').enqueue(data, { maxAttempts: 1 });
  await eventually(
    async () => /^NeedsNewerWorker: .*would drop locale/.test((await handle.status()).error),
    'it waits',
  );
  const newer = new Worker(address);
  newer.task('q', (data) => data, { schema: z.object({ to: z.string(), locale: z.string() }) });
  serve(t, newer);
  old.stop();
  assert.deepEqual(await handle.result(), data);
});

test('an integer that a number would round arrives as a BigInt, and is passed on exactly', async (t) => {
  const { address, disque } = await single(t);
  const worker = new Worker(address);
  const body =
    '{"ids":[1234567890123456789,-9007199254740993],"text":"\\"1234567890123456789","numbers":[0.12345678901234566,1700000000000000000,9007199254740991]}';
  const expected = { ...JSON.parse(body), ids: [1234567890123456789n, -9007199254740993n] };
  const echo = worker.task('echo', (data) => data);
  const checked = worker.task('checked', ({ ids }) => ids, { schema: z.object({ ids: z.array(z.bigint()) }) });
  serve(t, worker);
  assert.equal(String(await disque.call('echo', body)), body);
  assert.deepEqual(await disque.call('echo', expected, { json: true }), expected);
  const first = await checked.enqueue(expected);
  assert.deepEqual(await first.result(), expected.ids);
  assert.deepEqual(await (await echo.enqueue(expected, { after: [first] })).result(), expected);
  await assert.rejects(disque.add('echo', { id: 7n }), /id is a BigInt that would arrive as a number/);
});
