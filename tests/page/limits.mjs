// The page of a shared limit, and the pauses of its tasks and customers.

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import {
  PHONE,
  click,
  confirm,
  eventually,
  expect,
  expectNoOverflow,
  go,
  logIn,
  open,
  shows,
  test,
} from './support/test.js';

let url, run, ask;
test.beforeAll(async () => {
  const nodes = await startCluster();
  [{ url, run: ask }, { run }] = nodes;
  await run('QCONF SET llm rate 600/m cost-rate 600000/m burst 2s');
  for (const task of ['embed', 'summarize']) await run('QCONF SET', task, 'limit', 'llm');
  const worker = nodes[2];
  await eventually(() => worker.run('LIMIT GET llm')).toContainEqual(['embed', 'summarize']);
  for (const [queue, cost] of [
    ['embed/acme', 30],
    ['summarize/acme', 20],
    ['embed/gold', 400_000_000],
  ]) {
    await run('ADDJOB', queue, 'x', 0, 'COST', cost);
    await fetchJob(worker.run, queue);
  }
  await run('ADDJOB embed/gold x 0');
  fetchJob(worker.connect(), 'embed/gold').catch(() => {});
});
test.afterAll(stopAll);

const pauseOf = (queue) => ask('PAUSE', queue, 'state');

test('a link to a shared limit leads to its values, its use and who waits', async ({ page }) => {
  await open(page, `${url}#queue=embed&policy`);
  await click(page, '#policy a');
  await shows(page, '#limit-title, #tabs a', '‹ All queues | Limit | Policy | Limit llm');
  await shows(page, '#limit td:nth-child(-n+2)', 'rate | 600/m | cost-rate | 600000/m | in-flight | unlimited');
  await shows(page, '#limit-facts p', /^shared by embed, summarize · burst 2 s/);
  const columns = 'td:is(.name, [data-label=running], [data-label=waiting])';
  await shows(page, `#limit-tasks ${columns}`, 'embed/* | 2 | embed/gold | summarize/* | 1 | –');
  await shows(page, `#limit-customers ${columns}`, 'llm/gold | 1 | embed/gold | llm/acme | 2 | –');
  await page.setViewportSize(PHONE);
  await expectNoOverflow(page);
  await page.goBack();
  await shows(page, '#policy-title', 'Policy of embed');
});

test('the search finds a shared limit and its customers', async ({ page }) => {
  await open(page, url);
  await shows(page, '#limits a', 'llm');
  await page.fill('#find', 'LLM/g');
  await shows(page, '#limits a', 'llm/gold');
  await click(page, '#limits a');
  await shows(page, '#limit-title, #limit-customers .name', 'Limit llm/gold | llm/gold');
});

test("a tenant finds no limit that it may not read, and sees no other's use", async ({ page }) => {
  await ask('ACL SETUSER acme on >secret ~embed/acme %R~llm +@all');
  await ask('ACL SETUSER other on >secret ~mail +@all');
  await logIn(page, 'acme:secret');
  await open(page, `${url}#queue=llm&limit`);
  await shows(page, '#limit-customers .name', 'llm/acme');
  await logIn(page, 'other:secret');
  await open(page, url);
  await expect(page.locator('#limits')).toBeHidden();
});

test('a paused limit is called by the name that resumes all its tasks', async ({ page }) => {
  await run('PAUSE llm out BCAST');
  await eventually(() => pauseOf('llm')).toBe('out');
  for (const queue of ['embed/*', 'embed/gold']) {
    await open(page, `${url}#queue=${queue}`);
    await shows(page, '#queue-facts p', /^paused \(delivery\) delivers nothing while its limit llm is paused/);
    await shows(page, '#queue-facts [aria-pressed=true]', 'Active');
  }
  await go(page, '#queue=llm/*');
  await shows(page, '#queue-facts p', /the pause is that of llm /);
  await click(page, '#queue-facts p a');
  await confirm(page, '#limit-facts [data-state=none]');
  await shows(page, '#told', 'llm is resumed.');
  expect(await pauseOf('llm')).toBe('none');
});

test('a second pause of a task reaches a resumed customer, or says that it does not', async ({ page }) => {
  await run('PAUSE embed/* out BCAST');
  await run('PAUSE embed/acme none BCAST');
  await open(page, `${url}#queue=embed/*`);
  await shows(page, '#queue-facts p', /exempt from the pause: embed\/acme /);
  await click(page, '#queue-facts [data-state=out]');
  await page.locator('#question [name=exempt]').selectOption('keep');
  await click(page, '#question .yes');
  await shows(page, '#told', /Exempt and not paused: embed\/acme.$/);
  expect(await pauseOf('embed/acme')).toBe('none');
  await confirm(page, '#queue-facts [data-state=out]');
  await shows(page, '#told', 'embed/*: delivery is paused until it is resumed.');
  expect(await pauseOf('embed/acme')).toBe('out');
});
