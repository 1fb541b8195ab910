// The dashboard's addresses, and what it offers to whom.

import { startNode, startShop, stopAll } from './support/servers.js';
import { PHONE, click, deadLetters, expect, go, logIn, open, shows, submit, test } from './support/test.js';

let url;
test.beforeAll(async () => {
  const node = await startNode();
  url = node.url;
  await startShop(node, 'states');
  await deadLetters(node, 1);
  await node.run('ACL SETUSER viewer on >secret %R~* +@all');
  await node.run('ACL SETUSER shop on >secret ~shop.* %R~bank +@all');
  await node.run('QCONF SET shop.* tenant-max-jobs 1000 retry 20m');
  await node.run('QBIND shop.events bank');
  await node.run('PAUSE shop.events out BCAST');
});
test.afterAll(stopAll);

test('a URL with a password works', async ({ browser }) => {
  const guarded = await startNode('--requirepass', 'secret');
  // A browser keeps the password for the later requests of its context.
  const page = await browser.newPage();
  await page.goto(guarded.url.replace('//', '//default:secret@'));
  await shows(page, '#shown', '0 queues');
  await click(page, '#add-job');
  await submit(page, { queue: 'mail' });
  await page.fill('#find', 'mail');
  await shows(page, '#shown', '1 queue with “mail”');
  await page.close();
});

test('a user who may only read is offered no new job or schedule', async ({ page }) => {
  await logIn(page, 'viewer:secret');
  await open(page, `${url}#schedules`);
  await expect(page.locator(':is(#add-job, #add-schedule):visible')).toHaveCount(0);
});

test('a tenant is offered neither its quotas nor a job for a queue that it only reads', async ({ page }) => {
  await logIn(page, 'shop:secret');
  await open(page, `${url}#queue=shop.*&policy`);
  await shows(page, '#policy :is(td.name, button)', 'retry | Edit | Reset | tenant-max-jobs');
  await expect(page.locator('#defaults [data-action^=edit-tenant]')).toHaveCount(0);
  await expect(page.locator('#add-job')).toBeVisible();
  await go(page, '#queue=bank');
  await expect(page.locator('#add-job')).toBeHidden();
});

test("a tenant is not offered to resume a topic that holds another's queue", async ({ page }) => {
  await logIn(page, 'shop:secret');
  await open(page, `${url}#queue=shop.events`);
  await shows(page, '#queue-facts button', 'Pause delivery | Pause both | Pause for…');
});

test('a user who may only read is told of the topics, and why their bindings are hidden', async ({ page }) => {
  await logIn(page, 'viewer:secret');
  await open(page, `${url}#topics`);
  await shows(page, '#topics td', /^shop.events \| [^|]+ \| Bindings are shown only to users who/);
  await go(page, '#queue=shop.events&policy');
  await shows(page, '#bindings td', /^Bindings are shown only to users who/);
});

test('the address of a job list has its order', async ({ page }) => {
  await open(page, `${url}#state=waiting`);
  await page.locator('#jobs-order').selectOption('latest');
  await open(page, page.url());
  await expect(page.locator('#jobs-order')).toHaveValue('latest');
});

test('the address of the queue list has its search and its order', async ({ page }) => {
  await open(page, url);
  await click(page, '[data-sort=dead]');
  await page.fill('#find', 'shop.c');
  await expect(page).toHaveURL(/#sort=dead&find=shop.c$/);
  await open(page, page.url());
  await shows(page, '#queues :is([aria-sort=descending], td.name)', 'Failed | shop.charge');
  await expect(page.locator('#find')).toHaveValue('shop.c');
});

test('on a phone all pause buttons are on the screen', async ({ page }) => {
  await page.setViewportSize(PHONE);
  await open(page, `${url}#queue=shop.archive`);
  await expect(page.locator('[data-action=pause-for]')).toBeInViewport({ ratio: 1 });
});

test('a mistyped queue or prefix is pointed out', async ({ page }) => {
  for (const [queue, notice] of [
    ['shop.archiv', /^No queue has this name/],
    ['shp.*', /^No queue has this prefix/],
    ...['shop.archive', 'shop.*', 'shop.charge.dead'].map((known) => [known, '']),
  ]) {
    await open(page, `${url}#queue=${queue}`);
    await shows(page, '#no-queue', notice);
  }
});

test('an error names the mistake, and not the form of a request', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  await open(page, `${url}#queue=shop.archive`);
  await click(page, '#add-job');
  await submit(page, { options: 'GROUP "open' });
  await shows(page, '#question [role=alert]', 'a quote in the options is not closed, or no space follows it');
  await open(page, `${url}#job=D-1`);
  await shows(page, '#detail [role=alert]', 'this is not the ID of a job');
});
