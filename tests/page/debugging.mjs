// An operator debugs failures in a real browser. tests/server/page.rs prepares three nodes and runs
//
//   node --experimental-websocket debugging.mjs BROWSER URL FIRST-ID SECOND-ID JOBS-PER-CAUSE
//
// The queue `mail` has dead letters of three causes. The IDs are what workers saw of an SMTP failure and of a timeout.
// With SCREENSHOTS set to a directory, each step is saved there.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';

import { start } from './browser.mjs';
import { all, helpersFor, texts } from './helpers.mjs';

const [program, url, smtpId, timeoutId, perCause] = process.argv.slice(2);
const jobs = Number(perCause).toLocaleString('en-US');
const browser = await start(program);
const phone = { width: 390, height: 844 };
let tab;
const { shows, click, go } = helpersFor(() => tab);

/** Checks that the first such element lies wholly on the screen, and that none of its text is cut off. */
async function assertOnScreen(selector) {
  const isVisible = await tab.value(`${all(selector)}.slice(0, 1).some((element) => {
    const { left, right, top, bottom } = element.getBoundingClientRect();
    return left >= 0 && right <= innerWidth && top >= 0 && bottom <= innerHeight && element.scrollWidth <= Math.ceil(right - left);
  })`);
  assert.ok(isVisible, `${selector} is on the screen`);
}

/** Presses Tab until such an element has the focus, and then Enter. */
async function activate(selector) {
  await tab.until(`${all(selector)}.length > 0`);
  for (
    let presses = 0;
    !(await tab.value(`document.activeElement.matches(${JSON.stringify(selector)})`));
    presses += 1
  ) {
    assert.ok(presses < 40, `Tab reaches ${selector}`);
    await tab.press('Tab');
  }
  await tab.press('Enter');
}

/** Waits until the page has drawn another refresh. */
async function nextRefresh() {
  await tab.value('delete document.body.dataset.looked');
  await tab.until('document.body.dataset.looked === "yes"');
}

/** Waits for the result of a bulk action, for as long as the numbers of jobs in the tabs keep changing. */
async function awaitBulkAction() {
  while ((await tab.value(texts('#told'))) === '') {
    const counts = JSON.stringify(await tab.value(texts('#tabs')));
    await tab.until(`${texts('#told')} !== '' || ${texts('#tabs')} !== ${counts}`);
  }
}

async function screenshot(name) {
  if (process.env.SCREENSHOTS) writeFileSync(`${process.env.SCREENSHOTS}/${name}.png`, await tab.screenshot());
}

async function test(name, hash, options, body) {
  try {
    tab = await browser.tab(options);
    await tab.open(url + hash);
    await body();
    assert.doesNotMatch(await tab.value('document.body.innerText'), /NaN|undefined|\b\d{13}\b/);
    assert.equal(await tab.value('window.hit'), undefined);
    assert.ok(
      await tab.value('document.documentElement.scrollWidth <= innerWidth'),
      'nothing is wider than the screen',
    );
    assert.deepEqual(
      tab.complaints.filter((text) => !text.includes('status of 400')),
      [],
    );
    console.log(`ok ${name}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED ${name}\n${error.stack}`);
  }
  await tab.send('Page.navigate', { url: 'about:blank' });
}

await test('failing queues are visible at once, and lead to their causes', '', {}, async () => {
  await shows('.failing-queue', `mail ${(3 * perCause).toLocaleString('en-US')} dead | reports 1 dead`);
  await assertOnScreen('.failing-queue');
  await screenshot('overview');
  await click('.failing-queue');
  await shows('#failures td:nth-child(3)', Array(3).fill(`${jobs} dead`).join(' | '));
  await shows(
    '#failures td.name a',
    /^SMTPRecipientsRefused: no mailbox for \* \| TimeoutError: .* within \* ms \| TypeError: <img src=x /,
  );
  await screenshot('failures');
  await click('#failures td.name a');
  await shows('#jobs-shown', `50 of ${jobs} jobs failing with “SMTPRecipientsRefused: no mailbox for *”`);
  await shows(
    '#queue-charts figcaption .soft',
    'Jobs | Throughput, jobs / s | Retrying and dead | Failed deliveries / s | Waiting time | Run time',
  );
  await shows('#jobs .bad', /^SMTPRecipientsRefused: no mailbox for user-0@example.com /);
  await screenshot('dead');
});

await test('a refresh keeps the selected text, the focus and a click', '#queue=mail&state=dead', {}, async () => {
  await tab.value(
    `document.querySelector('#jobs .row').focus(); getSelection().selectAllChildren(document.querySelector('#jobs .bad'))`,
  );
  const state = '[String(getSelection()), document.activeElement.href]';
  const before = await tab.value(state);
  await nextRefresh();
  assert.deepEqual(await tab.value(state), before);
  assert.match(before[0], /^SMTPRecipientsRefused/);
  const { x, y } = await tab.value(
    `document.querySelector('#tabs [data-key=Failures]').getBoundingClientRect().toJSON()`,
  );
  const mouse = (type) =>
    tab.send('Input.dispatchMouseEvent', { type, x: x + 9, y: y + 9, button: 'left', clickCount: 1 });
  await mouse('mousePressed');
  await nextRefresh();
  await mouse('mouseReleased');
  await shows('#failures-title', 'Failures of mail');
});

await test('rows that change their order keep the focus', '', {}, async () => {
  const order = await tab.value(`import('./patch.js').then(({ patch }) => {
    const list = document.body.appendChild(document.createElement('div'));
    const rows = (keys) => Array.from(keys, (key) => Object.assign(document.createElement('button'), { id: key, textContent: key }));
    patch(list, ...rows('abcde'));
    list.children[3].focus();
    return ['dcbae', 'aefbd', 'd'].map((keys) => (patch(list, ...rows(keys)), list.textContent + ' ' + document.activeElement.id));
  })`);
  assert.deepEqual(order, ['dcbae d', 'aefbd d', 'd d']);
});

await test(
  'the search finds escaped text, takes a filter, and pages beyond 500 jobs',
  '#queue=mail&state=dead',
  {},
  async () => {
    await tab.press('/');
    await tab.type('müller-599"');
    await shows('#jobs-shown', '3 jobs matching “müller-599"”');
    await go('#queue=mail&state=dead');
    await tab.until('document.querySelector("#jobs-find").value === ""');
    await tab.value('document.querySelector("#jobs-where").focus()');
    await tab.type('BODY(n) <');
    await tab.press('Enter');
    await shows('#jobs [role=alert]', 'the filter lacks a value at its end');
    await tab.type(' 200');
    await tab.press('Enter');
    await shows('#orders button', 'Redrive all 600 | Delete all 600');
    for (const shown of [150, 450, 500]) {
      await click('#jobs-more');
      await shows('#jobs-shown', new RegExp(`^${shown} of 600 `));
    }
    await click('#jobs-next');
    await shows('#jobs-shown', '501 to 600 of 600 jobs where “BODY(n) < 200”');
    await click('#jobs-previous');
    await shows('#jobs-shown', /^500 of 600 /);
  },
);

await test(
  'a user who may only read is offered no action',
  '#state=dead',
  { headers: { Authorization: `Basic ${btoa('viewer:secret')}` } },
  async () => {
    const offered = () =>
      tab.value(
        `${all('main :is([data-order], [data-state], [data-action], [type=checkbox]), dialog [data-order]')}.filter((element) => element.checkVisibility()).length`,
      );
    await click('#jobs .row');
    await shows('#alike', /failed like this/);
    assert.equal(await offered(), 0);
    for (const [hash, content] of [
      ['#queue=mail', '#queue-facts p'],
      ['#failures', '#failures a'],
      ['#schedules', '#schedules a'],
      ['#queue=mail&policy', '#defaults dd'],
    ]) {
      await go(hash);
      await tab.until(`${all(content)}.some((element) => element.checkVisibility())`);
      assert.equal(await offered(), 0, hash);
    }
  },
);

await test('a schedule shows its dead jobs, and is deleted', '#schedules', {}, async () => {
  await shows('#schedules td.name', /^nightly 1 dead letter, last .* ago: OSError$/);
  await screenshot('schedules');
  await click('#schedules td.name a');
  await shows('#jobs-shown', "1 job where “schedule = 'nightly'”");
  await go('#schedules');
  await click('#schedules [data-action=delete]');
  await click('#question .yes');
  await shows('#schedules td', /^There are no schedules/);
});

await test('a batch shows its progress, a pause its end, and a policy its fields', '#queue=callbacks', {}, async () => {
  await click('#jobs .row');
  await shows('#batch p', 'Ended: 0 of 1 member; 0 succeeded, 0 failed.');
  await shows('#detail dt', /\| Lease \|/);
  await screenshot('batch');
  await go('#queue=imports');
  await shows('#queue-facts p', /resumes in 5\d min.*, at 20\d\d-.* UTC/);
  await go('#queue=imports&policy');
  await click('[data-action=edit-dead-ttl]');
  await shows('#question small', /^TTL of dead letters. \| Value: seconds, or a duration .*. Default: 7d.$/);
  await screenshot('policy');
});

await test('on a phone the failing queues and the errors are on the screen', '', phone, async () => {
  await assertOnScreen('.failing-queue');
  await screenshot('phone-overview');
  await go('#failures');
  await shows('#failures td.name a', /^SMTP/);
  await assertOnScreen('#failures [data-order]');
  await screenshot('phone-failures');
  await go('#state=dead');
  await shows('#jobs .bad', /^SMTP/);
  await assertOnScreen('#jobs .bad');
  await screenshot('phone-dead');
});

// The task packages may log an ID in base64url.
const urlSafe = (id) => id.replaceAll('+', '-').replaceAll('/', '_');
for (const [size, id, cause, left] of [
  [{}, smtpId, 'SMTPRecipientsRefused', /^Timeout.* \| TypeError[^|]*$/],
  [phone, urlSafe(timeoutId), 'TimeoutError', /^TypeError[^|]*$/],
]) {
  await test(`by keyboard, a log line leads to the redrive of all jobs with ${cause}`, '', size, async () => {
    await tab.press('/');
    await tab.type(`2026-12-29 18:07:12 ERROR job ${id} of mail failed`);
    await tab.press('Enter');
    await shows('#successor', /became this dead letter/);
    await shows('#exception', new RegExp(`^${cause}`));
    await shows(
      '#alike p',
      new RegExp(`^${jobs} dead letters failed like this, the first .* ago \\(20.* UTC\\) and the last .* ago.$`),
    );
    await assertOnScreen('#alike button');
    await screenshot(`job-${cause}`);
    await activate('#alike button');
    await activate('#question .yes');
    await awaitBulkAction();
    await shows('#told', `Redrive: ${jobs} jobs.`);
    await go('#queue=mail&failures');
    await shows('#failures td.name a', left);
    await go(`#job=${encodeURIComponent(id)}`);
    await shows('#successor', /was moved or redriven/);
  });
}

await browser.stop();
