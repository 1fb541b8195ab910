// Every form saves what it has loaded, spares a colleague's change, and reads typed text in the same way.

import { startCluster, startShop, stopAll } from './support/servers.js';
import { api, click, confirm, eventually, expect, open, shows, submit, test } from './support/test.js';

let node, url, run;
test.beforeAll(async () => {
  [node] = await startCluster();
  ({ url, run } = node);
});
test.afterAll(stopAll);

/** Presses the button of the open form, which must accept it. */
async function save(page, values = {}) {
  await submit(page, values);
  await shows(page, '#question[open] [role=alert]', '');
  await expect(page.locator('#question')).toBeHidden();
}

test("a task's schedule is saved unchanged", async ({ page }) => {
  const shop = await startShop(node.next, 'periodic');
  await run('CRON SET mine @yearly QUEUE q BODY x ATTR a b DEFAULT RETRY 1m DEFAULT KEEP 1h COST 7');
  await run('CRON SET more @yearly QUEUE q BODY x DEFAULT MAXDELIVERIES 3 DEFAULT BACKOFF 1s..1m TASKFORMAT 1');
  await open(page, `${url}#schedules`);
  const buttons = page.locator('#schedules [data-action=edit]');
  await expect(buttons).toHaveCount(3);
  await shop.stop();
  const before = await run('CRON LIST');
  for (const button of await buttons.all()) {
    await button.click();
    await save(page);
  }
  expect(await run('CRON LIST')).toEqual(before);
});

test('each field of a policy is saved unchanged', async ({ page }) => {
  await run('QCONF SET same.* retry 90s backoff 1s..1m rate 5/30s max-bytes 2mb dead-queue graves');
  const values = async () => (await run('QCONF GET same.a')).map(([field, value]) => `${field} ${value}`);
  const before = await values();
  await open(page, `${url}#queue=same.a&policy`);
  const buttons = page.locator('#policy-view [data-action^=edit-]');
  const actions = await buttons.evaluateAll((all) => all.map((button) => button.dataset.action));
  expect(actions.length).toBe(before.length - 1);
  for (const action of actions) {
    await click(page, `[data-action=${action}]`);
    await save(page);
  }
  expect(await values()).toEqual(before);
});

for (const action of ['edit', 'reset']) {
  test(`the ${action} of a policy spares a colleague's change`, async ({ page }) => {
    await run('QCONF SET shared rate 10/s');
    await open(page, `${url}#queue=shared&policy`);
    await click(page, `[data-action=${action}-rate]`);
    await run('QCONF SET shared rate 1/s');
    await click(page, '#question .yes');
    await shows(page, '#question [role=alert]', /^Nothing was saved: rate has been changed to 1\/s meanwhile/);
    expect((await run('QCONF GET shared rate'))[0][1]).toBe('1/s');
  });
}

test('all forms trim their values, and read and check the name of a queue alike', async ({ page }) => {
  for (const [address, button, field, others] of [
    ['#', '#add-job', 'queue', { options: ' TTL 1h ' }],
    ['#schedules', '#add-schedule', 'queue', { name: ' typed ', schedule: ' @yearly ', tz: ' UTC ' }],
    ['#queue=typed&policy', '[data-action=edit-dead-queue]', 'value', {}],
  ]) {
    await open(page, url + address);
    await click(page, button);
    for (const [typed, mistake] of [
      [' ', /is empty.$/],
      ['sync/*', /^sync\/\* is a prefix/],
      ['mail\u200b', /has an invisible character/],
    ]) {
      await submit(page, { ...others, [field]: typed });
      await shows(page, '#question [role=alert]', mistake);
    }
    await save(page, { [field]: ' sync/“a.b” ' });
  }
  expect(await run('QLEN sync/a%2Eb')).toBe(1);
  expect(await run('CRON GET typed')).toContain('sync/a%2Eb');
  expect((await run('QCONF GET typed dead-queue'))[0][1]).toBe('sync/a%2Eb');
});

test('the size of a body counts as it is typed, and not with the escapes of the request', async ({ page }) => {
  await open(page, `${url}#queue=large`);
  await click(page, '#add-job');
  await submit(page, { body: '"'.repeat(128 * 1024 + 1) });
  await shows(page, '#question [role=alert]', /^Body has 131,073 bytes, and a form takes 131,072/);
  await save(page, { body: '"'.repeat(128 * 1024) });
  await eventually(async () => (await api(node, 'jobs?queue=large')).jobs[0]?.size).toBe(128 * 1024);
});

test('long texts leave the buttons of schedules and policies on the screen', async ({ page }) => {
  const [minutes, queue] = [Array.from({ length: 60 }, (_, minute) => minute).join(), 'long'.repeat(50)];
  await run('CRON SET', queue, `${minutes} 0 1 1 *`, 'QUEUE', queue, 'BODY', 'x');
  await run('QCONF SET', queue, 'dead-queue', `${queue}.graves`);
  for (const address of ['#schedules', `#queue=${queue}&policy`]) {
    await open(page, url + address);
    await expect(page.locator('td [data-action^=edit]').first()).toBeInViewport({ ratio: 1 });
  }
  await confirm(page, '[data-action=reset-dead-queue]');
  await shows(page, '#told', /is now default.$/);
});
