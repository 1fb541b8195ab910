// What the dashboard says about the pause and the policy of a topic.

import { startCluster, stopAll } from './support/servers.js';
import { click, expect, open, test } from './support/test.js';

let nodes;
test.beforeAll(async () => {
  nodes = await startCluster();
});
test.afterAll(stopAll);

const run = (line) => nodes[0].run(...line.split(' '));

test('a queue names the paused topic that holds it back', async ({ page }) => {
  await run('QBIND orders invoices');
  await run('ADDJOB orders x 1000');
  await run('PAUSE orders all bcast');
  await open(page, `${nodes[0].url}#queue=invoices`);
  const facts = page.locator('#queue-facts');
  await expect(facts).toContainText('paused (delivery) delivers nothing while its topic orders is paused');
  await expect(facts.locator('[aria-pressed=true]')).toHaveText('Active');
  await facts.getByRole('link', { name: 'orders', exact: true }).click();
  await click(page, '#queue-facts [data-state=none]');
  await click(page, '#question .yes');
  await expect(facts.locator('[aria-pressed=true]')).toHaveText('Active');
  await open(page, `${nodes[0].url}#queue=invoices`);
  await expect(facts).toContainText('oldest job');
  await expect(facts).not.toContainText('paused');
});

test('the policy of a topic marks the fields that do not act on it', async ({ page }) => {
  await run('QBIND news archive');
  await run('QCONF SET new* rate 1/h');
  await run('QCONF SET news keep 1h');
  await open(page, `${nodes[0].url}#queue=news&policy`);
  await expect(page.locator('#policy [data-key=rate]')).toContainText('no effect on a topic');
  await expect(page.locator('#policy [data-key=keep]')).not.toContainText('no effect');
  await click(page, '#policy [data-action=edit-rate]');
  await expect(page.locator('#question')).toContainText('Set it on the bound queues.');
});
