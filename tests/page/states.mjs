// The ID of a job leads to the state that SHOW … GLOBAL FOLLOW gives, also at a node that does not own the job.

import { startCluster, startNode, startShop, stopAll } from './support/servers.js';
import { api, confirm, deadLetters, eventually, expect, go, open, shows, test } from './support/test.js';

test.afterEach(stopAll);

/** Runs a command whose reply is a list of names and values. */
async function fields(node, ...words) {
  const reply = await node.run(...words);
  return Object.fromEntries(reply.flatMap((name, at) => (at % 2 === 0 ? [[name, reply[at + 1]]] : [])));
}

const status = async (node, id) => (await fields(node, 'SHOW', id, 'GLOBAL', 'FOLLOW')).status;
const openJob = (page, node, id) => open(page, `${node.url}#job=${encodeURIComponent(id)}`);

test("a queue's search and the job's page agree with SHOW in every state", async ({ page }) => {
  const [node, owner] = await startCluster();
  const { ids } = await startShop(owner, 'states');
  const [ago, hour] = ['\\d+ m?s ago', '(59 min( \\d+ s)?|1 h)'];
  await open(page, node.url);
  for (const [job, expected, state, when] of [
    ['waiting', 'waiting', 'waiting, ', ago],
    ['prepared', 'prepared', '', 'prepared, waits for its commit'],
    ['delayed', 'delayed', 'delayed, ', `in ${hour}`],
    ['running', 'running', '(running, )?', '(running for .*, )?lease ends in (\\d+ s|1 min)'],
    ['retrying', 'retrying', 'retrying, ', 'retry in \\d+ (min|h).*'],
    ['snoozed', 'delayed', 'delayed, ', `snoozed, due in ${hour}`],
    ['succeeded', 'succeeded', '', `succeeded ${ago}`],
    ['failed', 'failed', 'failed', `dead-lettered ${ago}`],
    ['cancelled', 'cancelled', '', `cancelled ${ago}`],
    ['expired', 'expired', '', `expired ${ago}`],
  ]) {
    await eventually(() => status(node, ids[job]), job).toBe(expected);
    await go(page, `#queue=shop.render&find=${encodeURIComponent(ids[job])}`);
    await shows(page, '#jobs .when', new RegExp(`^${when}$`));
    await go(page, `#job=${encodeURIComponent(ids[job])}`);
    await expect(page.locator('#job-facts dd').first()).toHaveText(
      new RegExp(`^${state}${job === 'failed' ? '' : when}$`),
    );
  }
});

test('QSTAT counts a snoozed job as the list does', async ({ page }) => {
  const node = await startNode('--appendonly', 'yes', '--appendfsync', 'always');
  const shop = await startShop(node, 'states');
  await open(page, `${node.url}#queue=shop.poll`);
  await shows(page, '#tabs :is([data-key=Retrying], [data-key=Delayed])', 'Retrying 0 | Delayed 1');
  expect(await fields(node, 'QSTAT shop.poll GLOBAL')).toMatchObject({ delayed: 1, retrying: 0 });
  await eventually(() => fields(node, 'QSTAT shop.refund GLOBAL')).toMatchObject({ delayed: 0, retrying: 1 });
  await shop.stop();
  await node.run('ENQUEUE', shop.ids.snoozed);
  expect(await fields(node, 'QSTAT shop.poll GLOBAL')).toMatchObject({ len: 1, delayed: 0, retrying: 0 });
});

test('a job whose only node is down is not said to have ended', async ({ page, errors }) => {
  errors.expected = /status of 503/;
  const [node, owner] = await startCluster();
  const { ids, stop } = await startShop(owner, 'unreplicated');
  await Promise.all([stop(), owner.stop()]);
  await openJob(page, node, ids.job);
  await shows(page, '#detail [role=alert]', 'a node that may know this job does not answer');
  await go(page, `#state=waiting&find=${encodeURIComponent(ids.job)}`);
  await shows(page, '#jobs', 'a node that may know this job does not answer');
});

test('a job whose owner is frozen is shown as its replicas know it, with a warning', async ({ page }) => {
  const [node, owner, third] = await startCluster('--cluster-node-timeout', 600_000);
  const { ids, stop } = await startShop(owner, 'delayed');
  await stop();
  // With the third node's consent, the job would have a new owner within seconds.
  third.freeze();
  owner.freeze();
  await openJob(page, node, ids.job);
  await shows(page, '#unconfirmed, #job-facts dd:first-of-type', /may be out of date. \| delayed, in /);
});

test('the first ID leads to a job that was redriven four times', async ({ page }) => {
  const [node, owner] = await startCluster();
  const { ids, stop } = await startShop(owner, 'failure');
  for (let redrives = 1; redrives <= 4; redrives += 1) {
    await eventually(() => status(node, ids.job)).toBe('failed');
    if (redrives === 4) await stop();
    await eventually(() => node.run('ENQUEUE IN shop.charge STATE dead')).toBe(1);
  }
  await openJob(page, node, ids.job);
  await shows(page, '#successor', /was moved or redriven/);
  await expect(page.locator('#job-facts dd').first()).toHaveText(/^waiting, /);
});

test("a dead letter's page follows its redrive", async ({ page }) => {
  const node = await startNode();
  const { stop } = await startShop(node, 'failure');
  await deadLetters(node, 1);
  await stop();
  await openJob(page, node, (await api(node, 'jobs?state=dead')).jobs[0].id);
  await shows(page, '#detail-title', 'Dead letter of shop.charge');
  await node.run('ENQUEUE IN shop.charge STATE dead');
  await expect(page.locator('#job-facts dd').first()).toHaveText(/^waiting, /);
});

test('a job whose dead letter was deleted has failed, and was not redriven', async ({ page }) => {
  const [node, owner] = await startCluster();
  const { ids } = await startShop(owner, 'failure');
  await open(page, `${node.url}#state=dead`);
  await confirm(page, '#orders [data-order=end]');
  await shows(page, '#told', 'Delete: 1 job.');
  await go(page, `#job=${encodeURIComponent(ids.job)}`);
  await shows(page, '#successor, #no-letter', /^This job has failed. Its dead letter, which had its error/);
  await shows(page, '#job-facts dd:first-of-type', /^failed \(dead-lettered\) /);
});
