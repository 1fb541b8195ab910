// Bulk actions in a real browser, while jobs come and go. tests/server/page.rs starts three nodes and runs
//
//   node --experimental-websocket bulk.mjs BROWSER URL URL URL
//
// With SCREENSHOTS set to a directory, the confirmations are saved there.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';

import { start } from './browser.mjs';
import { all, runAt } from './helpers.mjs';

const [program, ...urls] = process.argv.slice(2);
const browser = await start(program);
let tab;

const shows = (selector, wanted) =>
  tab.until(`${all(selector)}.map((element) => element.innerText).join(' | ') === ${JSON.stringify(wanted)}`);
const click = (selector) =>
  tab.until(
    `${all(selector)}.filter((element) => element.checkVisibility()).slice(0, 1).some((element) => !element.click())`,
  );
const isDisabled = (selector) => tab.value(`${all(selector)}.every((element) => element.disabled)`);

const run = (node, ...words) => runAt(urls[node], words);
const add = (node, queue, jobs) => run(node, 'ADDJOBS', queue, 0, 'BODIES', ...Array(jobs).fill('x'));

/** Fetches so many jobs, and fails them with these options of NACK. */
async function fail(node, queue, jobs, ...options) {
  const fetched = await run(node, 'GETJOB', 'COUNT', jobs, 'FROM', queue);
  assert.equal(await run(node, 'NACK', ...fetched.map(([, id]) => id), 'REASON', 'OSError', ...options), jobs);
}

async function screenshot(name) {
  if (process.env.SCREENSHOTS) writeFileSync(`${process.env.SCREENSHOTS}/${name}.png`, await tab.screenshot());
}

async function test(name, body) {
  try {
    tab = await browser.tab();
    await body();
    assert.deepEqual(tab.complaints, []);
    console.log(`ok ${name}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED ${name}\n${error.stack}`);
  }
  await tab.send('Page.navigate', { url: 'about:blank' });
}

await test('dead letters that arrive after the question are not deleted', async () => {
  await add(1, 'few', 43);
  await fail(1, 'few', 3, 'DEAD');
  await tab.open(`${urls[0]}#queue=few&state=dead`);
  await shows('#orders button', 'Redrive all 3 | Delete all 3');
  await click('#orders [data-order=end]');
  await shows('#question .yes', 'Delete all 3');
  await fail(1, 'few', 40, 'DEAD');
  await click('#question .yes');
  await shows('#told', 'Delete: 3 jobs.');
  await shows('#jobs-shown', '40 jobs');
});

await test('deleting many jobs needs their number, and spares older jobs that fail meanwhile', async () => {
  await add(1, 'many', 700);
  await fail(1, 'many', 600, 'DELAY', '1h');
  await add(2, 'many', 10);
  await fail(2, 'many', 10, 'DELAY', '1h');
  await tab.open(`${urls[0]}#queue=many&state=retrying`);
  await shows('#orders button', 'Retry all 610 | Delete all 610');
  await click('#orders [data-order=end]');
  await shows('#question .yes.danger', 'Delete all 610');
  await fail(1, 'many', 100, 'DELAY', '1m');
  await tab.type('61');
  assert.ok(await isDisabled('#question .yes'));
  await tab.type('0');
  await screenshot('delete');
  await tab.press('Enter');
  await shows('#told', 'Delete: 610 jobs.');
  await shows('#jobs-shown', '50 of 100 jobs');
});

await test('the redrive of a group leaves later failures, and reports jobs that are gone', async () => {
  await add(2, 'group', 9);
  await fail(2, 'group', 4, 'DEAD');
  await tab.open(`${urls[0]}#queue=group&failures`);
  await shows('#failures button', 'Redrive 4');
  await click('#failures button');
  await shows('#question .yes:not(.danger)', 'Redrive all 4');
  await screenshot('redrive');
  await run(2, 'ACKJOB', (await run(2, 'GETJOB', 'FROM', 'group.dead'))[0][1]);
  await fail(2, 'group', 5, 'DEAD');
  await click('#question .yes');
  await shows('#told', 'Redrive: 3 jobs. Skipped: 1, no longer dead or not eligible.');
  await shows('#failures button', 'Redrive 5');
});

await test('the buttons for a selection stay so when its jobs leave the list', async () => {
  await add(0, 'busy', 500);
  await tab.open(`${urls[0]}#queue=busy`);
  await click('#jobs input:not(:checked)');
  await click('#jobs input:not(:checked)');
  await shows('#orders button', 'Delete 2 selected');
  await run(0, 'GETJOB', 'COUNT', 2, 'FROM', 'busy');
  await shows('#orders button', 'Delete 0 selected');
  assert.ok(await isDisabled('#orders button'));
  await screenshot('selection');
  await click('#select-none');
  await shows('#orders button', 'Delete all 498');
});

await browser.stop();
