// A tenant uses the dashboard, directly and behind nginx.

import { startNode, startProxy, stopAll } from './support/servers.js';
import { click, eventually, expect, logIn, open, shows, test } from './support/test.js';

let direct, proxied, run, connect;
test.beforeAll(async () => {
  const node = await startNode('--maxmemory', '64mb');
  [direct, proxied, run] = [node.url, await startProxy(node, '127.0.0.1'), node.run];
  ({ connect } = node);
  await run('ACL SETUSER shop on >secret ~shop.* +@all');
  await run('QCONF SET shop.* retry 20m');
  await run('QBIND shop.events shop.mail WHERE total>100');
  await run('ADDJOB shop.events published 0 ATTR total 500');
  await run('ADDJOB other hidden 0 DELAY 3600');
  await run('ADDJOB shop.json {"id":9007199254740993,"price":1.10,"tags":[],"s":"a,\\"{"} 0');
  await run('PAUSE shop.json out');
  await run('CLIENT SETNAME mailer-1');
  await run('GETJOB FROM shop.mail');
});
test.afterAll(stopAll);
test.beforeEach(({ page }) => logIn(page, 'shop:secret'));

/** Leaves the tenant with so many delayed jobs. */
async function setDelayed(jobs) {
  await run('CANCEL IN shop.later STATE delayed');
  for (let n = 0; n < jobs; n += 1) await run(`ADDJOB shop.later job-${n} 0 DELAY ${3600 + n}`);
}

test('selected jobs are deleted, and no others', async ({ page }) => {
  await setDelayed(6);
  await open(page, `${proxied}#state=delayed`);
  await shows(page, '#jobs .row > .mono', 'job-0 | job-1 | job-2 | job-3 | job-4 | job-5');
  await expect(page.locator('#orders button'), 'a tenant cannot act on all queues').toHaveCount(0);
  const boxes = page.locator('#jobs input');
  await boxes.nth(1).click();
  await boxes.nth(3).click({ modifiers: ['Shift'] });
  await shows(page, '#orders button', 'Run 3 selected | Delete 3 selected');
  await click(page, '#orders [data-order=end]');
  await click(page, '#question .yes');
  await shows(page, '#jobs .row > .mono', 'job-0 | job-4 | job-5');
  await expect(page.locator('#jobs :checked')).toHaveCount(0);
});

test('one job is run, and then all that are shown', async ({ page }) => {
  await setDelayed(3);
  await open(page, `${direct}#state=delayed`);
  await click(page, '#jobs .row');
  await click(page, '#detail [data-order=queue]');
  await click(page, '#question .yes');
  await expect(page.locator('#jobs .row')).toHaveCount(2);
  await expect(page).toHaveURL(/#state=delayed$/);
  await click(page, '#select-all');
  await click(page, '#orders [data-order=queue]');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Run: 2 jobs.');
  await expect(page.locator('#jobs .row')).toHaveCount(0);
});

test('JSON is indented and keeps its digits', async ({ page }) => {
  await open(page, `${proxied}#queue=shop.json`);
  await shows(page, '#queue-facts .badge', 'paused (delivery)');
  await click(page, '#jobs .row');
  expect(await page.locator('#detail pre').innerText()).toBe(
    '{\n  "id": 9007199254740993,\n  "price": 1.10,\n  "tags": [],\n  "s": "a,\\"{"\n}',
  );
});

test('a queue shows its policy, bindings and workers', async ({ page }) => {
  await open(page, `${proxied}#queue=shop.mail&policy`);
  await shows(page, '#policy td', 'retry | 20m | set for shop.* | Edit');
  await shows(page, '#bindings td', 'shop.events | shop.mail | total>100');
  await click(page, '#tabs a[href$="&workers"]');
  await shows(page, '#workers td:nth-child(-n+3)', 'mailer-1 | busy | shop.mail');
  await click(page, '#workers a[href^="#job="]');
  await shows(page, '#detail pre', 'published');
});

test("a shared worker is shown with the tenant's jobs, and no others", async ({ page }) => {
  const worker = connect();
  await worker('CLIENT SETNAME shared');
  for (const queue of ['bank', 'shop.shared', 'bank', 'shop.shared', 'bank']) {
    await run('ADDJOB', queue, 'x', 0);
    await worker('GETJOB FROM bank shop.shared');
  }
  await open(page, `${direct}#queue=shop.shared&workers`);
  await shows(page, '#workers td:nth-child(-n+4)', /^shared \| busy, 2 jobs \| shop.shared \| shop.shared, for /);
  await run('CANCEL IN shop.shared STATE running');
  await shows(page, '#workers td:nth-child(-n+4)', 'shared | none of your jobs | shop.shared | –');
});

test('topics show their traffic', async ({ page }) => {
  await open(page, `${proxied}#topics`);
  await shows(page, '#topics td:nth-child(-n+4)', 'shop.events | 0 | shop.mail | total>100');
});

test('nodes show their memory', async ({ page }) => {
  await open(page, `${proxied}#nodes`);
  await shows(page, '#nodes [data-label=memory]', /B of 64\.0 MiB$/);
});

test('charts have axes and follow the time range', async ({ page }) => {
  await open(page, proxied);
  await expect(page.locator('#numbers polyline')).toHaveCount(5);
  await expect(page.locator('#numbers .y-axis span')).toHaveCount(9);
  const minutes = async () => {
    const labels = await page.locator('#numbers .x-axis span').allInnerTexts();
    const [first, last] = [labels[0], labels[5]].map((label) => label.match(/\d+/g).reduce((h, m) => h * 60 + +m));
    return (last - first + 1440) % 1440;
  };
  expect(await minutes()).toBe(15);
  const request = page.waitForRequest(/api\/plots\?range=3600000$/);
  await page.locator('#queues-view .range').selectOption({ index: 2 });
  await request;
  await eventually(minutes).toBe(60);
});
