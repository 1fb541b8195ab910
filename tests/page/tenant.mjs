// A tenant's use of the dashboard in a real browser. tests/server/page.rs prepares the server and runs
//
//   node --experimental-websocket tenant.mjs BROWSER DIRECT-URL PROXIED-URL

import assert from 'node:assert/strict';

import { start } from './browser.mjs';

const [program, direct, proxied] = process.argv.slice(2);
const browser = await start(program);
const headers = { Authorization: `Basic ${btoa('shop:secret')}` };

/** Runs a case in a new tab at this address. */
async function test(name, url, body) {
  try {
    const tab = await browser.tab({ headers });
    await tab.open(url);
    const all = (selector) => `Array.from(document.querySelectorAll(${JSON.stringify(selector)}))`;
    await body({
      tab,
      texts: (selector) => tab.value(`${all(selector)}.map((element) => element.innerText.trim())`),
      waitFor: (selector, count = 1) => tab.until(`${all(selector)}.length === ${count}`),
      click: (selector, index = 0, shiftKey = false) =>
        tab.value(
          `${all(selector)}[${index}].dispatchEvent(new MouseEvent('click', { bubbles: true, shiftKey: ${shiftKey} }))`,
        ),
    });
    assert.deepEqual(tab.complaints, []);
    console.log(`ok ${name}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED ${name}\n${error.stack}`);
  }
  await browser.closeTabs();
}

await test(
  'selected jobs are deleted, and no others',
  `${proxied}#state=delayed`,
  async ({ texts, click, waitFor }) => {
    assert.deepEqual(await texts('#jobs .row > .mono'), ['job-0', 'job-1', 'job-2', 'job-3', 'job-4', 'job-5']);
    assert.deepEqual(await texts('#orders button'), [], 'a tenant cannot act on all queues');
    await click('#jobs input', 1);
    await click('#jobs input', 3, true);
    assert.deepEqual(await texts('#orders button'), ['Run 3 selected', 'Delete 3 selected']);
    await click('#orders [data-order=end]');
    await click('#question .yes');
    await waitFor('#jobs .row', 3);
    assert.deepEqual(await texts('#jobs .row > .mono'), ['job-0', 'job-4', 'job-5']);
    await waitFor('#jobs :checked', 0);
  },
);

await test(
  'one job is run, and then all that are shown',
  `${direct}#state=delayed`,
  async ({ tab, texts, click, waitFor }) => {
    await click('#jobs .row');
    await waitFor('#detail [data-order=queue]');
    await click('#detail [data-order=queue]');
    await click('#question .yes');
    await waitFor('#jobs .row', 2);
    await tab.until('location.hash === "#state=delayed"');
    await click('#select-all');
    await click('#orders [data-order=queue]');
    await click('#question .yes');
    await waitFor('#jobs .row', 0);
    // An automatic refresh may empty the list before the action's response arrives.
    await tab.until('!document.querySelector("#question").open');
    assert.deepEqual(await texts('#told'), ['Run: 2 jobs.']);
  },
);

await test('JSON is indented and keeps its digits', `${proxied}#queue=shop.json`, async ({ texts, click, waitFor }) => {
  assert.deepEqual(await texts('#queue-facts .badge'), ['paused (delivery)']);
  await click('#jobs .row');
  await waitFor('#detail pre');
  assert.deepEqual(await texts('#detail pre'), [
    '{\n  "id": 9007199254740993,\n  "price": 1.10,\n  "tags": [],\n  "s": "a,\\"{"\n}',
  ]);
});

await test(
  'a queue shows its policy, bindings and workers',
  `${proxied}#queue=shop.mail&policy`,
  async ({ texts, click, waitFor }) => {
    assert.deepEqual(await texts('#policy td'), ['retry', '20m', 'set for shop.*', 'Edit']);
    assert.deepEqual(await texts('#bindings td'), ['shop.events', 'shop.mail', 'total>100']);
    await click('#tabs a[href$="&workers"]');
    await waitFor('#workers td.name');
    assert.deepEqual((await texts('#workers td')).slice(0, 3), ['mailer-1', 'busy', 'shop.mail']);
    await click('#workers a[href^="#job="]');
    await waitFor('#detail pre');
    assert.deepEqual(await texts('#detail pre'), ['published']);
  },
);

await test('topics show their traffic', `${proxied}#topics`, async ({ tab, texts }) => {
  await tab.until('document.querySelector("#topics td.number").innerText === "0"');
  assert.deepEqual((await texts('#topics td')).slice(0, 4), ['shop.events', '0', 'shop.mail', 'total>100']);
});

await test('nodes show their memory', `${proxied}#nodes`, async ({ texts }) => {
  assert.match((await texts('#nodes [data-label=memory]'))[0], /B of 64\.0 MiB$/);
});

await test('charts have axes and follow the time range', proxied, async ({ tab, texts, waitFor }) => {
  await waitFor('#numbers polyline', 5);
  assert.equal((await texts('#numbers .y-axis span')).length, 9);
  const minutes = `(() => {
    const labels = document.querySelector('#numbers .x-axis').children;
    const [first, last] = [labels[0], labels[5]].map((label) => label.innerText.match(/\\d+/g).reduce((h, m) => h * 60 + +m));
    return (last - first + 1440) % 1440;
  })()`;
  assert.equal(await tab.value(minutes), 15);
  await tab.value(
    '{ const range = document.querySelector(".range"); range.selectedIndex = 2; range.dispatchEvent(new Event("change")); }',
  );
  await tab.until(`${minutes} === 60`);
  assert.ok(tab.asked.some((url) => url.endsWith('api/plots?range=3600000')));
});

await browser.stop();
