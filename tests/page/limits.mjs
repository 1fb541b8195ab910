// What the dashboard says about a limit that holds a queue back.

import { startNode, stopAll } from './support/servers.js';
import { expect, open, test } from './support/test.js';

test.afterAll(stopAll);

test('a queue names the shared limit that throttles or pauses it', async ({ page }) => {
  const { url, run } = await startNode();
  for (const command of [
    'QCONF SET llm cost-rate 10/h',
    'QCONF SET embed limit llm',
    'ADDJOB embed x 0 COST 500',
    'ADDJOB embed x 0',
    'GETJOB NOHANG FROM embed',
    'GETJOB NOHANG FROM embed',
  ])
    await run(command);
  await open(page, `${url}#queue=embed`);
  const facts = page.locator('#queue-facts');
  await expect(facts).toContainText(/throttled by the cost-rate of llm, which is \d+ in debt/);
  await run('PAUSE llm out');
  await open(page, `${url}#queue=embed`);
  await expect(facts).toContainText('delivers nothing while its limit llm is paused');
  await expect(facts.locator('[aria-pressed=true]')).toHaveText('Active');
});
