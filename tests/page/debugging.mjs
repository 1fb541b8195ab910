// An operator debugs failures on three nodes. The queue `mail` has dead letters of three causes.
//
// With DISQUE_TESTS=full there are 5,000 queues and 100,000 dead letters.
/* global document, getSelection */

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import { PHONE, click, expect, expectNoOverflow, go, logIn, nextRefresh, open, shows, test } from './support/test.js';

const [queues, perCause] = process.env.DISQUE_TESTS === 'full' ? [5000, 33_334] : [300, 600];
const jobs = perCause.toLocaleString('en-US');
const FRAME = '  File "app/mail.py", line 31, in send\n    smtp.send(render(job))\n';
const CAUSES = [
  (n) =>
    `Traceback (most recent call last):\n${FRAME.repeat(n % 100 === 0 ? 80 : 2)}SMTPRecipientsRefused: no mailbox for user-${n}@example.com`,
  () => 'TypeError: <img src=x onerror=window.hit=1> is not a function\n    at send (mail.js:3:9)',
  (n) => `TimeoutError: the template service did not answer within ${n} ms`,
];

/** Dead-letters new jobs, each with the reason for its number, and returns the ID of the last one. */
async function deadLetter(run, reason) {
  let fetched;
  for (let first = 0; first < perCause; first += 500) {
    const numbers = Array.from({ length: Math.min(500, perCause - first) }, (_, at) => first + at);
    await run('ADDJOBS mail 0 BODIES', ...numbers.map((n) => `{"n":${n},"name":"M\\u00fcller-${n}"}`));
    fetched = await run('GETJOB COUNT 500 FROM mail');
    const replies = fetched.map(([, id], at) => run('NACK', id, 'DEAD', 'REASON', reason(first + at)));
    expect(await Promise.all(replies)).toEqual(numbers.map(() => 1));
  }
  return fetched.at(-1)[1];
}

let url;
/** For each cause, an ID that a worker would have logged. */
const ids = [];
test.beforeAll(async () => {
  const nodes = await startCluster();
  const { run } = nodes[0];
  url = nodes[0].url;
  await Promise.all(Array.from({ length: queues }, (_, n) => run(`ADDJOBS q-${n} 0 BODIES a b`)));
  for (const [at, node] of nodes.entries()) ids[at] = await deadLetter(node.run, CAUSES[at]);
  await run('ACL SETUSER viewer on >secret %R~* +@all');
  await run('CRON SET nightly EVERY 1s QUEUE reports BODY x');
  const scheduled = await fetchJob(run, 'reports');
  await run('CRON PAUSE nightly');
  await run(`NACK ${scheduled} DEAD REASON OSError`);
  const member = await run('ADDJOB imports a 0');
  await run(`ADDJOB callbacks {"$after":[["imports","${member}"]],"$body":1} 0 AFTER 1 ${member}`);
  await run('PAUSE imports out FOR 1h');
});
test.afterAll(stopAll);
test.afterEach(({ page }) => expectNoOverflow(page));

/** Checks that the first such element lies wholly on the screen, and that none of its text is cut off. */
async function assertOnScreen(page, selector) {
  const element = page.locator(selector).first();
  await expect(element).toBeInViewport({ ratio: 1 });
  const { width } = await element.boundingBox();
  expect(await element.evaluate(({ scrollWidth }) => scrollWidth)).toBeLessThanOrEqual(Math.ceil(width));
}

/** Presses Tab until such an element has the focus, and then Enter. */
async function activate(page, selector) {
  await page.locator(selector).waitFor({ timeout: 0 });
  for (let presses = 0; (await page.locator(`${selector}:focus`).count()) === 0; presses += 1) {
    expect(presses, `Tab reaches ${selector}`).toBeLessThan(40);
    await page.keyboard.press('Tab');
  }
  await page.keyboard.press('Enter');
}

test('failing queues are visible at once, and lead to their causes', async ({ page }) => {
  await open(page, url);
  await shows(page, '.failing-queue', `mail ${(3 * perCause).toLocaleString('en-US')} failed | reports 1 failed`);
  await assertOnScreen(page, '.failing-queue');
  await click(page, '.failing-queue');
  await shows(page, '#failures td:nth-child(3)', Array(3).fill(`${jobs} failed`).join(' | '));
  await shows(
    page,
    '#failures td.name a',
    /^SMTPRecipientsRefused: no mailbox for \* \| TimeoutError: .* within \* ms \| TypeError: <img src=x /,
  );
  await click(page, '#failures td.name a');
  await shows(page, '#jobs-shown', `50 of ${jobs} jobs failing with “SMTPRecipientsRefused: no mailbox for *”`);
  await shows(
    page,
    '#queue-charts figcaption .soft',
    'Jobs | Throughput, jobs / s | Retrying and failed | Failed deliveries / s | Waiting time | Run time',
  );
  await shows(page, '#jobs .bad', /^SMTPRecipientsRefused: no mailbox for user-0@example.com /);
});

test('a refresh keeps the selected text, the focus and a click', async ({ page }) => {
  await open(page, `${url}#queue=mail&state=dead`);
  await page.locator('#jobs .row').first().focus();
  await page
    .locator('#jobs .bad')
    .first()
    .evaluate((error) => getSelection().selectAllChildren(error));
  const state = () => page.evaluate(() => [String(getSelection()), document.activeElement.href]);
  const before = await state();
  await nextRefresh(page);
  expect(await state()).toEqual(before);
  expect(before[0]).toMatch(/^SMTPRecipientsRefused/);
  await page.locator('#tabs [data-key=Failures]').hover();
  await page.mouse.down();
  await nextRefresh(page);
  await page.mouse.up();
  await shows(page, '#failures-title', 'Failures of mail');
});

test('rows that change their order keep the focus', async ({ page }) => {
  await open(page, url);
  const order = await page.evaluate(async () => {
    const { patch } = await import('./patch.js');
    const list = document.body.appendChild(document.createElement('div'));
    const rows = (keys) =>
      Array.from(keys, (key) => Object.assign(document.createElement('button'), { id: key, textContent: key }));
    patch(list, ...rows('abcde'));
    list.children[3].focus();
    return ['dcbae', 'aefbd', 'd'].map(
      (keys) => (patch(list, ...rows(keys)), list.textContent + ' ' + document.activeElement.id),
    );
  });
  expect(order).toEqual(['dcbae d', 'aefbd d', 'd d']);
});

test('the search finds escaped text, takes a filter, and pages beyond 500 jobs', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  await open(page, `${url}#queue=mail&state=dead`);
  await page.keyboard.press('/');
  await page.keyboard.insertText('müller-599"');
  await shows(page, '#jobs-shown', '3 jobs matching “müller-599"”');
  await go(page, '#queue=mail&state=dead');
  await expect(page.locator('#jobs-find')).toHaveValue('');
  await page.locator('#jobs-where').focus();
  await page.keyboard.insertText('BODY(n) <');
  await page.keyboard.press('Enter');
  await shows(page, '#jobs [role=alert]', 'the filter lacks a value at its end');
  await page.keyboard.insertText(' 200');
  await page.keyboard.press('Enter');
  await shows(page, '#orders button', 'Redrive all 600 | Delete all 600');
  for (const shown of [150, 450, 500]) {
    await click(page, '#jobs-more');
    await shows(page, '#jobs-shown', new RegExp(`^${shown} of 600 `));
  }
  await click(page, '#jobs-next');
  await shows(page, '#jobs-shown', '501 to 600 of 600 jobs where “BODY(n) < 200”');
  await click(page, '#jobs-previous');
  await shows(page, '#jobs-shown', /^500 of 600 /);
});

test('a user who may only read is offered no action', async ({ page }) => {
  await logIn(page, 'viewer:secret');
  await open(page, `${url}#state=dead`);
  const offered = page
    .locator('main :is([data-order], [data-state], [data-action], [type=checkbox]), dialog [data-order]')
    .filter({ visible: true });
  await click(page, '#jobs .row');
  await shows(page, '#alike', /failed like this/);
  expect(await offered.count()).toBe(0);
  for (const [hash, content] of [
    ['#queue=mail', '#queue-facts p'],
    ['#failures', '#failures a'],
    ['#schedules', '#schedules a'],
    ['#queue=mail&policy', '#defaults dd'],
  ]) {
    await go(page, hash);
    await page.locator(content).first().waitFor();
    expect(await offered.count(), hash).toBe(0);
  }
});

test('a schedule shows its dead jobs, and is deleted', async ({ page }) => {
  await open(page, `${url}#schedules`);
  await shows(page, '#schedules td.name', /^nightly 1 dead letter, last .* ago: OSError$/);
  await click(page, '#schedules td.name a');
  await shows(page, '#jobs-shown', "1 job where “schedule = 'nightly'”");
  await go(page, '#schedules');
  await click(page, '#schedules [data-action=delete]');
  await click(page, '#question .yes');
  await shows(page, '#schedules td', /^There are no schedules/);
});

test('a batch shows its progress, a pause its end, and a policy its fields', async ({ page }) => {
  await open(page, `${url}#queue=callbacks&state=delayed`);
  await click(page, '#jobs .row');
  await shows(page, '#batch p', 'Ended: 0 of 1 member; 1 open.');
  await shows(page, '#detail dt', /\| Lease \|/);
  await go(page, '#queue=imports');
  await shows(page, '#queue-facts p', /resumes in 5\d min.*, at 20\d\d-.* UTC/);
  await go(page, '#queue=imports&policy');
  await click(page, '[data-action=edit-dead-ttl]');
  await shows(page, '#question small', /^TTL of dead letters. .* \| Value: none, seconds, or .*. Default: none.$/);
});

test('on a phone the failing queues and the errors are on the screen', async ({ page }) => {
  await page.setViewportSize(PHONE);
  await open(page, url);
  await assertOnScreen(page, '.failing-queue');
  await go(page, '#failures');
  await shows(page, '#failures td.name a', /^SMTP/);
  await assertOnScreen(page, '#failures [data-order]');
  await go(page, '#state=dead');
  await shows(page, '#jobs .bad', /^SMTP/);
  await assertOnScreen(page, '#jobs .bad');
});

// The task packages may log an ID in base64url.
const urlSafe = (id) => id.replaceAll('+', '-').replaceAll('/', '_');
for (const [size, id, cause, left] of [
  [null, () => ids[0], 'SMTPRecipientsRefused', /^Timeout.* \| TypeError[^|]*$/],
  [PHONE, () => urlSafe(ids[2]), 'TimeoutError', /^TypeError[^|]*$/],
]) {
  test(`by keyboard, a log line leads to the redrive of all jobs with ${cause}`, async ({ page }) => {
    if (size) await page.setViewportSize(size);
    await open(page, url);
    await page.keyboard.press('/');
    await page.keyboard.insertText(`2026-12-29 18:07:12 ERROR job ${id()} of mail failed`);
    await page.keyboard.press('Enter');
    await shows(page, '#successor', /became this dead letter/);
    await shows(page, '#exception', new RegExp(`^${cause}`));
    await shows(
      page,
      '#alike p',
      new RegExp(
        `^${jobs} dead letters of mail failed like this, the first .* ago \\(20.* UTC\\) and the last .* ago.$`,
      ),
    );
    await assertOnScreen(page, '#alike button');
    await activate(page, '#alike button');
    await activate(page, '#question .yes');
    // At the full size, the redrive outlasts an ordinary wait.
    await page.locator('#told').waitFor({ timeout: 0 });
    await shows(page, '#told', `Redrive: ${jobs} jobs.`);
    await go(page, '#queue=mail&failures');
    await shows(page, '#failures td.name a', left);
    await go(page, `#job=${encodeURIComponent(id())}`);
    await shows(page, '#successor', /was moved or redriven/);
  });
}
