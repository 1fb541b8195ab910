// The dashboard shows the server's answer to why jobs wait. Producers, workers and the page are at three different nodes.

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import { click, eventually, expect, go, open, shows, test } from './support/test.js';

let url, ask, run, worker;
test.beforeAll(async () => {
  [{ url, run: ask }, { run }, worker] = await startCluster();
});
test.afterAll(stopAll);

/** Starts a worker that takes jobs for as long as it gets any. */
function fetchForever(queue) {
  const work = worker.connect();
  const loop = async () => {
    for (;;) await fetchJob(work, queue);
  };
  loop().catch(() => {});
}

/** Each situation returns the ID of the job that waits. */
const SITUATIONS = {
  'no-worker': (queue) => run('ADDJOB', queue, 'x', 0),
  async pause(queue) {
    await run('PAUSE', `${queue}*`, 'out', 'FOR', '1h');
    return run('ADDJOB', queue, 'x', 0);
  },
  async limit(queue) {
    await run('QCONF SET account cost-rate 10/h');
    await run('QCONF SET', queue, 'limit', 'account', 'rate', '100/s');
    await run('ADDJOB', queue, 'x', 0, 'COST', 500);
    await fetchJob(worker.run, queue);
    fetchForever(queue);
    return run('ADDJOB', queue, 'x', 0);
  },
  async group(queue) {
    const [, second] = await run('ADDJOBS', queue, 0, 'GROUP', 'g', 'BODIES', 'a', 'b');
    fetchForever(queue);
    return second;
  },
  async 'busy-workers'(queue) {
    await run('ADDJOB', queue, 'x', 0);
    await fetchJob(worker.run, queue);
    return run('ADDJOB', queue, 'x', 0);
  },
};

async function sentence(...command) {
  const reply = await ask(...command, 'GLOBAL');
  return reply[reply.indexOf('wait-text') + 1].replace(/\d+/g, '0');
}

for (const [reason, badge, link] of [
  ['no-worker', 'no worker', ''],
  ['pause', 'paused (delivery)', 'Open held-pause*'],
  ['limit', 'throttled', 'Open the limit account'],
  ['group', 'behind its groups', /^(Open that job)?$/],
  ['busy-workers', 'workers busy', ''],
]) {
  test(`the list, the queue and the job give the reason ${reason}`, async ({ page }) => {
    const queue = `held-${reason}`;
    const id = await SITUATIONS[reason](queue);
    await open(page, `${url}#find=${queue}`);
    await shows(page, '#queues td.name :is(.wait, .warn)', badge);
    for (const [address, place, command] of [
      [`#queue=${queue}`, '#queue-facts', ['QSTAT', queue]],
      [`#job=${encodeURIComponent(id)}`, '#detail', ['SHOW', id]],
    ]) {
      await go(page, address);
      const shown = page.locator(`${place} [data-reason=${reason}]`);
      await expect(shown).toBeVisible();
      const isServers = async () => (await shown.innerText()).replace(/\d+/g, '0').includes(await sentence(...command));
      await eventually(isServers).toBe(true);
      await shows(page, `${place} [data-reason] a`, link);
    }
  });
}

test('a pause of all nodes is not said to be of some, although only one has the queue', async ({ page }) => {
  for (const [queue, scope, words] of [
    ['everywhere', ['BCAST'], 'paused (delivery)'],
    ['somewhere', [], 'paused (delivery) on 1 of 3 nodes'],
  ]) {
    await run('ADDJOB', `${queue}.mail`, 'x', 0, 'REPLICATE', 1);
    await run('PAUSE', `${queue}.*`, 'out', ...scope);
    await open(page, `${url}#find=${queue}`);
    await shows(page, '#queues td.name .warn', words);
    await click(page, '#queues td.name a');
    await shows(page, '#queue-facts .badge', words);
  }
});
