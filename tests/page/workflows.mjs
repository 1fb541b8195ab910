// What the dashboard shows of tasks, callbacks and prepared jobs, on three nodes.
/* global getSelection */

import { fetchJob, startCluster, startNode, stopAll } from './support/servers.js';
import { PHONE, click, eventually, expect, expectNoOverflow, go, logIn, open, shows, test } from './support/test.js';

let nodes, url, run, work;
test.beforeAll(async () => {
  nodes = await startCluster();
  // The dashboard's node owns none of the jobs.
  [{ url }, { run }, { run: work }] = nodes;
});
test.afterAll(stopAll);
test.afterEach(({ page }) => expectNoOverflow(page));

const add = (queue, body, ...options) => run('ADDJOB', queue, body, 0, ...options);
const openJob = (page, id) => open(page, `${url}#job=${encodeURIComponent(id)}`);
const fail = async (queue, reason, ...options) =>
  work('NACK', await fetchJob(work, queue), 'REASON', reason, ...options);
const envelope = (members, data) => JSON.stringify({ $after: members, $body: data });
const after = (members) => ['AFTER', members.length, ...members.map(([, id]) => id)];

/** Adds so many jobs, and returns them as a callback lists them. */
async function addMembers(queue, jobs, ...options) {
  const ids = await run('ADDJOBS', queue, 0, ...options, 'BODIES', ...Array(jobs).fill('x'));
  return ids.map((id) => [queue, id]);
}

test('a callback shows its arguments, and a filter finds them', async ({ page }) => {
  const members = await addMembers('load', 1500, 'REPLICATE', 1);
  await add('merge', envelope(members.slice(0, 1), { day: 1 }), ...after(members.slice(0, 1)));
  await add('merge', `${envelope(members.slice(0, 9), { day: 2 })} only-if-succeeded`, ...after(members.slice(0, 9)));
  await add('merge', envelope(members, { day: 3 }), ...after(members), 'ATTR', 'disque-after', 'server');
  await open(page, `${url}#queue=merge&state=delayed`);
  await shows(page, '#jobs .mono', '{"day":1} | {"day":2} | {"day":3}');
  await expect(page.locator('#jobs')).not.toContainText('disque-after');
  await go(page, '#queue=merge&state=delayed&where=BODY(day) > 1');
  await shows(page, '#jobs .mono', '{"day":2} | {"day":3}');
  await click(page, '#jobs .job:last-child .row');
  await shows(page, '#detail pre', '{ "day": 3 }');
  await shows(page, '.step', 'load waiting | load waiting | load 1,498 unfinished | merge waits for others');
});

test('a callback whose body is on disk shows its arguments', async ({ page }) => {
  const node = await startNode('--maxmemory', '4mb', '--appendonly', 'yes');
  const members = (await node.run('ADDJOBS load 0 BODIES a b c d e f g h')).map((id) => ['load', id]);
  const body = envelope(members, { text: 'x'.repeat(60_000) });
  for (let jobs = 0; jobs < 42; jobs += 1) await node.run('ADDJOB merge', body, 0, ...after(members));
  await eventually(
    async () => (await (await fetch(`${node.url}api/nodes`)).json()).nodes[0].spill.bodies,
  ).toBeGreaterThan(0);
  await open(page, `${node.url}#queue=merge&state=delayed`);
  await expect(page.locator('#jobs .mono')).toHaveText(Array(42).fill(/^\{"text":"xxx/));
});

test('bodies and results are shown without their markers', async ({ page }) => {
  await run('QCONF SET marked keep 1h keep-body yes');
  const first = await add('marked', '{"user":{"n":1,"$disque.unset":["n"]},"m" \t :2}  ');
  const second = await add('marked', envelope([], { text: ',"$disque.unset":["n"]' }));
  const bodies = ['{"user":{"n":1},"m":2}', '{"text":",\\"$disque.unset\\":[\\"n\\"]"}'];
  await open(page, `${url}#queue=marked`);
  await shows(page, '#jobs .mono', bodies.join(' | '));
  await run('ACKJOB', second, 'RESULT', '{"sum" \t :3}');
  await run('ACKJOB', first, 'RESULT', '$disque.no-result TypeError: a set is no JSON');
  await go(page, '#queue=marked&state=done');
  await shows(page, `[data-id="${second}"] :is(.mono, .about :first-child)`, `${bodies[1]} | result {"sum":3}`);
  await click(page, `[data-id="${first}"] .row`);
  await shows(page, '#detail pre', '{ "user": { "n": 1 }, "m": 2 } | not stored: TypeError: a set is no JSON');
});

test("the record of a periodic task is hidden, and a user's job in such a queue is not", async ({ page }) => {
  const cluster = await startCluster();
  const { url, run } = cluster[0];
  for (const node of cluster)
    await node.run('ADDJOB report.schedules {} 0 DEDUP owner REPLACE DELAY 604800 TTL 604801');
  await run('ADDJOB train.schedules mine 0 DEDUP owner DELAY 1h');
  await open(page, url);
  await shows(page, '#queues td.name', 'train.schedules');
  await go(page, '#state=delayed');
  await shows(page, '#tabs [aria-current], #orders button, #jobs .mono', 'Delayed 1 | Run all 1 | Delete all 1 | mine');
  for (const node of cluster) {
    expect(await node.run('INFO')).toContain('jobs_ended_cancelled:0');
    expect((await node.run('QSCAN BUSYLOOP'))[1]).not.toContain('report.schedules');
    expect(await (await fetch(`${node.url}metrics`)).text()).not.toContain('report.schedules');
  }
  expect(await run('CANCEL IN * STATE delayed')).toBe(1);
  expect(await run('CANCEL IN report.schedules STATE delayed')).toBe(1);
});

// With more jobs than one page has, the server lists them.
for (const jobs of [2, 60]) {
  test(`Run all takes ${jobs} delayed jobs, and leaves those that wait for something else`, async ({ page }) => {
    const queue = `steps-${jobs}`;
    await add(queue, 'dependent', ...after(await addMembers(queue, jobs, 'DELAY', '1h')));
    await add(queue, 'uncommitted', 'PREPARED', '1h');
    await open(page, `${url}#queue=${queue}&state=delayed`);
    await click(page, '#orders [data-order=queue]');
    await shows(page, '#question p', /delay. Left alone: 1 job waiting for other jobs and 1 prepared job.$/);
    await click(page, '#question .yes');
    await shows(page, '#told', `Run: ${jobs} jobs.`);
    await shows(page, '#jobs .when', 'waits for other jobs | prepared, waits for its commit');
    await click(page, '#select-all');
    await click(page, '#orders [data-order=queue]');
    await shows(page, '#question p', /^Run 1 selected job\?.* skips dependencies: 1 job will no longer wait/);
    await click(page, '#question .yes');
    await shows(page, '#jobs .mono', 'uncommitted');
  });
}

test('Delete all starts no step of a chain, although it takes several requests', async ({ page }) => {
  let ids = (await addMembers('chain', 200, 'DELAY', '1h')).map(([, id]) => id);
  for (const step of [2, 3]) ids = await Promise.all(ids.map((id) => add('chain', step, 'AFTER', 1, id)));
  await open(page, `${url}#queue=chain&state=delayed`);
  await click(page, '#orders [data-order=end]');
  await page.locator('#question input').fill('600');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Delete: 600 jobs.');
  expect(await run('QLEN chain')).toBe(0);
});

for (const jobs of [2, 250]) {
  test(`Redrive all starts none of ${jobs} jobs before its redriven member`, async ({ page }) => {
    const [first, second] = await startCluster();
    const members = await second.run('ADDJOBS read 0 BODIES', ...Array(jobs).fill('x'));
    const ids = await Promise.all(members.map((id) => first.run('ADDJOB combine x 0 AFTER 1', id)));
    await second.run('NACK', ...members, 'DEAD');
    await eventually(() => first.run('QLEN combine')).toBe(jobs);
    await first.run('NACK', ...ids, 'DEAD');
    await open(page, `${first.url}#state=dead`);
    await click(page, '#orders [data-order=queue]');
    await shows(page, '#question p', /original queue.$/);
    await click(page, '#question .yes');
    await shows(page, '#told', `Redrive: ${2 * jobs} jobs.`);
    expect(await first.run('CANCEL IN combine STATE delayed')).toBe(jobs);
  });
}

test('a prepared job is counted once, and left to its producer', async ({ page }) => {
  const id = await add('orders', 'x', 'PREPARED', '1h');
  await open(page, `${url}#queue=orders&state=delayed`);
  await shows(page, '#tabs [aria-current]', 'Delayed 1');
  await click(page, '#jobs .row');
  await shows(page, '#detail dd', /^prepared, waits for its commit \| (\w+ prepared,? ){3}\|/);
  await expect(page.locator('[data-order]:visible')).toHaveCount(0);
  expect(await run('CANCEL IN orders STATE delayed')).toBe(0);
  await run('ENQUEUE', id);
  await shows(page, '#detail dd', /^waiting, /);
});

test('the graph of a callback has its members and theirs, and follows a redrive', async ({ page }) => {
  const members = [];
  for (const queue of ['users', 'prices', 'stock']) members.push(...(await addMembers(queue, 1, 'KEEP', '1h')));
  members.push(['convert', await add('convert', 'x', ...after(await addMembers('rates', 1)))]);
  const id = await add('publish', `${envelope(members, { day: 7 })} only-if-succeeded`, ...after(members));
  await run('ACKJOB', members[0][1]);
  await fail('prices', 'API answered 503', 'DELAY', '1h');
  await fail('stock', "KeyError: 'sku'", 'DEAD');
  await page.setViewportSize(PHONE);
  await openJob(page, id);
  await shows(page, '.column:nth-child(1) .step', 'rates waiting');
  await shows(
    page,
    '.column:nth-child(3) .step',
    "stock failed KeyError: 'sku' | prices retrying API answered 503 | convert waits for others | users succeeded",
  );
  await run('ENQUEUE IN stock STATE dead');
  await work('ACKJOB', await fetchJob(work, 'stock'));
  await shows(
    page,
    '#batch p',
    /^Ended: 2 of 4 members; 2 open, 2 succeeded. At all levels: 2 of 5 jobs; 3 open, 2 succeeded.$/,
  );
  await click(page, '.step.warn');
  await shows(page, '#detail-title', 'Job in prices');
});

test("a dead callback lists its members, but not the errors of another tenant's", async ({ page }) => {
  await run('ACL SETUSER shop on >secret ~shop.* +@all');
  const members = [...(await addMembers('shop.load', 1)), ...(await addMembers('bank', 1))];
  const id = await add('shop.merge', envelope(members, {}));
  for (const queue of ['shop.load', 'bank', 'shop.merge']) await fail(queue, 'OSError', 'DEAD');
  await logIn(page, 'shop:secret');
  await open(page, `${nodes[1].url}#job=${encodeURIComponent(id)}`);
  await shows(page, '.step', 'shop.load failed OSError | bank no longer known | shop.merge failed OSError');
});

test('an open job follows its run to the end, and keeps the selected text', async ({ page, errors }) => {
  errors.expected = /status of 404/;
  const id = await add('video', 'clip', 'RETRY', '1h');
  await openJob(page, id);
  await page.locator('#detail pre').selectText();
  await work('WORKING', await fetchJob(work, 'video'));
  await shows(page, '#detail dd', /^running for \d+ m?s, lease ends in (59 min|1 h)/);
  expect(await page.evaluate(() => String(getSelection()))).toBe('clip');
  await run('ACKJOB', id);
  await shows(page, '#outdated', /^This job has ended/);
  await expect(page.locator('#detail [data-order]')).toHaveCount(0);
});

test('status codes are separate failures, and numbers of orders are not', async ({ page }) => {
  const reasons = [
    ...[17, 404, 503].map((order) => `API answered 503 for order ${order}`),
    'API answered 401 for order 9',
  ];
  await addMembers('api', reasons.length);
  for (const reason of reasons) await fail('api', reason, 'DEAD');
  await open(page, `${url}#queue=api&failures`);
  await shows(
    page,
    '#failures :is(td.name a, button)',
    'API answered 503 for order * | Redrive 3 | API answered 401 for order 9 | Redrive 1',
  );
  await click(page, '#failures button');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Redrive: 3 jobs.');
});

test('Ended says what its search covers, and Policy that tasks have other defaults', async ({ page }) => {
  await open(page, `${url}#state=done&find=alice`);
  await shows(
    page,
    '#jobs p:first-child',
    /^No ended jobs matching “alice”. .* only if its queue has the policy keep-body.$/,
  );
  await go(page, '#queue=mail&policy');
  await expect(page.getByText('Tasks have other defaults: max-deliveries 14')).toBeVisible();
});
