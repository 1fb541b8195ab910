// An operator copes with a task that has a thousand partitions, on three nodes.

import { startCluster, startNode, stopAll } from './support/servers.js';
import { PHONE, click, eventually, expect, expectNoOverflow, go, logIn, open, shows, test } from './support/test.js';

const CUSTOMERS = 1000;
const NAMES = '#queues td.name :is(a, button)';
let nodes, url, run, work;

/** Fetches the next job of a queue, and dead-letters it. */
async function fail(queue, reason) {
  await work('NACK', (await work('GETJOB FROM', queue))[0][1], 'DEAD', 'REASON', reason);
}

test.beforeAll(async () => {
  nodes = await startCluster();
  [{ url }, { run }, { run: work }] = nodes;
  const queues = [...Array.from({ length: CUSTOMERS - 1 }, (_, at) => `sync/c${at}`), 'sync/z%C3%BCrich%2Ech'];
  await Promise.all([...queues, 'mail', 'shop/a', 'shop/b'].map((queue) => run('ADDJOBS', queue, 0, 'BODIES', 1, 2)));
  const reason = (at) => (at < 10 ? 'HTTPError: API answered 401' : `KeyError: order ${1000 + at} not found`);
  await Promise.all(queues.map((queue, at) => fail(queue, reason(at))));
  await fail('mail', reason(99));
});
test.afterAll(stopAll);
test.afterEach(({ page }) => expectNoOverflow(page));

test('the task is one line with its totals, and one customer is found and paused', async ({ page }) => {
  await open(page, url);
  await shows(page, NAMES, 'sync/* | 1,000 queues | shop/a | shop/b | mail');
  await shows(page, '#queues tbody tr:first-child :is([data-label=Waiting], [data-label=Failed])', '1,000 | 1,000');
  await shows(page, '#failing a', 'sync/* 1,000 failed | mail 1 failed');
  await shows(page, '#shown', '1,003 queues');
  await click(page, '#queues td.name button');
  await shows(page, NAMES, /^sync\/\* \| 1,000 queues \| sync\/c0 \| /);
  await page.fill('#find', 'zürich.ch');
  await shows(page, NAMES, 'sync/“zürich.ch”');
  await click(page, '#queues td.name a');
  await page.getByRole('button', { name: 'Pause delivery' }).click();
  await click(page, '#question .yes');
  await shows(page, '#queue-facts .badge', 'paused (delivery)');
  await go(page, '#queue=sync%2F*');
  await shows(page, '#queue-facts p', /^1 paused 1,000 queues · /);
  await shows(page, '#jobs-shown', '50 of 1,000 jobs');
  await shows(page, '#jobs .job:first-child .queue', /^sync\//);
});

test('a user with some customers sees only those', async ({ page }) => {
  const [{ run: runHere }] = nodes;
  await runHere('ACL SETUSER few on >secret ~sync/c1? +@all');
  await logIn(page, 'few:secret');
  await open(page, `${url}#failures`);
  await shows(page, '#failures button', Array(10).fill('Redrive 1').join(' | '));
});

test('a sum has only the queues that the user may read', async () => {
  await nodes[0].run('ACL SETUSER tenant on >secret ~sync/c1* +@all');
  const get = (path) => fetch(`${url}api/${path}`, { headers: { authorization: 'Bearer tenant:secret' } });
  for (const path of ['queue?name=sync/*', 'jobs?queue=sync/*', 'causes?queue=sync/*']) {
    expect((await get(path)).status).toBe(403);
  }
  const { queues, totals } = await (await get('queues?find=sync/&limit=1000')).json();
  expect([queues.filter(({ name }) => !name.startsWith('sync/c1')), totals.dead]).toEqual([[], 111]);
  const { queue } = await (await get('queue?name=sync/c1*')).json();
  expect([queue.sum.queues, queue.waiting, queue.dead]).toEqual([111, 111, 111]);
});

test('a search of the failures finds any error of a group, prefers a cause to a key, and decodes keys', async ({
  page,
}) => {
  await open(page, `${url}#failures`);
  const rows = '#failures :is([data-label=queue], button)';
  await page.fill('#failures-find', '401');
  await shows(page, rows, 'sync/* | Redrive 990 | sync/* | Redrive 10');
  await shows(page, '#failures .example', 'Includes: KeyError: order 1401 not found');
  await page.fill('#failures-find', 'zürich.ch');
  await shows(page, rows, 'sync/“zürich.ch” | Redrive 1');
});

test('a worker that waits for all partitions counts once', async () => {
  const node = await startNode('--http-metrics-prefixes', 'idle/*');
  for (const queue of ['idle/a', 'idle/b']) {
    await node.run('ADDJOB', queue, 'x', 0);
    await node.run('GETJOB FROM', queue);
  }
  const worker = node.connect();
  worker('GETJOB FROM PATTERN idle/*').catch(() => {});
  const workers = async (name) => (await (await fetch(`${node.url}api/queue?name=${name}`)).json()).queue.workers;
  await eventually(() => Promise.all(['idle/a', 'idle/b', 'idle/*'].map(workers))).toEqual([1, 1, 1]);
  expect(await (await fetch(`${node.url}metrics`)).text()).toContain('clients_waiting{queue="idle/*"} 1\n');
});

test('each cause is one row, and is redriven across all customers', async ({ page }) => {
  await page.setViewportSize(PHONE);
  await open(page, `${url}#failures`);
  const rows = '#failures :is(td.name > a, [data-label=queue], button)';
  const others =
    'HTTPError: API answered 401 | sync/* | Redrive 10 | KeyError: order 1099 not found | mail | Redrive 1';
  await shows(page, rows, `KeyError: order * not found | sync/* | Redrive 990 | ${others}`);
  await page.fill('#failures-find', 'c777');
  await shows(page, rows, 'KeyError: order 1777 not found | sync/c777 | Redrive 1');
  await go(page, '#queue=sync%2F*&failures');
  await shows(page, '#failures button', 'Redrive 990 | Redrive 10');
  await click(page, '#failures button');
  await shows(page, '#question p', /^Redrive 990 dead letters of sync\/\* failing with/);
  await click(page, '#question .yes');
  await shows(page, '#told', /990/);
  await go(page, '#failures');
  await shows(page, rows, others);
  await click(page, '#failures td.name a');
  await shows(page, '#orders button', 'Redrive all 10 | Delete all 10');
});
