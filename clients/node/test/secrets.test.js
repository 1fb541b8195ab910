// Passwords appear in no output, and a TLS URL never results in a plain connection.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { Disque, Worker } from '../src/index.js';
import { addresses } from '../src/nodes.js';
import { start } from './servers.js';

const SECRET = 'hunter2';
const hidesSecret = (value) => !inspect(value, { depth: null, showHidden: true }).includes(SECRET);

for (const url of ['http://:PW@h', 'disque://user:PW', 'disque://:PW', ' disques://:PW@h', 'disque+tls://:PW@h']) {
  test(`'${url}' is refused without quoting the password`, () => {
    assert.throws(
      () => new Disque(url.replace('PW', SECRET)),
      (error) => error instanceof TypeError && hidesSecret(error),
    );
  });
}

test('each URL in a list keeps its scheme and password', () => {
  const parsed = addresses(`disque://a,disques://:${SECRET}@b`).map(({ host, tls, password }) => [host, tls, password]);
  assert.deepEqual(parsed, [
    ['a', false, undefined],
    ['b', true, SECRET],
  ]);
});

test('clients, workers and authentication errors hide the password', async (t) => {
  const url = `disque://:${SECRET}@${(await start(t, '--requirepass', 'other')).address}`;
  const disque = new Disque(url);
  t.after(() => disque.close());
  await assert.rejects(disque.command('PING'), hidesSecret);
  assert.ok(hidesSecret([disque, new Worker(url)]));
});
