// What the dashboard says about new jobs: where they went, when they are due, and in which order they wait.

import { startCluster, stopAll } from './support/servers.js';
import { click, expect, open, shows, test } from './support/test.js';

let nodes;
test.beforeAll(async () => {
  nodes = await startCluster();
});
test.afterAll(stopAll);
test.use({ timezoneId: 'Europe/Berlin' });

const run = (node, line) => nodes[node].run(...line.split(' '));

async function addJob(page, queue, options) {
  await click(page, '#add-job');
  await page.locator('#question [name=queue]').fill(queue);
  await page.locator('#question [name=options]').fill(options);
  await click(page, '#question .yes');
}

test('a job for a topic is reported with its number of queues, or as unmatched', async ({ page }) => {
  await run(0, 'QBIND orders parcels WHERE country=de');
  await open(page, nodes[0].url);
  await addJob(page, 'orders', 'ATTR country fr');
  await expect(page.locator('#told')).toContainText('matches no binding of the topic orders, so no queue gets it.');
  await addJob(page, 'orders', 'ATTR country de');
  await expect(page.locator('#told')).toContainText('goes to 1 queue of the topic orders.');
});

test('a partition that is typed as the lists show it gets the job', async ({ page }) => {
  await open(page, nodes[0].url);
  for (const [at, typed] of ['imp/“Müller & Co./*”', ' imp/"Müller & Co./*" '].entries()) {
    await addJob(page, typed, '');
    await expect.poll(() => run(0, 'QLEN imp/M%C3%BCller%20%26%20Co%2E%2F%2A')).toBe(at + 1);
    await expect(page.locator('#question')).toBeHidden();
    await expect(page.locator('#told')).toContainText('is in imp/“Müller & Co./*”.');
  }
});

test('a queue that drops new jobs is not said to have one', async ({ page }) => {
  await run(0, 'QCONF SET full max-length 1 overflow drop-newest');
  await run(0, 'ADDJOB full first 0');
  await open(page, nodes[0].url);
  await addJob(page, 'full', '');
  await expect(page.locator('#told')).toContainText('is in full, unless that was full and has dropped it.');
});

test('the key that the form gives a job goes with the other options', async ({ page }) => {
  const member = await run(0, 'ADDJOB members x 0');
  await open(page, nodes[0].url);
  for (const [at, options] of [
    'RETRY 0 REPLICATE 1',
    'TTL 10 KEEP 1 ASYNC MAXLEN 5',
    'PREPARED 5m',
    'GROUP g BARRIER',
    `AFTER 1 ${member}`,
  ].entries()) {
    await addJob(page, `options-${at}`, options);
    await expect(page.locator('#told')).toContainText(`is in options-${at}.`);
  }
});

test('the form names a wrong option or duration', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  await open(page, nodes[0].url);
  await addJob(page, 'q', 'DELAY 1mo');
  await expect(page.locator('#question [role=alert]')).toContainText("'1mo' is not a duration. The units are");
  await page.locator('#question [name=options]').fill('DELAI 5');
  await click(page, '#question .yes');
  await expect(page.locator('#question [role=alert]')).toContainText("'DELAI' is not an option");
});

test('a delayed job shows its date in UTC and in local time', async ({ page }) => {
  const year = new Date().getUTCFullYear() + 1;
  const id = await run(1, `ADDJOB later x 1000 AT ${year}-07-01T09:00:00+02:00`);
  await open(page, `${nodes[0].url}#job=${encodeURIComponent(id)}`);
  const due = `Due${year}-07-01 07:00:00 UTC, ${year}-07-01 09:00:00 Europe/Berlin`;
  await expect(page.locator('#job-facts')).toContainText(due);
});

test('waiting jobs are listed by priority over all nodes and pages', async ({ page }) => {
  await run(0, 'ADDJOB mail newsletter 1000 PRIORITY -5');
  await run(1, `ADDJOBS mail 1000 BODIES ${Array(50).fill('receipt').join(' ')}`);
  await run(0, 'ADDJOB mail soon 1000 PRIORITY 1');
  await run(2, 'ADDJOB mail urgent 1000 PRIORITY 10');
  await open(page, `${nodes[0].url}#queue=mail`);
  const rows = page.locator('#jobs .job');
  await expect(rows.nth(0)).toContainText(/urgent\d+ m?s agopriority 10/);
  await expect(rows.nth(1)).toContainText('soon');
  await click(page, '#jobs-next');
  await shows(page, '#jobs .mono', 'receipt | receipt | newsletter');
});

test('a job whose key is known is not reported as added', async ({ page }) => {
  await run(0, 'QBIND keyed.topic keyed.bound');
  await open(page, nodes[0].url);
  await addJob(page, 'keyed', 'DEDUP k ATTR a b');
  await expect(page.locator('#told')).toContainText('is in keyed.');
  await addJob(page, 'keyed', 'DEDUP k ATTR a b');
  await expect(page.locator('#told')).toContainText(/Nothing was added: job D-\S+ of keyed has this key\./);
  await addJob(page, 'keyed.topic', 'DEDUP k WINDOW 1h WITHSTATE');
  await expect(page.locator('#told')).toContainText('goes to 1 queue');
  await addJob(page, 'keyed.topic', 'DEDUP k WINDOW 1h WITHSTATE');
  await expect(page.locator('#told')).toContainText(/Nothing was added: job D-\S+ of keyed.topic has this key\./);
});
