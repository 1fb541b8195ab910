// An operator follows and cancels one of two imports that share their queues.

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import { click, confirm, eventually, expect, go, open, shows, test } from './support/test.js';

let url, run, work;
test.beforeAll(async () => {
  [{ url }, { run }, { run: work }] = await startCluster();
});
test.afterAll(stopAll);

/** Adds so many members to `queue`, and their callback to `queue.report`. */
async function startImport(queue, jobs, ...options) {
  const members = await run('ADDJOBS', queue, 0, 'KEEP', '1h', 'BODIES', ...Array(jobs).fill('x'));
  const id = await run('ADDJOB', `${queue}.report`, 'x', 0, 'KEEP', '1h', 'AFTER', jobs, ...members, ...options);
  return { id, members, address: `#job=${encodeURIComponent(id)}` };
}

test("the Delayed list shows a batch's progress, and its counts lead to its own members", async ({ page }) => {
  const { members, address } = await startImport('load', 112);
  await startImport('load', 30);
  await work('ACKJOB', members[0]);
  await run('NACK', members[1], 'DEAD');
  await open(page, `${url}#queue=load.report&state=delayed`);
  await shows(page, '#jobs .progress', '2 of 112 jobs ended, 1 failed | 0 of 30 jobs ended');
  await go(page, address);
  await shows(page, '#batch p', 'Ended: 2 of 112 members; 110 open, 1 succeeded, 1 failed.');
  await page.locator('.fold', { hasText: 'unfinished' }).click();
  await expect(page.locator('#members li a')).toHaveText(members.slice(2, 102));
  await click(page, '#members > a');
  await expect(page.locator('#members li a')).toHaveText(members.slice(102));
});

test('a batch is cancelled with its members, and another import runs on', async ({ page }) => {
  const [{ address }] = [await startImport('wrong', 20), await startImport('wrong', 7)];
  await open(page, url + address);
  await click(page, '#detail [data-order=end]');
  await shows(page, '#question p', /The jobs for which 1 callback waits run on. To end them too, use Cancel batch/);
  await page.keyboard.press('Escape');
  await confirm(page, '#detail [data-action=cancel-batch]');
  await shows(page, '#told', 'Cancel batch: 21 jobs.');
  await go(page, '#queue=wrong');
  await shows(page, '#jobs-shown', '7 jobs');
});

test('a finished batch keeps its counts', async ({ page }) => {
  const { id, members, address } = await startImport('good', 3);
  await work('ACKJOB', members[0], members[1]);
  await run('CANCEL', members[2]);
  expect(await fetchJob(work, 'good.report')).toBe(id);
  await work('ACKJOB', id);
  await open(page, url + address);
  await shows(page, '#job-facts dd:first-of-type', /^succeeded /);
  await shows(page, '#batch p', 'Ended: 3 of 3 members; 2 succeeded, 1 cancelled.');
  await expect(page.locator('[data-action=cancel-batch]')).toHaveCount(0);
});

test('a callback that the server has dead-lettered is listed under its cause, with its counts', async ({ page }) => {
  const { address } = await startImport('bad', 2, 'IFSUCCEEDED');
  await work('ACKJOB', await fetchJob(work, 'bad'));
  await work('NACK', await fetchJob(work, 'bad'), 'DEAD', 'REASON', 'OSError');
  await eventually(async () => (await run('QLEN bad.report.dead GLOBAL'))[0]).toBe(1);
  await open(page, `${url}#failures&find=bad`);
  await shows(page, '#failures :is(td.name > a, button)', 'OSError | Resume 2 jobs');
  await go(page, address);
  await shows(page, '#batch p', 'Ended: 2 of 2 members; 1 succeeded, 1 failed.');
});
