// What an operator reads on a laptop and on a phone, in a real browser. tests/server/page.rs starts a node and runs
//
//   node --experimental-websocket reading.mjs BROWSER URL
//
// With SCREENSHOTS set to a directory, each case is saved there.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';

import { start } from './browser.mjs';
import { all, helpersFor, runAt } from './helpers.mjs';

const [program, url] = process.argv.slice(2);
const browser = await start(program);
const laptop = { width: 1366, height: 768 };
const phone = { width: 390, height: 844 };
let tab;
const { shows, click, go } = helpersFor(() => tab);
const run = (...words) => runAt(url, words);

/** Counts the elements that lie wholly above the fold. */
const visible = (selector) =>
  tab.value(`${all(selector)}.filter((element) => element.getBoundingClientRect().bottom <= innerHeight).length`);

/** Adds a job with these options and fetches it. Returns its ID. */
async function fetched(queue, body, ...options) {
  await run('ADDJOB', queue, body, 0, ...options);
  return (await run('GETJOB', 'FROM', queue))[0][1];
}

async function test(name, size, body) {
  try {
    tab = await browser.tab(size);
    await body();
    assert.doesNotMatch(await tab.value('document.body.innerText'), /NaN|undefined|null/);
    assert.ok(
      await tab.value('document.documentElement.scrollWidth <= innerWidth'),
      'nothing is wider than the screen',
    );
    assert.deepEqual(tab.complaints, []);
    console.log(`ok ${name}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED ${name}\n${error.stack}`);
  }
  if (process.env.SCREENSHOTS)
    writeFileSync(`${process.env.SCREENSHOTS}/${name.replace(/\W+/g, '-')}.png`, await tab.screenshot());
  await tab.send('Page.navigate', { url: 'about:blank' });
}

const trace = `ValueError: no tax rate\n${'    at invoice (tasks.js:3:9)\n'.repeat(30)}`;
for (let order = 0; order < 12; order += 1) {
  const id = await fetched('invoice', JSON.stringify({ order, country: 'at' }), 'RETRY', 30, 'ATTR', 'user', 'ann');
  await run('NACK', id, 'DEAD', 'REASON', trace);
}

for (const [size, jobs] of [
  [laptop, 8],
  [phone, 3],
]) {
  await test(`${jobs} jobs are above the fold at ${size.width} pixels`, size, async () => {
    await tab.open(`${url}#queue=invoice&state=dead`);
    assert.ok((await visible('#jobs .job')) >= jobs, `${await visible('#jobs .job')} are`);
  });
  await test(`a dead letter shows its body at once, and its own lease, at ${size.width} pixels`, size, async () => {
    await tab.open(`${url}#queue=invoice&state=dead`);
    await click('#jobs .row');
    await shows('#alike', /failed like this/);
    await shows('#detail pre', /^\{ "order": 0, /);
    assert.equal(await visible('#detail pre:not(.trace)'), 1);
    await shows('#detail .facts > *', /\| Lease \| 30 s for each delivery/);
  });
}

await test('a snoozed job is delayed, has not failed, and can be run', laptop, async () => {
  for (const body of ['a', 'b'])
    await run('NACK', await fetched('sync', body), 'NOCOUNT', 'DELAY', '1h', 'REASON', 'busy');
  await run('ADDJOB', 'sync', 'later', 0, 'DELAY', '2h');
  await tab.open(`${url}#queue=sync&state=delayed`);
  await shows('#jobs .when', /^(snoozed, due in [^|]+ \| ){2}in [^|]+$/);
  await shows('#jobs .about > :not(.bad)', 'busy | busy');
  await click('#orders [data-order=queue]');
  await click('#question .yes');
  await shows('#told', 'Run: 3 jobs.');
  await shows('#tabs a:has(b)', /^Waiting 3 /);
  await go('#queue=sync');
  await shows('#jobs .about > :not(.bad)', 'busy | busy');
});

await test('completed jobs are listed by what they did, the latest first', laptop, async () => {
  await run('QCONF', 'SET', 'resize', 'keep', '1h', 'keep-body', 'yes');
  for (const [queue, body] of [
    ['add', 'first'],
    ['resize', 'second'],
  ]) {
    const id = await fetched(queue, body, 'KEEP', '1h');
    await run('ACKJOB', id, 'RESULT', `${body} result`);
    await tab.open(`${url}#state=done`);
    await shows('#jobs .mono', new RegExp(`^[^|]*${body}`));
  }
  await shows('#jobs .mono', /^second \| result first result/);
});

await test('typing starts one search, and aborts the one that is running', laptop, async () => {
  await tab.open(`${url}#queue=invoice&state=dead`);
  // An automatic refresh during the pause in typing would repeat the earlier search.
  await click('#refresh');
  // A search never ends here. The keystrokes come within one task, so no pause can separate them.
  await tab.value(`{
    const request = window.fetch;
    window.searches = [];
    window.fetch = (path, options) => !path.includes('find=') ? request(path, options) : new Promise((_, reject) => {
      searches.push({ path, signal: options.signal });
      options.signal.addEventListener('abort', () => reject(options.signal.reason));
    });
    window.type = (text) => {
      const field = document.querySelector('#jobs-find');
      for (const letter of text) { field.value += letter; field.dispatchEvent(new Event('input')); }
    };
    type('order');
  }`);
  const searches = 'searches.map(({ path, signal }) => [path.match(/find=(\\w*)/)[1], signal.aborted])';
  await tab.until('searches.length > 0');
  await tab.value('type("s")');
  await tab.until('searches.some(({ path }) => path.includes("orders"))');
  assert.deepEqual(await tab.value(searches), [
    ['order', true],
    ['orders', false],
  ]);
  await shows('#state', /^Showing data from /);
});

await test("deleting a task's schedule says that its worker restores it", laptop, async () => {
  await run('CRON', 'SET', 'disque-task:report:daily', '@daily', 'QUEUE', 'report', 'BODY', 'x');
  await tab.open(`${url}#schedules`);
  await click('#schedules [data-action=delete]');
  await shows('#question p', /stay. A running worker that declares it restores it /);
});

await test('the problems of a sick cluster take one banner, and are listed once', phone, async () => {
  await tab.open(url);
  // Two nodes that are short of memory report a third one.
  await tab.value(`{
    const request = window.fetch;
    const member = (id, state) => ({ id: id.repeat(40), address: '10.0.0.' + id + ':7711', state });
    const condition = (code, cause) => ({ code, cause, remedy: 'Look at the load, the disk and the network', since: 0 });
    const conditions = [
      condition('peer-lagging', 'gets no answers in time from node 33333333, and does not wait for it'),
      condition('under-replicated', 'has 1,200 jobs with too few replicas'),
      condition('refusing-replicas', 'takes no replicas, since it uses over 75% of maxmemory'),
    ];
    window.fetch = async (path, options) => {
      const answer = await (await request(path, options)).json();
      if (path === 'api/overview') answer.nodes.push(member('1', 'good'), member('2', 'good'), member('3', 'failing'));
      if (path === 'api/nodes') answer.nodes = ['1', '2'].map((id) => ({ id: id.repeat(40), conditions }));
      return Response.json(answer);
    };
  }`);
  await shows('#notices', 'Node 10.0.0.3:7711 (33333333) is down. +2 more');
  assert.ok((await tab.value('document.querySelector("#notices").offsetHeight')) < phone.height / 10);
  await click('#notices summary');
  await shows('#notices p', /\| Node 10.0.0.1:7711 .* too few replicas.* Likewise: 10.0.0.2:7711 \(22222222\). \| /);
});

await browser.stop();
