// A search finds what was copied from the page, and the address keeps it.

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import { click, deadLetters, expect, open, shows, test } from './support/test.js';

let url;
test.beforeAll(async () => {
  const [node, { run }, { run: work }] = await startCluster();
  url = node.url;
  const queue = 'sync/z%C3%BCrich%2Ech';
  for (const [at, body] of ['{"customer":"IBM","ids":[1,2]}', '{"customer": "IBM"}', '{"customer":"SAP"}'].entries()) {
    await run('ADDJOB', queue, body, 0);
    await work('NACK', await fetchJob(work, queue), 'DEAD', 'REASON', `KeyError: no order ${7001 + at}`);
  }
  await run('ADDJOB', Buffer.from('raw\xff', 'latin1'), 'x', 0);
  await deadLetters(node, 3);
});
test.afterAll(stopAll);

for (const [address, field, copied, results, found] of [
  ['#', '#find', 'sync/“zürich.ch”', '#queues td.name a', 'sync/“zürich.ch”'],
  ['#', '#find', ' sync/"zürich.ch" ', '#queues td.name a', 'sync/“zürich.ch”'],
  ['#', '#find', 'raw\\xff', '#queues td.name a', 'raw\\xff'],
  ['#failures', '#failures-find', 'sync/“zürich.ch” ', '#failures [data-label=queue]', 'sync/“zürich.ch”'],
  ['#failures', '#failures-find', 'order 7001', '#failures .example', 'Includes: KeyError: no order 7001'],
  ['#state=failed', '#jobs-find', '"customer": "IBM" ', '#jobs-shown', /^2 jobs/],
  ['#state=failed', '#jobs-find', '"ids": [     1,     2   ]', '#jobs-shown', /^1 job /],
]) {
  test(`${field} finds ${copied}`, async ({ page }) => {
    await open(page, `${url}${address}&find=nothing`);
    await page.fill(field, copied);
    await shows(page, results, found);
  });
}

test('a reload and Back keep the list and the search behind a job', async ({ page }) => {
  await open(page, `${url}#state=failed`);
  await page.fill('#jobs-find', 'SAP');
  await shows(page, '#jobs-shown', /^1 job matching/);
  await click(page, '#jobs .row');
  const expectJobOverList = async () => {
    await shows(page, '#detail[open] #exception', 'KeyError: no order 7003');
    await shows(page, '#jobs-view:not([hidden]) #jobs-shown', '1 job matching “SAP”');
  };
  await expectJobOverList();
  await page.reload();
  await expectJobOverList();
  await click(page, '#alike a');
  await shows(page, '#jobs-shown', /^3 jobs failing with/);
  await page.goBack();
  await expectJobOverList();
  await click(page, '#close');
  await expect(page).toHaveURL(/#state=failed&find=SAP$/);
});
