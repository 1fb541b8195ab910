// What an operator reads on a laptop and on a phone.
/* global window */

import { fetchJob, startNode, stopAll } from './support/servers.js';
import { PHONE, click, eventually, expect, expectNoOverflow, go, open, shows, test } from './support/test.js';

const LAPTOP = { width: 1366, height: 768 };
test.use({ viewport: LAPTOP });

let url, run;
test.beforeAll(async () => {
  ({ url, run } = await startNode());
  const trace = `ValueError: no tax rate\n${'    at invoice (tasks.js:3:9)\n'.repeat(30)}`;
  for (let order = 0; order < 12; order += 1) {
    const id = await fetched('invoice', JSON.stringify({ order, country: 'at' }), 'RETRY', 30, 'ATTR', 'user', 'ann');
    await run('NACK', id, 'DEAD', 'REASON', trace);
  }
});
test.afterAll(stopAll);
test.afterEach(({ page }) => expectNoOverflow(page));

/** Counts the elements that lie wholly above the fold. */
const visible = (page, selector) =>
  page
    .locator(selector)
    .evaluateAll((all) => all.filter((each) => each.getBoundingClientRect().bottom <= window.innerHeight).length);

/** Adds a job with these options and fetches it. Returns its ID. */
async function fetched(queue, body, ...options) {
  await run('ADDJOB', queue, body, 0, ...options);
  return fetchJob(run, queue);
}

for (const [size, jobs] of [
  [LAPTOP, 8],
  [PHONE, 3],
]) {
  test(`${jobs} jobs are above the fold at ${size.width} pixels`, async ({ page }) => {
    await page.setViewportSize(size);
    await open(page, `${url}#queue=invoice&state=dead`);
    expect(await visible(page, '#jobs .job')).toBeGreaterThanOrEqual(jobs);
  });
  test(`a dead letter shows its body at once, and its own lease, at ${size.width} pixels`, async ({ page }) => {
    await page.setViewportSize(size);
    await open(page, `${url}#queue=invoice&state=dead`);
    await click(page, '#jobs .row');
    await shows(page, '#alike', /failed like this/);
    await shows(page, '#detail pre', /^\{ "order": 0, /);
    expect(await visible(page, '#detail pre')).toBe(1);
    await click(page, '#job-facts summary');
    await shows(page, '#detail .facts > *', /\| Lease \| 30 s for each delivery/);
  });
}

test('a snoozed job is delayed, has not failed, and can be run', async ({ page }) => {
  for (const body of ['a', 'b'])
    await run('NACK', await fetched('sync', body), 'NOCOUNT', 'DELAY', '1h', 'REASON', 'busy');
  await run('ADDJOB', 'sync', 'later', 0, 'DELAY', '2h');
  await open(page, `${url}#queue=sync&state=delayed`);
  await shows(page, '#jobs .when', /^(snoozed, due in [^|]+ \| ){2}in [^|]+$/);
  await shows(page, '#jobs .about > :not(.bad)', 'busy | busy');
  await click(page, '#orders [data-order=queue]');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Run: 3 jobs.');
  await shows(page, '#tabs a:has(b)', /^Waiting 3 /);
  await go(page, '#queue=sync');
  await shows(page, '#jobs .about > :not(.bad)', 'busy | busy');
});

test('completed jobs are listed by what they did, the latest first', async ({ page }) => {
  await run('QCONF', 'SET', 'resize', 'keep', '1h', 'keep-body', 'yes');
  for (const [queue, body] of [
    ['add', 'first'],
    ['resize', 'second'],
  ]) {
    const id = await fetched(queue, body, 'KEEP', '1h');
    await run('ACKJOB', id, 'RESULT', `${body} result`);
    await open(page, `${url}#state=done`);
    await shows(page, '#jobs .mono', new RegExp(`^[^|]*${body}`));
  }
  await shows(page, '#jobs .mono', /^second \| result first result/);
});

test('typing starts one search, and aborts the one that is running', async ({ page }) => {
  await open(page, `${url}#queue=invoice&state=dead`);
  // An automatic refresh during the pause in typing would repeat the earlier search.
  await click(page, '#refresh');
  // No search gets an answer.
  const searches = [];
  await page.route(/api\/jobs.*find=/, (route) => searches.push(route.request()));
  const seen = () => searches.map((request) => [request.url().match(/find=(\w*)/)[1], request.failure() !== null]);
  // The keystrokes come within one task, so no pause can separate them.
  const type = (field, text) => {
    for (const letter of text) {
      field.value += letter;
      field.dispatchEvent(new Event('input'));
    }
  };
  await page.locator('#jobs-find').evaluate(type, 'order');
  await eventually(seen).toEqual([['order', false]]);
  await page.locator('#jobs-find').evaluate(type, 's');
  await eventually(seen).toEqual([
    ['order', true],
    ['orders', false],
  ]);
  await shows(page, '#state', /^Showing data from /);
});

test("deleting a task's schedule says that its worker restores it", async ({ page }) => {
  await run('CRON', 'SET', 'disque-task:report:daily', '@daily', 'QUEUE', 'report', 'BODY', 'x');
  await open(page, `${url}#schedules`);
  await click(page, '#schedules [data-action=delete]');
  await shows(page, '#question p', /stay. A running worker that declares it restores it /);
});

test('the problems of a sick cluster take one banner, and are listed once', async ({ page }) => {
  await page.setViewportSize(PHONE);
  // Two nodes that are short of memory report a third one.
  const member = (id, state) => ({ id: id.repeat(40), address: '10.0.0.' + id + ':7711', state });
  const condition = (code, cause) => ({ code, cause, remedy: 'Look at the load, the disk and the network', since: 0 });
  const conditions = [
    condition('peer-lagging', 'gets no answers in time from node 33333333, and does not wait for it'),
    condition('under-replicated', 'has 1,200 jobs with too few replicas'),
    condition('refusing-replicas', 'takes no replicas, since it uses over 75% of maxmemory'),
  ];
  const overview = await (await page.request.get(`${url}api/overview`)).json();
  overview.nodes.push(member('1', 'good'), member('2', 'good'), member('3', 'failing'));
  const nodes = ['1', '2'].map((id) => ({ id: id.repeat(40), conditions }));
  await page.route('**/api/overview', (route) => route.fulfill({ json: overview }));
  await page.route('**/api/nodes', (route) => route.fulfill({ json: { nodes } }));
  await open(page, url);
  await shows(page, '#notices', 'Node 10.0.0.3:7711 (33333333) is down. +2 more');
  expect((await page.locator('#notices').boundingBox()).height).toBeLessThan(PHONE.height / 10);
  await click(page, '#notices summary');
  await shows(
    page,
    '#notices p',
    /\| Node 10.0.0.1:7711 .* too few replicas.* Likewise: 10.0.0.2:7711 \(22222222\). \| /,
  );
});
