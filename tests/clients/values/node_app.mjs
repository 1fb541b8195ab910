// The Node.js program of test_values.py, which describes it. The kinds of value are those of Zod's manual.

import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { json } from 'node:stream/consumers';
import { inspect, isDeepStrictEqual } from 'node:util';

const require = createRequire(resolve(process.env.DISQUE_NODE_PACKAGE, 'package.json'));
const { Worker } = require('./src/index.js');
const { z } = require('zod');

const AT = new Date('2027-03-01T08:00:00Z');
const OFFER = { name: 'a', currency: 'EUR', tags: [] };
const user = z.object({ id: z.number() });
const offer = z.object({ name: z.string(), currency: z.string(), tags: z.array(z.string()) });
const camel = z.object({ firstName: z.string() });
const tree = z.object({ children: z.lazy(() => z.array(tree)) });
const cents = z.number().transform((euros) => 100 * euros);
const payments = ['card', 'cash'].map((kind) => z.object({ kind: z.literal(kind), cents: z.number() }));

class Entity {
  id = 1;
  password = 'x';
  get [Symbol.toStringTag]() {
    return 'Entity';
  }
}

/** Each row has a schema, the value that is sent and, if it is another, the value that must arrive. */
const ROWS = {
  text: [z.string(), 'größe ✓ "quoted"'],
  'text that looks like a marker': [z.string(), ',"$disque.unset":["a"] " \t :'],
  integer: [z.int(), -7],
  float: [z.number(), 0.1],
  boolean: [z.boolean(), true],
  null: [z.null(), null],
  decimal: [z.string(), '9.90'],
  uuid: [z.guid(), '00000000-0000-0000-0000-000000000007'],
  date: [z.iso.date(), '2027-03-01'],
  instant: [z.date(), AT],
  address: [z.ipv4(), '192.0.2.1'],
  url: [z.url(), 'https://example.com/a'],
  enum: [z.enum(['red', 'blue']), 'red'],
  literal: [z.literal('a'), 'a'],
  list: [z.array(z.number()), [1, 2]],
  tuple: [z.tuple([z.number(), z.string()]), [1, 'a']],
  map: [z.record(z.string(), z.number()), { a: 1 }],
  'any json': [z.json(), { a: [1, null, { b: 'c' }] }],
  model: [user, { id: 1 }],
  'camel case': [camel, { firstName: 'a' }],
  'recursive model': [tree, { children: [{ children: [] }] }],
  'unset default': [offer, OFFER],
  'unset default, extra forbidden': [offer.strict(), OFFER],
  'unset default, extra allowed': [offer.loose(), { ...OFFER, more: 1 }],
  'nested unset defaults': [z.record(z.string(), z.array(offer.strict())), { a: [OFFER] }],
  'unset nullable field': [z.object({ name: z.string(), note: z.string().nullable() }), { name: 'a', note: null }],
  'unset optional field': [z.object({ name: z.string(), note: z.string().optional() }), { name: 'a' }],
  'field set to null': [z.object({ name: z.string(), note: z.string().nullish() }), { name: 'a', note: null }],
  'tagged union': [z.discriminatedUnion('kind', payments), { kind: 'cash', cents: 5 }],
  'untagged union': [z.union([user, camel]), { firstName: 'a' }],
  'wider row': [user, { id: 1, password: 'x' }, { id: 1 }],
  'wider rows': [z.array(user), [{ id: 1, password: 'x' }], [{ id: 1 }]],
  'wider row with bytes': [user, { id: 1, at: AT, hash: Uint8Array.of(1) }, { id: 1 }],
  'wider row with a transform': [z.object({ cents }), { cents: 5, id: 1 }, { cents: 500 }],
  'wider row in a union': [z.union(payments), { kind: 'card', cents: 5, id: 1 }, { kind: 'card', cents: 5 }],
  'wider row before a catch-all': [z.union([user, z.looseObject({})]), { id: 1, more: 1 }, { id: 1 }],
  'instance of a class': [user, new Entity(), { id: 1 }],
  'fields of an error': [user, Object.assign(new Error('no'), { id: 1 }), { id: 1 }],
  'picked fields': [offer.pick({ name: true }), OFFER, { name: 'a' }],
  intersection: [user.and(camel), { id: 1, firstName: 'a' }],
  'catch-all': [user.catchall(z.string()), { id: 1, more: 'a' }],
  'default of a schema': [z.object({ count: z.number().default(1) }), {}, { count: 1 }],
  fallback: [z.number().catch(0), 'a', 0],
  coercion: [z.coerce.number(), '5', 5],
  pipe: [z.string().trim().pipe(z.email()), ' a@example.com ', 'a@example.com'],
  refinement: [user.refine(async ({ id }) => id > 0), { id: 1 }],
  'read-only object': [user.readonly(), { id: 1 }],
  'transform to a set': [z.array(z.number()).transform((ids) => new Set(ids)), [1], new Set([1])],
  'transform of the keys': [z.any().transform(Object.keys), { a: 1 }, ['a']],
};

const [role, url, deployWindow] = process.argv.slice(2);
const worker = new Worker(url, { deployWindow: 1000 * deployWindow });
const asJson = (value) => JSON.parse(JSON.stringify(value));
const grade = (value, expected) => (isDeepStrictEqual(value, expected) ? 'exact' : `got ${inspect(value)}`);
const cases = {};

for (const [name, [schema, sent, expected = sent]] of Object.entries(ROWS)) {
  const options = { schema: z.object({ value: schema }) };
  const takes = worker.task(`argument: ${name}`, ({ value }) => grade(value, expected), options);
  cases[takes.queue] = async () => (await takes.enqueue({ value: sent })).result();
  // A result has no schema, so it arrives as its JSON.
  const gives = worker.task(`result: ${name}`, () => (expected instanceof Set ? sent : expected));
  cases[gives.queue] = async () => {
    const result = await (await gives.enqueue({})).result();
    return sent === AT ? grade(new Date(result), AT) : grade(result, asJson(expected instanceof Set ? sent : expected));
  };
}

if (role === 'work') {
  console.log(JSON.stringify(Object.keys(cases)));
  await worker.run();
} else {
  const grades = {};
  for (const name of await json(process.stdin)) grades[name] = await cases[name]?.().catch(String);
  console.log(JSON.stringify(grades));
  worker.disque.close();
}
