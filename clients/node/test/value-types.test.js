// Bytes and a BigInt arrive as they were sent. docs/reference/task-format.md lists their forms.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';

import { z } from 'zod';

import { Worker } from '../src/index.js';
import { single } from './setup.js';
import { serve } from './workers.js';

const GUIDES = process.env.DISQUE_MANUAL ?? new URL('../../../docs/guides', import.meta.url).pathname;
const { vectors } = JSON.parse(readFileSync(`${GUIDES}/../../tests/clients/task-values.json`, 'utf8'));
const bytes = z.instanceof(Uint8Array);
const hex = bytes.transform((each) => each.toHex());
const SCHEMAS = {
  bytes: hex,
  text: z.string(),
  integer: z.bigint().transform(String),
  float: z.number(),
  'map of lists of bytes': z.record(z.string(), z.array(hex)),
};

/** Stores the JSON as a result, and reads it with the schema. */
async function read(disque, json, schema) {
  const handle = await disque.task('results').enqueue(null);
  await disque.command('ACKJOB', handle.id, 'RESULT', json);
  return handle.result({ schema });
}

describe('bytes and integers', { concurrency: 4, timeout: 120_000 }, () => {
  test('the shared vectors', async (t) => {
    const { disque } = await single(t);
    for (const { about, type, json, value, is_bare: isBare } of vectors) {
      const schema = isBare ? SCHEMAS[type] : z.strictObject({ value: SCHEMAS[type] }).transform((data) => data.value);
      if (value === null) await assert.rejects(read(disque, json, schema), /the result does not fit the schema/, about);
      else assert.deepEqual(await read(disque, json, schema), value, about);
    }
  });

  test('without a schema, a BigInt stays one, and a number stays a number', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    const echo = worker.task('echo', (data) => data);
    serve(t, worker);
    let state = 1n;
    const ids = Array.from({ length: 2000 }, () => (state = BigInt.asUintN(63, state * 6364136223846793005n + 1n)));
    assert.ok(ids.some((id) => String(Number(id)) === String(id)));
    const shared = { id: 1153109415400995600n };
    for (const data of [{ ids }, shared.id, [7n, 7, 2 ** 60], { 'a/b': shared, '~': [shared], n: 1153109415400995600 }])
      assert.deepEqual(await (await echo.enqueue(data)).result(), data);
    // A worker of 0.13.0 finds the data in its place.
    const { id } = await disque.task('unserved').enqueue([{ id: 9007199254740993n }, { id: 7n }]);
    const body = '[{"id":9007199254740993},{"id":7,"$disque.types":{"/id":"bigint"}}]';
    assert.equal(String((await disque.show(id)).body), body);
  });

  test('a receiver gets the JSON of bytes unless its schema asks for them', async (t) => {
    const { disque } = await single(t);
    const json = '{"a":"aGk=","b":"aGk=","$disque.types":{"/a":"base64","/b":"base64"}}';
    assert.deepEqual(await read(disque, json), { a: 'aGk=', b: 'aGk=' });
    const expected = { a: 'aGk=', b: Buffer.from('hi') };
    assert.deepEqual(await read(disque, json, z.object({ a: z.string(), b: bytes })), expected);
    const union = z.union([z.object({ c: z.number() }), z.object({ a: hex, b: hex })]);
    assert.deepEqual(await read(disque, json, union), { a: '6869', b: '6869' });
  });

  test('an offer makes nothing else fit, and no message names it', async (t) => {
    const { disque } = await single(t);
    for (const [json, schema, message] of [
      ['{"a":"test"}', z.object({ a: z.object({ b: z.number().optional() }) }), /a: .*received string$/],
      ['{"a":5}', z.object({ a: z.string() }), /a: .*received number$/],
      ['{"a":[1],"b":true}', z.object({ a: bytes, b: z.string() }), /schema: b: .*received boolean$/],
      ['[1,2]', z.array(z.bigint()).max(1), /expected/],
      ['9007199254740993', z.number(), /received bigint$/],
    ])
      await assert.rejects(read(disque, json, schema), { name: 'TypeError', message });
    assert.equal(await read(disque, '10000000000000000000000', z.number()), 1e22);
  });

  test('the producer refuses text or a number where its schema asks for bytes or a BigInt', async (t) => {
    const { disque } = await single(t);
    const task = disque.task('q', { schema: z.object({ file: bytes, id: z.bigint() }) });
    await assert.rejects(task.enqueue({ file: 'test', id: 1n }), /does not fit the task q: file/);
    await assert.rejects(task.enqueue({ file: Buffer.of(1), id: 1 }), /does not fit the task q: id/);
    const { id } = await task.enqueue({ file: Uint8Array.of(1), id: 1n, dropped: 2n });
    const body = '{"file":{"type":"Buffer","data":[1]},"id":1,"$disque.types":{"/id":"bigint"}}';
    assert.equal(String((await disque.show(id)).body), body);
  });

  test('a result has the list only if its job has the marker, and is not stored without its bytes', async (t) => {
    const { address, disque } = await single(t);
    const worker = new Worker(address);
    worker.task('id', () => ({ id: 1153109415400995600n }));
    const lost = worker.task('lost', () => ({ file: new ArrayBuffer(1) }));
    serve(t, worker);
    assert.equal(String(await disque.call('id', '{}')), '{"id":1153109415400995600}');
    await assert.rejects((await lost.enqueue({})).result(), {
      name: 'NoResult',
      message: /file is of the class Array/,
    });
  });

  test('a pointer cannot lead out of the data', async (t) => {
    const { disque } = await single(t);
    const json = '{"a":[1],"$disque.types":{"/a/length":"bigint","/constructor/length":"bigint","":"bigint"}}';
    assert.deepEqual(await read(disque, json), { a: [1] });
  });
});
