// Bulk actions on three nodes, while jobs come and go.

import { startCluster, stopAll } from './support/servers.js';
import { click, expect, open, shows, test } from './support/test.js';

let nodes;
test.beforeAll(async () => {
  nodes = await startCluster();
});
test.afterAll(stopAll);

const run = (node, ...words) => nodes[node].run(...words);
const add = (node, queue, jobs) => run(node, 'ADDJOBS', queue, 0, 'BODIES', ...Array(jobs).fill('x'));

/** Fetches so many jobs at the node after their producer's, and fails them with these options of NACK. */
async function fail(producer, queue, jobs, ...options) {
  const [node, fetched] = [(producer + 1) % nodes.length, []];
  while (fetched.length < jobs)
    fetched.push(...(await run(node, 'GETJOB', 'COUNT', jobs - fetched.length, 'FROM', queue)));
  expect(await run(node, 'NACK', ...fetched.map(([, id]) => id), 'REASON', 'OSError', ...options)).toBe(jobs);
}

test('dead letters that arrive after the question are not deleted', async ({ page }) => {
  await add(1, 'few', 43);
  await fail(1, 'few', 3, 'DEAD');
  await open(page, `${nodes[0].url}#queue=few&state=dead`);
  await shows(page, '#orders button', 'Redrive all 3 | Delete all 3');
  await click(page, '#orders [data-order=end]');
  await shows(page, '#question .yes', 'Delete all 3');
  await fail(1, 'few', 40, 'DEAD');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Delete: 3 jobs.');
  await shows(page, '#jobs-shown', '40 jobs');
});

test('deleting many jobs needs their number, and spares older jobs that fail meanwhile', async ({ page }) => {
  await add(1, 'many', 700);
  await fail(1, 'many', 600, 'DELAY', '1h');
  await add(2, 'many', 10);
  await fail(2, 'many', 10, 'DELAY', '1h');
  await open(page, `${nodes[0].url}#queue=many&state=retrying`);
  await shows(page, '#orders button', 'Retry all 610 | Delete all 610');
  await click(page, '#orders [data-order=end]');
  await shows(page, '#question .yes.danger', 'Delete all 610');
  await fail(1, 'many', 100, 'DELAY', '1m');
  await page.keyboard.insertText('61');
  await expect(page.locator('#question .yes')).toBeDisabled();
  await page.keyboard.insertText('0');
  await page.keyboard.press('Enter');
  await shows(page, '#told', 'Delete: 610 jobs.');
  await shows(page, '#jobs-shown', '50 of 100 jobs');
});

test('the redrive of a group leaves later failures, and reports jobs that are gone', async ({ page }) => {
  await add(2, 'group', 9);
  await fail(2, 'group', 4, 'DEAD');
  await open(page, `${nodes[0].url}#queue=group&failures`);
  await shows(page, '#failures button', 'Redrive 4');
  await click(page, '#failures button');
  await shows(page, '#question .yes:not(.danger)', 'Redrive all 4');
  await run(2, 'ACKJOB', (await run(2, 'GETJOB', 'FROM', 'group.dead'))[0][1]);
  await fail(2, 'group', 5, 'DEAD');
  await click(page, '#question .yes');
  await shows(page, '#told', 'Redrive: 3 jobs. Skipped: 1, no longer failed or not eligible.');
  await shows(page, '#failures button', 'Redrive 5');
});

test('the buttons for a selection stay so when its jobs leave the list', async ({ page }) => {
  await add(0, 'busy', 500);
  await open(page, `${nodes[0].url}#queue=busy`);
  await click(page, '#jobs input:not(:checked)');
  await click(page, '#jobs input:not(:checked)');
  await shows(page, '#orders button', 'Delete 2 selected');
  await run(0, 'GETJOB', 'COUNT', 2, 'FROM', 'busy');
  await shows(page, '#orders button', 'Delete 0 selected');
  await expect(page.locator('#orders button')).toBeDisabled();
  await click(page, '#select-none');
  await shows(page, '#orders button', 'Delete all 498');
});

test('after a redrive by keyboard, the focus stays in the list', async ({ page }) => {
  await add(1, 'keys', 2);
  await fail(1, 'keys', 2, 'DEAD');
  await open(page, `${nodes[0].url}#queue=keys&state=dead`);
  await page.locator('#orders [data-order=queue]').press('Enter');
  await page.locator('#question .yes').press('Enter');
  await shows(page, '#jobs-shown', '0 jobs');
  await expect(page.locator('#jobs-view :focus')).toBeVisible();
});
