// Each view takes a prefix for the set of its queues. Five customers fail at `pull`, so their `push` does not run, and three
// fail at `sync`.

import { startCluster, startShop, stopAll } from './support/servers.js';
import { click, deadLetters, expect, open, shows, submit, test } from './support/test.js';

let url, run;
test.beforeAll(async () => {
  const [node, owner] = await startCluster();
  ({ url, run } = node);
  await startShop(owner, 'customers');
  await deadLetters(node, 15);
});
test.afterAll(stopAll);

const ROWS = '#failures :is([data-label=queue], .chip, button)';

test('the failures of a prefix of later steps are their causes', async ({ page }) => {
  await open(page, `${url}#queue=push/*&failures`);
  await shows(page, ROWS, 'push/* 6 | pull/* | Resume 12 jobs');
});

test('a job says whose jobs failed like it, and offers those of all customers', async ({ page }) => {
  await open(page, `${url}#queue=pull/*&state=dead`);
  await page.locator('#jobs .row', { hasText: 'pull/a' }).first().click();
  await shows(page, '#alike p', /^2 dead letters of pull\/a failed like this.* \| 6 dead letters of pull\/\* failed/);
  await shows(page, '#alike button', 'Resume all 4 jobs | Resume all 12 jobs');
});

test('the search of Failures takes a prefix', async ({ page }) => {
  await open(page, `${url}#failures`);
  await page.fill('#failures-find', 'sync/*');
  await shows(page, ROWS, 'sync/* | Redrive 3');
});

test('the workers of a prefix are those of its queues', async ({ page }) => {
  await open(page, `${url}#queue=shop.*&workers`);
  await shows(page, '#workers-shown', /^1 worker, 1 busy/);
});

test('a partition is shown with its key, and with its name for commands', async ({ page }) => {
  await open(page, `${url}#failures&find=zürich`);
  await shows(page, '#failures [data-label=queue]', 'sync/“zürich.ch”');
  await click(page, '#failures [data-label=queue] a');
  await shows(page, '#jobs-title, #queue-facts p', /^sync\/“zürich.ch” \| named sync\/z%C3%BCrich%2Ech in commands/);
});

for (const [tab, field] of [
  ['#failures', '#failures-find'],
  ['#', '#find'],
  ['#state=waiting', '#jobs-find'],
]) {
  test(`a search in ${field} outlasts a change of tabs`, async ({ page }) => {
    await open(page, url + tab);
    await page.fill(field, 'zürich');
    await click(page, '#tabs [data-key=Failed]');
    await shows(page, '#jobs-title', 'Failed jobs');
    await expect(page.locator('#jobs-find')).toHaveValue('zürich');
    await expect(page.locator('#orders button:visible')).toHaveCount(0);
    await click(page, '#jobs .empty a');
    await shows(page, '#queues td.name a', 'sync/“zürich.ch”');
  });
}

test('a job is added to one queue of a prefix', async ({ page }) => {
  await run('PAUSE sync/b out BCAST');
  await open(page, `${url}#queue=sync/*`);
  await click(page, '#add-job');
  for (const values of [{}, { queue: 'sync/*' }]) {
    await submit(page, values);
    await shows(page, '#question [role=alert]', new RegExp(`^sync/${values.queue ? '\\*' : ''} is a prefix`));
  }
  await submit(page, { queue: 'sync/b', body: '{}' });
  await shows(page, '#jobs .queue', 'sync/b');
});
