// The Node.js program of test_generated.py, which describes it.

import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { inspect, isDeepStrictEqual } from 'node:util';

const require = createRequire(resolve(process.env.DISQUE_NODE_PACKAGE, 'package.json'));
const { Worker } = require('./src/index.js');
const { z } = require('zod');

const [role, url, file] = process.argv.slice(2);
const worker = new Worker(url);
// Each number keeps its text, until its type is known.
const cases = JSON.parse(readFileSync(file, 'utf8'), (_, value, { source }) =>
  typeof value === 'number' ? source : value,
);

/** Returns the schema, and a function that makes its values. Bytes of either class arrive as a `Buffer`. */
function schemaOf([kind, ...parts]) {
  const [[inner, make] = [], [second, makeSecond] = []] = parts.map(schemaOf);
  const kinds = {
    text: () => [z.string(), String],
    boolean: () => [z.boolean(), Boolean],
    float: () => [z.number(), Number],
    small: () => [z.int(), Number],
    integer: () => [z.bigint(), BigInt],
    unsigned: () => [z.coerce.bigint(), BigInt],
    bytes: () => [z.instanceof(Uint8Array), (value, Bytes) => Bytes.from(value.map(Number))],
    blob: () => [z.instanceof(Buffer), (value) => Buffer.from(value.map(Number))],
    list: () => [z.array(inner), (value, Bytes) => value.map((each) => make(each, Bytes))],
    map: () => [
      z.record(z.string(), inner),
      (value, Bytes) => Object.fromEntries(Object.entries(value).map(([key, each]) => [key, make(each, Bytes)])),
    ],
    optional: () => [inner.nullable(), (value, Bytes) => (value === null ? null : make(value, Bytes))],
    pair: () => [
      z.object({ first: inner, second }),
      (value, Bytes) => ({ first: make(value.first, Bytes), second: makeSecond(value.second, Bytes) }),
    ],
  };
  return kinds[kind]();
}

const output = {};
for (const [number, { type, values }] of cases.entries()) {
  const [schema, make] = schemaOf(type);
  const sent = values.map((each) => make(each, Uint8Array));
  const grade = (value) => {
    const at = values.findIndex((each) => isDeepStrictEqual(make(each, Buffer), value));
    return at < 0 ? `got ${inspect(value, { depth: null })}` : String(at);
  };
  const takes = worker.task(`takes-${number}`, ({ value }) => grade(value), { schema: z.object({ value: schema }) });
  const bare = worker.task(`bare-${number}`, grade, { schema });
  const gives = worker.task(`gives-${number}`, ({ value }) => sent[value]);
  if (role === 'send') {
    output[takes.queue] = (await takes.enqueueMany(sent.map((value) => ({ value })))).map(({ id }) => id);
    output[bare.queue] = (await bare.enqueueMany(sent)).map(({ id }) => id);
  }
  if (role === 'ask') {
    const handles = await gives.enqueueMany(sent.map((_, value) => ({ value })));
    output[gives.queue] = await Promise.all(handles.map((each) => each.result({ schema }).then(grade, String)));
  }
}
console.log(JSON.stringify(output));
if (role === 'work') await worker.run();
else worker.disque.close();
