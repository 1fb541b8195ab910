// Passwords appear in no output, and a TLS URL never results in a plain connection.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { Disque, Worker } from '../src/index.js';
import { addresses } from '../src/nodes.js';
import { start } from './servers.js';

const SECRET = 'hunter2';
const hidesSecret = (value) => !inspect(value, { depth: null, showHidden: true }).includes(SECRET);

for (const url of ['http://:PW@h', 'disque://user:PW', 'disque://:PW', 'disques://:PW@h/1', 'disque+tls://:PW@h']) {
  test(`'${url}' is refused without quoting the password`, () => {
    assert.throws(
      () => new Disque(url.replace('PW', SECRET)),
      (error) => error instanceof TypeError && hidesSecret(error),
    );
  });
}

const isRefusal = (error) => error instanceof TypeError && error.message.includes('disques://') && hidesSecret(error);

for (const url of [
  'redis://:PW@node?ssl=true',
  'disque://:PW@node:7711/0?tls=true',
  'disque://:PW@node?ssl',
  'disque://:PW@node,other?ssl_cert_reqs=required',
  'disque://:PW@node,disque://other?secure=1',
  'disque://:PW@node?ssl_ca_certs=/etc/openssl@3/cert.pem',
  'disque://node?password=a@PW',
  'node:7711,password=PW,ssl=True',
  'disque://node disques://:PW@other',
  'disque://node,REDISS://:PW@other',
]) {
  test(`'${url}' is refused, and the error names disques://`, () => {
    assert.throws(() => new Disque(url.replace('PW', SECRET)), isRefusal);
    assert.throws(() => new Worker(['first', url.replace('PW', SECRET)]), isRefusal);
  });
}

test('the TLS options of other libraries are refused', () => {
  for (const options of [{ ssl: true }, { useTLS: true }, { ca: 'ca.crt' }, { socket: { tls: true } }]) {
    assert.throws(() => new Disque(`disque://:${SECRET}@node`, options), isRefusal);
    assert.throws(() => new Worker(`disque://:${SECRET}@node`, options), isRefusal);
  }
  for (const options of [{ ca: undefined }, { tls: false }, { tls: true }, null]) {
    assert.doesNotThrow(() => new Worker('node', options));
  }
  assert.throws(() => new Worker('node', { ssl: false }), /unknown option 'ssl'/);
});

test('a malformed URL is not quoted', () => {
  for (const rest of [':PW@node:x', ':PW@node:70000', ':a#PW@node:x', ':a/PW@node:x', ':%PW@node', 'me:1?PW']) {
    assert.throws(() => new Disque(`disque://${rest.replace('PW', SECRET)}`), hidesSecret);
  }
});

test('paths and unescaped passwords are accepted', () => {
  for (const [url, expected] of Object.entries({
    'redis://:pw@my_node.example:1/0': ['my_node.example', 1, 'pw', false],
    'rediss://me:pw@[::1]:2/?': ['::1', 2, 'pw', true],
    'disque://:a?b=c#d/e@f==@node': ['node', 7711, 'a?b=c#d/e@f==', false],
    'disque://disque://a@node': ['node', 7711, '//a', false],
    'disque://:%3Fssl%3D1@node': ['node', 7711, '?ssl=1', false],
  })) {
    const [{ host, port, password, tls }] = addresses(url);
    assert.deepEqual([host, port, password, tls], expected);
  }
});

test('each URL in a list keeps its password, and one turns TLS on for all', () => {
  const parsed = addresses(`disque://a,disques://:${SECRET}@b`).map(({ host, tls, password }) => [host, tls, password]);
  assert.deepEqual(parsed, [
    ['a', true, undefined],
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

test('a missing login says where it belongs', async (t) => {
  const disque = new Disque((await start(t, '--requirepass', 'other')).address);
  t.after(() => disque.close());
  await assert.rejects(disque.command('PING'), { code: 'NOAUTH', message: /Put the login into the URL/ });
});
