// The outbox's API in Node.js: adapters, bad input, captures and tracing. test_workers.py runs it with a database.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { after, beforeEach, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { promiseHooks } from 'node:v8';

const require = createRequire(`${process.env.DISQUE_NODE_PACKAGE}/`);
const { PGlite } = require('@electric-sql/pglite');
const { Outbox, Worker } = require('disque-client');
const { capture, startServer } = require('disque-client/testing');
const { sql } = require('drizzle-orm');
const kysely = require('kysely');
const { Client, Pool, escapeIdentifier } = require('pg');
const { z } = require('zod');

const connection = { connectionString: process.env.DATABASE_URL };
const pool = new Pool(connection);
const drizzle = require('drizzle-orm/node-postgres').drizzle(pool);
const knex = require('knex')({ client: 'pg', connection });
const database = new kysely.Kysely({ dialect: new kysely.PostgresDialect({ pool }) });
const server = await startServer();
const worker = new Worker(server.address);
const ship = worker.task('ship', () => {}, { schema: z.object({ name: z.string() }) });
const outbox = new Outbox(worker, pool);
await pool.query(Outbox.schema);
const SCHEMA = String.raw`Our "jobs'.\$1`;
await pool.query(`CREATE SCHEMA ${escapeIdentifier(SCHEMA)}; ${Outbox.schemaIn(SCHEMA)}`);

beforeEach(() => pool.query('DELETE FROM disque_outbox'));
after(() => Promise.all([pool.end(), knex.destroy(), worker.disque.close(), server.stop()]));

const rows = async () => (await pool.query('SELECT * FROM disque_outbox ORDER BY id')).rows;

async function transaction(run) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await run(client);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

function captured(t, options) {
  const jobs = capture(options);
  t.after(() => jobs.restore());
  return jobs;
}

const libraries = {
  'node-postgres': transaction,
  Drizzle: (run) => drizzle.transaction((tx) => run({ sql: (...query) => tx.execute(sql(...query)) })),
  Knex: (run) => knex.transaction((trx) => run({ sql: (parts, ...values) => trx.raw(parts.join('?'), values) })),
  Kysely: (run) =>
    database.transaction().execute((trx) => run({ sql: (...query) => kysely.sql(...query).execute(trx) })),
};

const dated = z.object({ n: z.number(), at: z.date().optional() });
/** A date takes a second validation, and the asynchronous schema takes longer for the earlier items. */
const mails = {
  'a date': worker.disque.task('mail', { schema: dated }),
  'an asynchronous schema': worker.disque.task('mail', {
    schema: dated.refine(({ n }) => setTimeout(20 - 4 * n, true)),
  }),
};
const items = [{ n: 1, at: new Date() }, { n: 2 }, { n: 3, at: new Date(), dropped: 1 }, { n: 4 }];
const numbers = async () => (await rows()).map(({ job }) => JSON.parse(JSON.parse(job).body).n);

/** Returns a task whose validation waits until `resume` is called. */
function waitingTask() {
  let resume;
  const resumed = new Promise((resolve) => (resume = () => resolve(true)));
  return { task: worker.disque.task('mail', { schema: dated.refine(() => resumed) }), resume };
}

/** Applications write a new adapter in each call. */
const anew = (client) => (client.sql ? { ...client } : client);

/** Makes `length` calls at once, in a transaction that a `lock_timeout` aborts. */
function enqueueWhileLocked(inTransaction, length) {
  const enqueueAll = async (client) => {
    await (client.sql ? client.sql`SET LOCAL lock_timeout = 1` : client.query('SET LOCAL lock_timeout = 1'));
    await Promise.all(Array.from({ length }, () => outbox.enqueue(anew(client), ship, { name: 'a' })));
  };
  return transaction(async (blocker) => {
    await blocker.query('LOCK disque_outbox');
    await assert.rejects(inTransaction(enqueueAll), (error) => (error.cause ?? error).code === '55P03');
  });
}

for (const [library, inTransaction] of Object.entries(libraries)) {
  test(`${library}: a row follows its transaction`, async (t) => {
    const [jobs, data] = [captured(t), { name: "'; ? $1 \\ \0 😀" }];
    const fail = (client) => outbox.enqueue(client, ship, { name: 'no' }).then(() => assert.fail('roll back'));
    await assert.rejects(inTransaction(fail), /roll back/);
    await inTransaction(async (client) => assert.equal(await outbox.enqueue(client, ship, data), undefined));
    await outbox.flush();
    assert.deepEqual([jobs.dataOf(ship), await rows()], [[data], []]);
  });

  for (const [kind, mail] of Object.entries(mails)) {
    test(`${library}: with ${kind}, no statement follows the rollback for an invalid item`, async (t) => {
      const { mock } = t.mock.method(Client.prototype, 'query');
      const calls = [];
      const enqueueAll = (client) => {
        calls.push(...items.toSpliced(1, 0, { n: 'invalid' }).map((item) => outbox.enqueue(anew(client), mail, item)));
        return Promise.all(calls);
      };
      await assert.rejects(inTransaction(enqueueAll), /does not fit/);
      await Promise.allSettled(calls);
      const [last] = mock.calls.at(-1).arguments;
      assert.match(last.text ?? last, /^rollback/i);
      assert.deepEqual(await rows(), []);
    });

    test(`${library}: with ${kind}, an invalid item leaves no row of the items that were still being saved`, async () => {
      const calls = [];
      const saveAll = (client) => {
        const save = async (item) => {
          await (client.sql ? client.sql`SELECT 'save'` : client.query("SELECT 'save'"));
          await outbox.enqueue(client, mail, item);
        };
        calls.push(...items.toSpliced(1, 0, { n: 'invalid' }).map(save));
        return Promise.all(calls);
      };
      await assert.rejects(inTransaction(saveAll), /does not fit/);
      await Promise.allSettled(calls);
      assert.deepEqual(await rows(), []);
    });

    test(`${library}: with ${kind}, concurrent calls keep their order`, async () => {
      const taskOf = ({ n }) => (n === 2 ? worker.disque.task('mail') : mail);
      await inTransaction((client) => Promise.all(items.map((item) => outbox.enqueue(client, taskOf(item), item))));
      assert.deepEqual(await numbers(), [1, 2, 3, 4]);
    });

    test(`${library}: with ${kind}, a rollback for another error leaves no row`, async () => {
      const calls = [];
      const fail = (client) => {
        calls.push(...items.map((item) => outbox.enqueue(client, mail, item)));
        return Promise.all([...calls, Promise.reject(new Error('out of stock'))]);
      };
      await assert.rejects(inTransaction(fail), /out of stock/);
      await Promise.allSettled(calls);
      assert.deepEqual(await rows(), []);
    });
  }

  test(`${library}: calls that fail together wait once for their client`, async (t) => {
    const { mock } = t.mock.method(Client.prototype, 'query');
    await enqueueWhileLocked(inTransaction, 10);
    const waits = mock.calls.filter(({ arguments: [query] }) => (query.text ?? query) === 'SELECT 1');
    assert.ok(waits.length <= 1, `${waits.length} waits`);
  });

  test(`${library}: a named schema wins over the table on the search path`, async () => {
    const named = new Outbox(worker, pool, { schema: SCHEMA });
    await inTransaction(async (client) => {
      for (const schema of [dated, dated.refine(async () => true)])
        await named.enqueue(client, worker.disque.task(library, { schema }), { n: 1 });
    });
    assert.deepEqual(await rows(), []);
    await named.flush();
    assert.equal(await worker.disque.length(library), 2);
  });

  test(`${library}: a capture gets a row once, although a rollback brings it back`, async (t) => {
    const jobs = captured(t);
    await inTransaction((client) => outbox.enqueue(client, ship, { name: 'a' }));
    await assert.rejects(
      inTransaction((client) => outbox.flush(client).then(() => assert.fail('roll back'))),
      /roll back/,
    );
    await outbox.flush();
    assert.deepEqual([jobs.dataOf(ship), await rows()], [[{ name: 'a' }], []]);
  });

  test(`${library}: a capture reads through the test's transaction`, async (t) => {
    const jobs = captured(t, { worker, eager: true });
    await inTransaction(async (client) => {
      await outbox.enqueue(client, ship, { name: 'a' }, { delay: 5000, maxLength: 3 });
      await outbox.flush();
      assert.deepEqual(jobs.enqueued, []);
      await outbox.flush(client);
    });
    await ship.enqueue({ name: 'a' }, { delay: 5000, maxLength: 3 });
    const [moved, direct] = jobs.enqueued;
    assert.deepEqual(moved, { ...direct, id: moved.id });
    assert.equal((await ship.handle(moved.id).status()).state, 'succeeded');
  });
}

// Kysely's own cost is quadratic: each statement that ends wakes all that wait.
for (const library of ['node-postgres', 'Drizzle', 'Knex']) {
  test(`${library}: the cost of calls that fail together is linear`, async () => {
    async function promisesFor(length) {
      let promises = 0;
      const stop = promiseHooks.onInit(() => promises++);
      await enqueueWhileLocked(libraries[library], length).finally(stop);
      return promises;
    }
    const [few, many] = [await promisesFor(100), await promisesFor(400)];
    assert.ok(many < 5 * few, `${few} promises for 100 calls, and ${many} for 400`);
  });
}

test('a validation that outlasts its savepoint or its transaction adds no row to what follows', async () => {
  for (const end of ['ROLLBACK TO inner_part', 'ROLLBACK; BEGIN']) {
    await transaction(async (client) => {
      const { task, resume } = waitingTask();
      await outbox.enqueue(client, mails['an asynchronous schema'], { n: 1 });
      await client.query('SAVEPOINT inner_part');
      const late = outbox.enqueue(client, task, { n: 2 });
      await client.query(end);
      resume();
      await assert.rejects(late, /its transaction ended/);
    });
  }
  assert.deepEqual(await numbers(), [1]);
});

test('a validation that outlasts its savepoint adds no row after the commit', async () => {
  const { task, resume } = waitingTask();
  let late;
  await transaction(async (client) => {
    await client.query('SAVEPOINT inner_part');
    late = outbox.enqueue(client, task, { n: 1 });
    await client.query('ROLLBACK TO inner_part');
  });
  resume();
  await assert.rejects(late, /its transaction ended/);
  assert.deepEqual(await rows(), []);
});

/** Makes a client refuse a query while another is running, as node-postgres announces for version 9. */
function removeQueue(t, client) {
  const query = client.query.bind(client);
  const refuse = () => Promise.reject(new Error('the client is already executing a query'));
  t.mock.method(client, 'query', (...words) => (client.readyForQuery ? query(...words) : refuse()));
}

for (const [kind, mail] of Object.entries(mails)) {
  test(`with ${kind}, concurrent calls need no queue in their client`, async (t) => {
    const enqueueAll = (client, all) => Promise.all(all.map((item) => outbox.enqueue(client, mail, item)));
    const withoutQueue = (all) => transaction((client) => (removeQueue(t, client), enqueueAll(client, all)));
    await assert.rejects(withoutQueue(items.toSpliced(1, 0, { n: 'invalid' })), /does not fit/);
    t.mock.restoreAll();
    await withoutQueue(items);
    assert.deepEqual(await numbers(), [1, 2, 3, 4]);
  });
}

/** Its schemas end before and after the first statement of their call. */
const quickAndSlow = [async () => true, () => setTimeout(5, true)].map((check) =>
  worker.disque.task('mail', { schema: dated.refine(check) }),
);

async function enqueueOneByOneAndAtOnce(client) {
  const tasks = Array(10).fill(quickAndSlow).flat();
  for (const task of tasks) await outbox.enqueue(client, task, { n: 1 });
  await Promise.all(tasks.map((task) => outbox.enqueue(client, task, { n: 1 })));
  return 2 * tasks.length;
}

test('an asynchronous schema works without a transaction in the extended query protocol', async () => {
  const sql = (parts, ...values) =>
    pool.query({ text: parts.reduce((text, part, n) => `${text}$${n}${part}`), values, queryMode: 'extended' });
  assert.equal(await enqueueOneByOneAndAtOnce({ sql }), (await rows()).length);
});

test('Drizzle on PGlite: an asynchronous schema works without a transaction, and follows a savepoint', async (t) => {
  const pglite = new PGlite();
  t.after(() => pglite.close());
  await pglite.exec(Outbox.schema);
  const lite = require('drizzle-orm/pglite').drizzle(pglite);
  const adapterOf = (tx) => ({ sql: (...query) => tx.execute(sql(...query)) });
  const count = await enqueueOneByOneAndAtOnce(adapterOf(lite));
  await lite.transaction(async (tx) => {
    const { task, resume } = waitingTask();
    let late;
    const fail = async (inner) => {
      late = outbox.enqueue(adapterOf(inner), task, { n: 1 });
      assert.fail('roll back');
    };
    await assert.rejects(tx.transaction(fail), /roll back/);
    resume();
    await assert.rejects(late, /its transaction ended/);
  });
  assert.equal((await pglite.query('SELECT id FROM disque_outbox')).rows.length, count);
});

test('a call that is awaited gives a client one statement at a time', (t) =>
  transaction(async (client) => {
    const [query, pending] = [client.query.bind(client), []];
    let running = 0;
    t.mock.method(client, 'query', (...statement) => {
      pending.push(running++);
      return query(...statement).finally(() => running--);
    });
    for (const task of [...quickAndSlow, mails['a date']]) {
      await outbox.enqueue(client, task, { n: 1 });
      await assert.rejects(outbox.enqueue(client, task, { n: 'invalid' }), /does not fit/);
    }
    assert.deepEqual(new Set(pending), new Set([0]));
    t.mock.reset();
  }));

test('an asynchronous schema works without a transaction, and with an adapter that returns no rows', async () => {
  const mail = mails['an asynchronous schema'];
  await outbox.enqueue({ sql: (...query) => drizzle.execute(sql(...query)) }, mail, { n: 1 });
  await drizzle.transaction((tx) =>
    outbox.enqueue({ sql: async (...query) => void (await tx.execute(sql(...query))) }, mail, { n: 2 }),
  );
  assert.deepEqual(await numbers(), [1, 2]);
});

test('an asynchronous schema needs only the grants of a producer, also if they name columns', async () => {
  for (const [n, columns] of ['', '(queue, job, created)'].entries()) {
    await transaction(async (client) => {
      const role = `producer_${process.pid}_${n}`;
      await client.query(`CREATE ROLE ${role}; GRANT INSERT ${columns} ON disque_outbox TO ${role};
        GRANT USAGE ON SEQUENCE disque_outbox_id_seq TO ${role}; SET LOCAL ROLE ${role}`);
      await outbox.enqueue(client, mails['an asynchronous schema'], { n });
    });
  }
  assert.deepEqual(await numbers(), [0, 1]);
});

test('an asynchronous schema may query in the transaction of its call', async () => {
  await transaction((client) => {
    const schema = dated.refine(() => client.query('SELECT 1'));
    return outbox.enqueue(client, worker.disque.task('mail', { schema }), { n: 1 });
  });
  assert.deepEqual(await numbers(), [1]);
});

test('a row names the queue of its partition', async (t) => {
  const sync = worker.task('sync', (_, job) => job.partition, { partitioned: true });
  const jobs = captured(t, { worker, eager: true });
  await transaction((client) => outbox.enqueue(client, sync, null, { partition: 'a.b' }));
  assert.equal((await rows())[0].queue, 'sync/a%2Eb');
  await outbox.flush();
  assert.equal(await sync.handle(jobs.enqueued[0].id).result(), 'a.b');
});

test('a row carries the options of a callback and of debouncing', async (t) => {
  const [member, task] = [await worker.disque.task('member').enqueue(), worker.disque.task('row-options')];
  const enqueue = () =>
    transaction(async (client) => {
      await outbox.enqueue(client, task, 1, { after: [member], key: 'strict' });
      await outbox.enqueue(client, task, 2, { after: [member], key: 'lenient', onlyIfSucceeded: false });
      await outbox.enqueue(client, task, 3, { key: 'debounced', delay: 600_000, replace: true, maxWait: 1.4 });
    });
  await enqueue();
  assert.deepEqual(
    (await rows()).map(({ job }) => JSON.parse(job).options),
    [
      { key: 'strict', if_succeeded: true },
      { key: 'lenient' },
      { key: 'debounced', delay: 600_000, replace: true, max_wait: 1 },
    ],
  );
  await outbox.flush();
  const next = async () => (await worker.disque.fetch(task.queue, { timeout: 20_000 }))[0].json();
  assert.equal(await next(), 3);
  await member.cancel();
  assert.equal((await next()).$body, 2);
  const [{ lastError }] = await worker.disque.deadLetters(task.queue);
  assert.ok(lastError.includes(member.id), lastError);

  const ran = [];
  const local = new Worker(server.address);
  local.task(task.queue, (data) => void ran.push(data));
  const jobs = captured(t, { worker: local });
  await enqueue();
  await outbox.flush();
  await assert.rejects(jobs.run(), ({ message }) => message.includes(member.id));
  await jobs.run();
  assert.deepEqual(ran, [2, 3]);
});

test('a callback of an earlier release with too many members for the server is left to its worker', async () => {
  const members = Array.from({ length: 100_001 }, (_, n) => `D-00000000-${String(n).padStart(24, '0')}-0001`);
  const job = JSON.stringify({ version: 1, token: 'large', body: 'the envelope', options: {}, members });
  await pool.query('INSERT INTO disque_outbox (queue, job, created) VALUES ($1, $2, now())', ['large', job]);
  await outbox.flush();
  const [row] = await worker.disque.command('GETJOB', 'NOHANG', 'WITHTASKFORMAT', 'FROM', 'large');
  assert.deepEqual(row.slice(2).map(String), ['the envelope', 'task-format', '0']);
});

test('a COMMIT that resolves after a failed statement leaves no row', async () => {
  await transaction(async (client) => {
    await outbox.enqueue(client, ship, { name: 'a' });
    await assert.rejects(client.query('SELECT 1 / 0'));
  });
  assert.deepEqual(await rows(), []);
});

test('bad input throws before any SQL, and good input takes one statement', async (t) => {
  const data = { name: 'a' };
  const options = [
    ...[{ prepared: 1000 }, { asynchronous: true }, { group: 'g', barrier: true }, { lease: 0 }, { rerun: true }],
    ...[{ attempts: 1 }, { delay: -1 }, { ttl: Infinity }, { priority: 'high' }, { after: ['id'] }],
    ...[{ window: 1000 }, { replace: true }, { key: Buffer.of(255) }],
  ];
  const calls = [['ship', data], [undefined], [ship, { name: 1 }], [worker.disque.task('a\0'), data]];
  await transaction(async (client) => {
    const { mock } = t.mock.method(client, 'query');
    for (const call of [...calls, ...options.map((each) => [ship, data, each])])
      await assert.rejects(outbox.enqueue(client, ...call), TypeError);
    await assert.rejects(outbox.flush(client), /only within capture/);
    await outbox.enqueue(client, ship, data, { key: 17, group: Buffer.from('é'), barrier: false, prepared: null });
    assert.equal(mock.callCount(), 1);
  });
  const { body, options: stored } = JSON.parse((await rows())[0].job);
  assert.deepEqual([body, stored], ['{"name":"a"}', { key: '17', group: 'é' }]);
});

test('what is neither a client nor an adapter is refused', async () => {
  const refuse = (client) => assert.rejects(outbox.enqueue(client, ship, { name: 'a' }), TypeError);
  for (const client of [pool, null, undefined, {}, knex, drizzle, { sql }]) await refuse(client);
  await knex.transaction(refuse);
  await drizzle.transaction(refuse);
  await drizzle.transaction((tx) => refuse({ sql: (...query) => void tx.execute(sql(...query)) }));
  assert.deepEqual(await rows(), []);
});

test("the sender's messages have no list of parameters, with which pg-native takes only one statement", async (t) => {
  await transaction((client) => outbox.enqueue(client, worker.disque.task('native'), 1));
  const [{ mock }, own] = [t.mock.method(Client.prototype, 'query'), new Pool(connection)];
  await new Outbox(worker, own).flush().finally(() => own.end());
  assert.deepEqual(new Set(mock.calls.map(({ arguments: [, values] }) => values)), new Set([undefined]));
});

test('the sender reads committed rows, however its pool sets the level', async (t) => {
  const byOption = new Pool({ ...connection, options: '-c default_transaction_isolation=serializable' });
  const byHook = new Pool({
    ...connection,
    onConnect: (client) => client.query('SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE'),
  });
  t.after(() => Promise.all([byOption.end(), byHook.end()]));
  for (const own of [byOption, byHook]) {
    await fill('strict', 1);
    await transaction(async (client) => {
      // PostgreSQL keeps the predicate locks of each serializable transaction that overlaps this one.
      await client.query('SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT 1');
      await new Outbox(worker, own).flush();
      const locks = await client.query("SELECT FROM pg_locks WHERE relation = 'disque_outbox'::regclass");
      assert.deepEqual([locks.rows, await rows()], [[], []]);
    });
    assert.deepEqual((await own.query('SHOW transaction_isolation')).rows, [{ transaction_isolation: 'serializable' }]);
  }
});

test('an adapter gets frozen parts as a tag does, which Slonik requires', async () => {
  const frozen = [];
  const sql = async (parts) => void frozen.push(Object.isFrozen(parts), Object.isFrozen(parts.raw));
  await outbox.enqueue({ sql }, ship, { name: 'a' });
  assert.deepEqual(frozen, [true, true]);
});

test('a mock of a client gets one INSERT for good input, and nothing for bad input', async () => {
  for (const mail of Object.values(mails)) {
    const verbs = [];
    const client = { query: async (text) => void verbs.push(text.match(/\w+/)[0]), connect() {}, end() {} };
    await assert.rejects(outbox.enqueue(client, mail, { n: 'invalid' }), /does not fit/);
    await outbox.enqueue(client, mail, { n: 1 });
    assert.deepEqual(verbs, ['INSERT']);
  }
});

test('the marks of reserved rows do not pile up in a long transaction', () =>
  transaction(async (client) => {
    for (const n of [3, 4]) await outbox.enqueue(client, mails['an asynchronous schema'], { n });
    assert.deepEqual((await client.query("SELECT current_setting('disque.outbox') AS marks")).rows, [{ marks: '' }]);
  }));

test('the constructor checks its arguments', () => {
  const options = [{ poll: 0 }, { poll: -1 }, { poll: NaN }, { poll: 'often' }, { interval: 1 }];
  options.push({ schema: '' }, { schema: 1 }, { schema: 'a\0' });
  for (const args of [[pool, worker], [worker], [worker, knex], ...options.map((each) => [worker, pool, each])])
    assert.throws(() => new Outbox(...args), TypeError);
});

test('only an outbox that is created after the start of its worker is refused', async () => {
  const own = new Worker(server.address);
  const create = () => void new Outbox(own, pool);
  own.onStart(create);
  const late = await own.task('create', create, { maxAttempts: 1 }).enqueue();
  const running = own.run();
  await assert.rejects(
    late.result().finally(() => own.stop()),
    /would send nothing/,
  );
  await running;
});

test('a delay counts from the call, not from the start of the transaction', () =>
  transaction(async (client) => {
    await outbox.enqueue(client, ship, { name: 'a' });
    assert.equal((await client.query('SELECT FROM disque_outbox WHERE created > now()')).rowCount, 1);
  }));

/** Returns an outbox for which reading each row seems to take `ms`, and getting a connection `poolWait`. */
function slowOutbox(t, ms, poolWait = 0) {
  const now = performance.now.bind(performance);
  let lag = 0;
  t.mock.method(performance, 'now', () => now() + lag);
  const slow = new Pool(connection);
  t.after(() => slow.end());
  slow.on('acquire', () => (lag += poolWait));
  slow.on('connect', (client) => client.connection.on('dataRow', ({ fields }) => (lag += fields.length > 1 ? ms : 0)));
  return new Outbox(worker, slow);
}

async function fill(queue, count) {
  await transaction(async (client) => {
    for (let n = 0; n < count; n++) await outbox.enqueue(client, worker.disque.task(queue), n, { group: 'g' });
  });
}

test('a sender reads fewer rows if a batch takes all its time', async (t) => {
  await fill('large', 10);
  await slowOutbox(t, 1000).flush();
  assert.deepEqual(await rows(), []);
});

test('a sender starts no send when its time is up', async (t) => {
  await fill('late', 1);
  await assert.rejects(slowOutbox(t, 5000).flush(), /took more than/);
  assert.equal((await rows()).length, 1);
});

test('a job keeps its cost', async () => {
  const embed = worker.disque.task('embed', { cost: (text) => text.length });
  await transaction((client) => outbox.enqueue(client, embed, 'abc'));
  const negative = transaction((client) => outbox.enqueue(client, embed, 'abc', { cost: -1 }));
  await assert.rejects(negative, /'cost' must be a whole number/);
  await outbox.flush();
  const [{ id }] = await worker.disque.fetch('embed');
  assert.equal((await worker.disque.show(id)).cost, 3);
});

test('waiting for a busy pool leaves time to send', async (t) => {
  await fill('busy', 1);
  await slowOutbox(t, 0, 5000).flush();
  assert.equal(await worker.disque.length('busy'), 1);
});

test('a sender survives the loss of the connection that it is using', async () => {
  await fill('interrupted', 1);
  pool.once('acquire', (client) => client.connection.once('dataRow', () => client.connection.stream.destroy()));
  await assert.rejects(outbox.flush());
  await outbox.flush();
  assert.equal(await worker.disque.length('interrupted'), 1);
});

test('failing queues do not take turns in blocking another', async (t) => {
  worker.on('error', () => {});
  for (const queue of ['paused-1', 'paused-2']) {
    await worker.disque.command('PAUSE', queue, 'in');
    await fill(queue, 200);
  }
  await fill('open', 1);
  await slowOutbox(t, 11).flush();
  assert.equal((await rows()).length, 400);
});

test('the job continues the trace of its producer', async (t) => {
  const tracing = require('disque-client/opentelemetry');
  const provider = new (require('@opentelemetry/sdk-trace-node').NodeTracerProvider)();
  provider.register();
  tracing.enable();
  t.after(() => tracing.disable());
  const { traceId } = await provider.getTracer('shop').startActiveSpan('request', async (span) => {
    await transaction((client) => outbox.enqueue(client, ship, { name: 'a' }));
    return span.spanContext();
  });
  await outbox.flush();
  const [job] = await worker.disque.fetch('ship');
  assert.equal(job.attributes.traceparent.split('-')[1], traceId);
});
