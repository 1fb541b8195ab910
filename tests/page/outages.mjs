// What the dashboard says while its data is partial, or a node is in trouble.

import { startCluster, startNode, startShop, stopAll } from './support/servers.js';
import { click, expect, go, logIn, open, shows, test } from './support/test.js';

test.afterEach(stopAll);

/** Stops a node that has a job without replicas, once the charts have a complete sample. */
async function loseNode(page) {
  const [node, owner] = await startCluster('--cluster-node-timeout', 1000);
  const { stop } = await startShop(owner, 'unreplicated');
  await open(page, node.url);
  await page.locator('#numbers polyline:not(.partial)').first().waitFor({ state: 'attached' });
  await Promise.all([stop(), owner.stop()]);
}

test('the notice of a node that is down says that totals lack it', async ({ page }) => {
  await loseNode(page);
  await shows(page, '#notices summary', /is down. Totals lack 1 node./);
});

test('charts set the samples apart that lack a node', async ({ page }) => {
  await loseNode(page);
  await shows(page, '#numbers .chart:first-child .key.partial', 'partial');
  await expect(page.locator('#numbers .chart:first-child polyline.first').last()).toHaveClass(/partial/);
});

test('a frozen node is not green', async ({ page }) => {
  const [node, other] = await startCluster('--cluster-node-timeout', 600_000);
  await open(page, `${node.url}#nodes`);
  await expect(page.locator('#nodes .good')).toHaveCount(3);
  other.freeze();
  await shows(page, '#nodes .warn', 'sends no data');
  await shows(
    page,
    '#notices summary',
    new RegExp(`^Node 127.0.0.1:${other.port} .* sends no data. Totals lack 1 node.`),
  );
});

test('the page and an open job say that their own node is late, before a request times out', async ({ page }) => {
  const node = await startNode();
  const id = await node.run('ADDJOB mail x 0');
  await open(page, `${node.url}#job=${encodeURIComponent(id)}`);
  await shows(page, '#detail-title', 'Job in mail');
  node.freeze();
  await shows(page, '#state.late', /^Waiting for this node; showing data from /);
  await shows(page, '#outdated', /^Waiting for this node/);
});

test('a worker stays busy when its node restarts', async ({ page, errors }) => {
  const node = await startNode('--appendonly', 'yes', '--appendfsync', 'always');
  await startShop(node, 'running');
  await open(page, `${node.url}#workers`);
  await shows(page, '#workers td:nth-child(2)', 'busy');
  errors.expected = /ERR_CONNECTION|ERR_EMPTY_RESPONSE|status of 503/;
  await node.stop();
  await node.start();
  await open(page, `${node.url}#workers`);
  await shows(page, '#workers :is(td:nth-child(2), [data-label=job])', 'busy | shop.render');
  await shows(page, '#workers-shown', /^1 worker, 1 busy/);
});

test('a refused view shows nothing of the previous one', async ({ page, errors }) => {
  errors.expected = /status of 403/;
  const node = await startNode();
  await startShop(node, 'unreplicated');
  await node.run('QCONF SET shop.archive retry 20m');
  await node.run('ACL SETUSER shop on >secret ~shop.* +@all');
  await logIn(page, 'shop:secret');
  for (const view of ['', '&policy']) {
    await open(page, `${node.url}#queue=shop.archive${view}`);
    await go(page, `#queue=bank${view}`);
    await shows(page, '#refusal', 'This view cannot be shown: the user has no right to this queue');
    expect(await page.locator('body').innerText()).not.toMatch(/shop.archive|Waiting 1|20m/);
  }
  await click(page, '#tabs a');
  await expect(page.locator('#queues td.name', { hasText: 'shop.archive' })).toBeVisible();
});

test('the notice about memory leads to the largest queues', async ({ page }) => {
  const node = await startNode('--appendonly', 'no');
  await startShop(node, 'backlog');
  await node.run('CONFIG SET maxmemory 2mb');
  await open(page, `${node.url}#nodes`);
  await click(page, '#notices summary');
  await shows(page, '#largest', 'Queues with the most jobs: shop.archive (300).');
  await click(page, '#largest a');
  await shows(page, '#jobs-shown', '50 of 300 jobs');
});
