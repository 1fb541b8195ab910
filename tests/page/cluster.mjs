// The values that the dashboard shows for a known workload on three nodes. tests/server/page.rs runs the workload and then
//
//   node --experimental-websocket cluster.mjs BROWSER URL URL URL

import assert from 'node:assert/strict';

import { start } from './browser.mjs';
import { helpersFor } from './helpers.mjs';

const [program, ...urls] = process.argv.slice(2);
const browser = await start(program);
const tab = await browser.tab();
const { shows, click, go } = helpersFor(() => tab);

async function submit(values) {
  await tab.until('document.querySelector("#question").open');
  for (const [name, value] of Object.entries(values))
    await tab.value(`document.querySelector('#question [name=${name}]').value = ${JSON.stringify(value)}`);
  await click('#question .yes');
}

async function test(name, url, body) {
  try {
    await tab.send('Page.navigate', { url: 'about:blank' });
    await tab.until('location.href === "about:blank"');
    await tab.open(url);
    await body();
    assert.doesNotMatch(await tab.value('document.body.innerText'), /NaN|undefined|\b\d{13}\b/);
    assert.deepEqual(
      tab.complaints.filter((text) => !text.includes('status of 400')),
      [],
    );
    console.log(`ok ${name}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(`FAILED ${name}\n${error.stack}`);
  }
}

for (const [number, url] of urls.entries()) {
  await test(`node ${number} shows the counts and schedules of the cluster`, url, async () => {
    await shows('#tabs a:has(b)', 'Waiting 4 | Working 3 | Retrying 2 | Delayed 1 | Dead 1 | Nodes 3');
    await shows('#queues tr[data-key=smail] td.number:nth-child(-n+7)', '4 | 3 | 2 | 1 | 1');
    await go('#queue=mail&state=done');
    // The job that was dead-lettered has ended too.
    await shows('#jobs-shown', '50 of 61 jobs');
    await shows('#queue-facts p', /60 acknowledged · 1 dead-lettered$/);
    await go('#schedules');
    await shows('#schedules td.name', /^blocked Refused: .*paused.* \| report$/i);
    await shows('#schedules td[data-label=next]', /^\d+ (s|min).* late \| in \d+ (d|h|min|s)\b/);
  });
}

await test('failing jobs show why and since when, and are retried', `${urls[2]}#state=retrying`, async () => {
  await shows('#jobs .bad', "KeyError: 'to' | TypeError: no address");
  await shows('#jobs .when', /^retry in (59|5\d) min.* \| retry in 1 h 5\d min$/);
  await go('#state=dead');
  await shows('#jobs .about > :not(.since)', "mail | 1 failed attempt | KeyError: 'to'");
  await shows('#jobs .since', /^first failed \d+ (ms|s|min).* ago$/);
  await shows('#jobs .when', /^dead-lettered \d+ (ms|s|min).* ago$/);
  await click('#jobs .row');
  await shows('#attempts dt, #attempts div', /^Attempt 1 \| KeyError: 'to' \| 20\d\d-.* UTC, .* ago$/);
  await shows('#detail .facts > *', /Dead-lettered \| 20\d\d-.* UTC, .* ago \|.* First added \| 20\d\d-.* UTC, .* ago/);
  assert.match(
    await tab.value('document.querySelector("#detail .trace").innerText'),
    /^Traceback .*\n {2}File .*\n {4}send\(job\)\nKeyError/,
  );
  await click('#detail [data-order=queue]');
  await submit({});
  await shows('#tabs a:has(b)', /^Waiting 5 .* Dead 0 /);
});

await test('connections with the same name are one worker', `${urls[0]}#workers`, async () => {
  await shows('#workers td:is(:nth-child(-n+3))', 'host-a:41 | busy, 3 jobs | mail | host-b:7 | waiting | other');
  await shows('#workers tr:first-child td[data-label=connections]', '2');
  await shows('#workers-shown', '2 workers, 1 busy, with 3 connections');
});

await test('a job is added, after a mistake is pointed out', `${urls[0]}#queue=fresh`, async () => {
  await click('#add-job');
  await submit({ body: 'two\nlines', options: 'TTL soon' });
  await shows('#question [role=alert]', /^ERR .*TTL/);
  await submit({ options: 'ATTR user "a b"' });
  await shows('#jobs .mono, #jobs .about', 'two lines | user=a b');
});

await test('a queue is paused for a time, and resumed early', `${urls[1]}#queue=fresh`, async () => {
  await click('[data-action=pause-for]');
  await submit({ for: 'soon' });
  await shows('#question [role=alert]', /^ERR .*FOR/);
  await submit({ for: '1h', state: 'in' });
  await shows('#queue-facts .badge', 'paused (input)');
  await go('#queue=fresh&policy');
  await shows('#policy td:not(.buttons)', /^pause \| in \| paused until 20\d\d-.* UTC, for fresh$/);
  await go('#queue=fresh');
  await click('#queue-facts [data-state=none]');
  await submit({});
  await shows('#queue-facts .badge', '');
});

await test('a policy is set and reset for all nodes', `${urls[0]}#queue=mail&policy`, async () => {
  await click('#defaults [data-action=edit-max-deliveries]');
  await submit({ value: '5' });
  await shows('#policy td:not(.buttons)', 'max-deliveries | 5 | set for mail');
  await tab.open(`${urls[1]}#queue=mail&policy`);
  await click('#policy [data-action=reset-max-deliveries]');
  await submit({});
  await shows('#policy td', /^All fields have their defaults/);
});

await test('a schedule is edited and keeps its options, and one is added', `${urls[1]}#schedules`, async () => {
  await click('#schedules tr:nth-child(2) [data-action=edit]');
  await submit({ schedule: '0 3 * * *', tz: 'Asia/Tokyo' });
  await shows('#schedules tr:nth-child(2) .mono', '0 3 * * * Asia/Tokyo');
  assert.equal(
    await tab.value(
      'fetch("api/schedules").then((answer) => answer.json()).then(({ schedules }) => schedules[1].options)',
    ),
    'TTL 2h PRIORITY 3',
  );
  await click('#add-schedule');
  await submit({ name: 'report', schedule: 'EVERY 1s', queue: 'ticks' });
  await shows('#question [role=alert]', 'A schedule named report exists already.');
  await submit({ name: 'tick' });
  await shows('#schedules tr:nth-child(3) td[data-label=last]', /^\d+ m?s ago/);
});

await test('a paused refresh asks for nothing until it is resumed', urls[0], async () => {
  await tab.press('p');
  await shows('#state', /^Showing data from /);
  // The page's timer sets itself again after each period, whether or not it has refreshed.
  const asked = await tab.value(`new Promise((resolve) => {
    const [setTimer, request] = [window.setTimeout, window.fetch];
    let [periods, requests] = [0, 0];
    window.fetch = (path, options) => { requests += path === 'api/overview'; return request(path, options); };
    window.setTimeout = (...timer) => { if (++periods === 2) resolve(requests); return setTimer(...timer); };
  })`);
  assert.equal(asked, 0);
  await click('#refresh');
  await shows('#state, #refresh', ' | Pause refresh');
});

await browser.stop();
