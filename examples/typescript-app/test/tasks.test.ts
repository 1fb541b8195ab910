// The application's tasks, without a server.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { capture } from 'disque-client/testing';

import { startRun, worker, writeInvoice } from '../src/tasks.js';

const invoices = (process.env.INVOICES = mkdtempSync(join(tmpdir(), 'invoices-')));
after(() => rmSync(invoices, { recursive: true }));

const dueAt = new Date('2027-03-01');

test('a run writes an invoice for each customer, and adds them up', async (t) => {
  const tasks = capture({ worker });
  t.after(() => tasks.restore());
  const run = await startRun([
    { customer: 'alice', dueAt, lines: [1000, 250] },
    { customer: 'bob', dueAt, lines: [500] },
  ]);
  assert.deepEqual(
    tasks.dataOf(writeInvoice).map(({ customer }) => customer),
    ['alice', 'bob'],
  );
  await tasks.run();
  assert.deepEqual(await run.result(), { written: 2, cents: 1750, errors: [] });
  assert.equal(readFileSync(join(invoices, 'alice-2027-03-01.txt'), 'utf8'), '12.50 EUR, due on 2027-03-01\n');
});

test('a negative total is refused', async (t) => {
  const tasks = capture({ worker, eager: true });
  t.after(() => tasks.restore());
  await assert.rejects(writeInvoice.enqueue({ customer: 'carol', dueAt, lines: [-1] }), /credit note/);
});
