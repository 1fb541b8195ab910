// Servers before 0.14.0, and clusters with a node of Disque 1.0-rc1. A relay makes today's server look like them.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';

import { Refused, Unsupported, Worker } from '../src/index.js';
import { eventually } from './servers.js';
import { client, single } from './setup.js';

const BESIDE_RC1 = [
  ['GLOBAL', 'GLOBAX'],
  ["wrong number of arguments for 'show' command", 'A node of the cluster is too old for this option or filter'],
];

/** `disque` is connected directly. At `address`, the `replacements` apply in both directions. */
async function relayed(t, replacements) {
  const { address, disque } = await single(t);
  const relay = { disque, replacements };
  const copy = (from, to) => {
    const replace = (text, [old, replacement]) => text.replaceAll(old, () => replacement);
    from.setEncoding('latin1').on('data', (text) => to.write(relay.replacements.reduce(replace, text), 'latin1'));
    from.on('error', () => {}).on('close', () => to.destroy());
  };
  const listener = createServer((socket) => {
    const server = connect(Number(address.split(':')[1]), '127.0.0.1');
    copy(socket, server);
    copy(server, socket);
  });
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  t.after(() => listener.close());
  return Object.assign(relay, { address: `127.0.0.1:${listener.address().port}` });
}

/** Connects twice, in a new process. */
async function warnings(address) {
  const program = `
    import { Disque } from '${new URL('../src/index.js', import.meta.url)}';
    for (const disque of [new Disque('${address}'), new Disque('${address}')]) await disque.length('q').then(() => disque.close());`;
  const { stderr } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program]);
  return stderr.match(/the server at .*/g) ?? [];
}

const warning = (address, version) =>
  `the server at ${address} runs version ${version}, but this package needs 0.14.0 or later; upgrade the server`;
const reporting = (version) => [[/version\r\n\$\d+\r\n.*/g, `version\r\n$${version.length}\r\n${version}`]];

describe('an old server', { concurrency: true, timeout: 60_000 }, () => {
  test('is reported once', async (t) => {
    const relay = await relayed(t, reporting('0.13.0'));
    assert.deepEqual(await warnings(relay.address), [warning(relay.address, '0.13.0')]);
    relay.replacements = [['*2\r\n$5\r\nHELLO\r\n$1\r\n2', '*1\r\n$4\r\nQLEN']];
    assert.deepEqual(await warnings(relay.address), [warning(relay.address, '1.0-rc1')]);
  });

  test('is none from 0.14.0 on', async (t) => {
    const relay = await relayed(t, []);
    for (const version of ['0.14.0', '0.100.0', '1.0.0']) {
      relay.replacements = reporting(version);
      assert.deepEqual(await warnings(relay.address), []);
    }
  });

  test('gets no command again without the option that it has refused', async (t) => {
    const options = ['ATTR', 'DEDUP', 'WITHATTEMPT', 'DEAD', 'NOCOUNT'];
    const misspelled = options.map((name) => [`\n${name}\r`, `\n${name.slice(0, -1)}X\r`]);
    const disque = client(t, (await relayed(t, misspelled)).address);
    const id = await disque.add('other', 'x');
    await assert.rejects(disque.add('q', 'x', { attributes: { a: 'b' } }), Refused);
    await assert.rejects(disque.task('q').enqueue(), Refused);
    await assert.rejects(disque.fetch('other'), Refused);
    await assert.rejects(disque.nack(id, { dead: true }), Refused);
    await assert.rejects(disque.nack(id, { count: false }), Refused);
    assert.equal(await disque.length('q'), 0);
  });
});

describe('beside RC1', { concurrency: true, timeout: 60_000 }, () => {
  async function setUp(t) {
    const relay = await relayed(t, BESIDE_RC1);
    const { disque } = relay;
    const worker = new Worker(relay.address, { grace: 0 }).on('error', () => {});
    const callback = worker.task('callback', () => 'ran');
    const member = await disque.task('member').enqueue();
    await (await disque.fetch('member'))[0].nack({ dead: true });
    worker.run();
    t.after(() => worker.stop());
    return { relay, disque, callback, member, endOf: async ({ id }) => (await disque.wait(id))[0].reason };
  }

  test('a status is unsupported, and a callback runs', async (t) => {
    const { callback, member, endOf } = await setUp(t);
    const handle = await callback.enqueue(null, { after: [member], onlyIfSucceeded: false });
    await assert.rejects(handle.status(), Unsupported);
    assert.equal(await endOf(handle), 'acknowledged');
  });

  test('a callback of an earlier release waits while it cannot follow a failed member', async (t) => {
    const { relay, disque, callback, member, endOf } = await setUp(t);
    const body = `{"$after":[["member","${member.id}"]],"$body":null} only-if-succeeded`;
    const handle = callback.handle(await disque.add('callback', body, { keep: 60_000 }));
    await eventually(async () => (await disque.show(handle.id))['additional-deliveries'] > 0, 'it is put off');
    assert.equal((await disque.show(handle.id)).nacks, 0);
    relay.replacements = [];
    assert.equal(await endOf(handle), 'dead');
  });
});
