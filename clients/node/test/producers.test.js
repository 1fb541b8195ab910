// A task's calls have one deadline, and its enqueue is resent safely. Scripted nodes stand for faults that a real one has only by chance.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { describe, test } from 'node:test';

import { ReplyLost, Unreachable } from '../src/index.js';
import { cluster, eventually } from './servers.js';
import { client, latch, single } from './setup.js';

const ID = 'D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-a8c1';

function encode(value) {
  if (value instanceof Error) return `-${value.message}\r\n`;
  return Array.isArray(value)
    ? `*${value.length}\r\n${value.map(encode).join('')}`
    : `$${String(value).length}\r\n${value}\r\n`;
}

/** Nodes that list each other. `add(words, socket)` answers ADDJOB, or returns nothing to stay silent. `priorities` is the node's view. */
async function scripted(t, ...scripts) {
  const nodes = scripts.map((script, index) => ({
    id: `node-${index}`,
    commands: [],
    priorities: scripts.map(() => 1),
    ...script,
  }));
  for (const node of nodes) {
    const answer = (words, socket) => {
      if (words[0] === 'HELLO')
        return [1, node.id, ...nodes.map(({ id, port }, at) => [id, '127.0.0.1', port, node.priorities[at]])];
      node.commands.push(words.join(' '));
      return words[0] === 'ADDJOB' ? node.add(words, socket) : [];
    };
    const server = createServer((socket) => {
      socket.on('error', (error) => node.onError?.(error.code));
      socket.on('data', (bytes) => {
        for (const request of node.isFrozen
          ? []
          : String(bytes)
              .split(/^\*\d+\r\n/m)
              .slice(1)) {
          const reply = answer(
            request.split('\r\n').filter((_, line) => line % 2),
            socket,
          );
          if (reply) socket.write(encode(reply));
        }
      });
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close());
    node.port = server.address().port;
  }
  return { nodes, disque: client(t, `127.0.0.1:${nodes[0].port}`) };
}

const accept = (words) => (words.includes('WITHSTATE') ? [ID, 'known'] : ID);
const drop = (_, socket) => void socket.destroy();
const keyOf = (command) => /DEDUP (disque-resend:[\w-]{16}) WINDOW 60 /.exec(command)?.[1];

describe('producers', { concurrency: 4, timeout: 120_000 }, () => {
  test("a task's job has no defaults, and one with rerun is a single command that is resent", async (t) => {
    const add = (words, socket) => (nodes[0].commands.length === 1 ? drop : accept)(words, socket);
    const { nodes, disque } = await scripted(t, { add });
    assert.equal((await disque.task('q').enqueue(1, { key: 'k', rerun: true })).id, ID);
    const sent = nodes[0].commands.map((line) => line.replace(/^ADDJOB q 1 \d+ /, ''));
    assert.deepEqual(sent, Array(2).fill('DEDUP k TASKFORMAT 1 RERUN'));
  });

  test('an enqueue that a node leaves unanswered is resent to another, and the connection is reset', async (t) => {
    const reset = latch();
    const freeze = () => void (nodes[0].isFrozen = true);
    const { nodes, disque } = await scripted(t, { add: freeze, onError: reset.resolve }, { add: accept });
    assert.equal((await disque.task('q').enqueue(1, { enqueueTimeout: 60_000 })).id, ID);
    const [first, second] = nodes.map(({ commands }) => commands[0]);
    assert.ok(keyOf(first) && keyOf(first) === keyOf(second));
    assert.deepEqual(
      [first.includes('WITHSTATE'), second.includes('WITHSTATE'), await reset],
      [false, true, 'ECONNRESET'],
    );
  });

  test('a node that only waits for replicas is not left', async (t) => {
    const { nodes, disque } = await scripted(t, { add: () => {} }, { add: accept });
    await assert.rejects(disque.task('q').enqueue(1, { enqueueTimeout: 2500 }), ReplyLost);
    assert.deepEqual(nodes[1].commands, []);
  });

  test('a job is not resent if its key could not find it', async (t) => {
    const { nodes, disque } = await scripted(t, { add: drop });
    for (const options of [{ lease: 0 }, { prepared: 1000 }, { keep: 5000 }])
      await assert.rejects(disque.task('q').enqueue(1, options), ReplyLost);
    assert.deepEqual(nodes[0].commands.map(keyOf), [undefined, undefined, undefined]);
  });

  test('errors about a key name their remedy', async (t) => {
    const lost = (await scripted(t, { add: drop })).disque.task('q').enqueue(1, { key: 'k' });
    await assert.rejects(lost, { name: 'ReplyLost', message: /With a key and a window, it is safe/ });
    const disque = client(t, (await single(t)).address);
    await disque.add('q', 'x', { key: 'k' });
    await disque.fetch('q');
    const refused = disque.task('q').enqueue(1, { key: 'k', replace: true, window: 60_000 });
    await assert.rejects(refused, { name: 'Refused', message: /Send it again after that job/ });
  });

  test('a refusal after a lost reply does not claim that nothing was added', async (t) => {
    const { disque } = await scripted(t, {
      add: (words, socket) => (words.includes('WITHSTATE') ? new Error('OOM full') : drop(words, socket)),
    });
    await assert.rejects(
      disque.task('q').enqueue(1),
      (error) => error instanceof ReplyLost && error.cause.code === 'OOM',
    );
  });

  test('after NOREPL, a job is cancelled and sent to a node that reaches more members', async (t) => {
    const cutOff = { priorities: [1, 10, 10], add: () => new Error('NOREPL Timeout reached before replicating') };
    const { nodes, disque } = await scripted(
      t,
      cutOff,
      { priorities: [10, 1, 10], add: accept },
      { priorities: [10, 1, 1], add: accept },
    );
    await disque.task('q').enqueue(1);
    const [[refused, cancel], unused, [added]] = nodes.map(({ commands }) => commands);
    assert.deepEqual([cancel, unused], [`CANCEL KEY q ${keyOf(refused)}`, []]);
    assert.ok(keyOf(added) && keyOf(added) !== keyOf(refused));
  });

  test('a client stays with the last survivor, and one that fetches leaves a node that is cut off', async (t) => {
    const refuse = () => new Error('NOREPL Not enough reachable nodes');
    const { nodes, disque } = await scripted(
      t,
      { priorities: [1, 10], add: refuse },
      { priorities: [10, 1], add: accept },
    );
    await assert.rejects(disque.add('q', 'x'), { code: 'NOREPL' });
    nodes[1].priorities = [1, 1];
    await eventually(
      async () => (await disque.fetch('q', { timeout: 0 }), nodes[1].commands.length > 0),
      'it fetches at the other node',
    );
  });

  test('calls fail at their deadline while the cluster is frozen, then at once, and work again afterwards', async (t) => {
    const nodes = await cluster(t, 2);
    const task = client(t, nodes[0].address, { replyTimeout: 600_000, connectTimeout: 600_000 }).task('q', {
      enqueueTimeout: 1000,
      replicate: 1,
    });
    const handle = await task.enqueue(1, { enqueueTimeout: 60_000 });
    for (const node of nodes) node.process.kill('SIGSTOP');
    // A late timer postpones the deadline. The client may then leave the first node before it, and reports that loss.
    await assert.rejects(task.enqueue(2), {
      name: 'ReplyLost',
      message: /no reply (within the call's 1250|in 1500) ms/,
    });
    for (const call of [
      () => task.enqueue(3),
      () => task.enqueueMany([4]),
      () => handle.status(),
      () => handle.cancel(),
      () => handle.result(),
    ]) {
      await assert.rejects(call(), (error) => error instanceof Unreachable && /fail at once/.test(error.message));
    }
    nodes[1].process.kill('SIGCONT');
    await eventually(() => task.enqueue(5).catch(() => false), 'the node that has thawed is used');
  });

  test('the first call after a restart succeeds', async (t) => {
    const { server, address } = await single(t);
    const task = client(t, address, { rounds: 1 }).task('q');
    await server.kill();
    for (let call = 0; call < 2; call++) await assert.rejects(task.enqueue(), Unreachable);
    await server.start();
    // It listens before it answers.
    await client(t, address).command('PING');
    await task.enqueue();
  });

  test('a signal ends a call', async (t) => {
    const controller = new AbortController();
    const { nodes, disque } = await scripted(t, { add: () => controller.abort() });
    const [task, options] = [disque.task('q', { enqueueTimeout: 0 }), { signal: controller.signal }];
    const handle = task.handle(ID);
    for (const call of [
      () => task.enqueue(1, options),
      () => task.enqueueMany([1], options),
      () => handle.status(options),
      () => handle.cancel(options),
    ]) {
      await assert.rejects(call(), { name: 'AbortError' });
    }
    assert.equal(nodes[0].commands.length, 1);
  });
});

test('neither a burst nor a blocked event loop makes calls miss their deadline', async (t) => {
  const { disque } = await single(t);
  const task = disque.task('q', { enqueueTimeout: 1 });
  await task.enqueue(0, { enqueueTimeout: 60_000 });
  const calls = Array.from({ length: 2000 }, (_, n) => task.enqueue(n));
  await new Promise(setImmediate);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500);
  assert.equal(new Set((await Promise.all(calls)).map(({ id }) => id)).size, 2000);
});

// It moves the clock, so it cannot run beside other tests.
test('a silent node is left for one that has failed earlier and is back', async (t) => {
  const freeze = (at) => () => void (nodes[at].isFrozen = true);
  const { nodes } = await scripted(t, { add: freeze(0) }, { add: accept });
  const disque = client(t, `127.0.0.1:${nodes[0].port}`, { replyTimeout: 600_000, refresh: 600_000 });
  const task = disque.task('q', { enqueueTimeout: 20_000 });
  await task.enqueue(1);
  Object.assign(nodes[0], { isFrozen: false, add: accept });
  nodes[1].add = freeze(1);
  const now = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => now() + 6000);
  await task.enqueue(2);
  const bodies = nodes.map(({ commands }) => commands.map((command) => command.split(' ')[2]).join());
  assert.deepEqual(bodies, ['1,2', '1,2']);
});
