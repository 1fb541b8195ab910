// The values that the dashboard shows for a known workload on three nodes.
/* global window */

import { fetchJob, startCluster, stopAll } from './support/servers.js';
import { click, expect, go, open, shows, submit, test } from './support/test.js';

const PYTHON_ERROR = `Traceback (most recent call last):\n  File "mail.py", line 3\n    send(job)\nKeyError: 'to'\n`;
const NODE_ERROR = 'TypeError: no address\n    at send (mail.js:3:9)';

let urls;
test.beforeAll(async () => {
  const nodes = await startCluster();
  urls = nodes.map(({ url }) => url);
  const [producer, first, second] = nodes.map(({ run }) => run);
  await producer('PAUSE closed in BCAST');
  await producer('CRON SET blocked EVERY 1s QUEUE closed BODY x');
  await producer('CRON SET report @yearly QUEUE reports BODY all TTL 2h PRIORITY 3');
  // These jobs are all fetched at other nodes.
  await producer('ADDJOBS mail 0 KEEP 1h RETRY 1h BODIES', ...Array(66).fill('x'));
  await first('CLIENT SETNAME host-a:41');
  await second('CLIENT SETNAME host-a:41');
  await fetchJob(first, 'mail');
  for (let done = 0; done < 60; done += 1) await first('ACKJOB', await fetchJob(first, 'mail'));
  for (const failure of [
    [PYTHON_ERROR, 'DELAY', '1h'],
    [NODE_ERROR, 'DELAY', '2h'],
    [PYTHON_ERROR, 'DEAD'],
  ]) {
    expect(await first('NACK', await fetchJob(first, 'mail'), 'REASON', ...failure)).toBe(1);
  }
  await fetchJob(first, 'mail');
  await fetchJob(second, 'mail');
  await producer('ADDJOBS mail 0 BODIES a b c d');
  await producer('ADDJOB mail later 0 DELAY 1h');
  await producer('CLIENT SETNAME host-b:7');
  // This blocks until the connection is closed.
  producer('GETJOB FROM other').catch(() => {});
});
test.afterAll(stopAll);

for (const number of [0, 1, 2]) {
  test(`node ${number} shows the counts and schedules of the cluster`, async ({ page }) => {
    await open(page, urls[number]);
    await shows(page, '#tabs a:has(b)', 'Waiting 4 | Running 3 | Retrying 2 | Delayed 1 | Failed 1 | Nodes 3');
    await shows(page, '#queues tr[data-key=smail] td.number:nth-child(-n+7)', '4 | 3 | 2 | 1 | 1');
    await go(page, '#queue=mail&state=done');
    // The job that was dead-lettered has ended too.
    await shows(page, '#jobs-shown', '50 of 61 jobs');
    await shows(page, '#queue-facts p', /60 acknowledged · 1 dead-lettered$/);
    await go(page, '#schedules');
    await shows(page, '#schedules td.name', /^blocked Refused: .*paused.* \| report$/i);
    await shows(page, '#schedules td[data-label=next]', /^\d+ (s|min).* late \| in \d+ (d|h|min|s)\b/);
  });
}

test('failing jobs show why and since when, and are retried', async ({ page }) => {
  await open(page, `${urls[2]}#state=retrying`);
  await shows(page, '#jobs .bad', "KeyError: 'to' | TypeError: no address");
  await shows(page, '#jobs .when', /^retry in (59|5\d) min.* \| retry in 1 h 5\d min$/);
  await click(page, '#jobs .row');
  await shows(page, '#job-state, #exception', /^retrying retry in .* \| KeyError: 'to'$/);
  await go(page, '#state=dead');
  await shows(page, '#jobs .about > :not(.since)', "mail | 1 failed attempt | KeyError: 'to'");
  await shows(page, '#jobs .since', /^first failed \d+ (ms|s|min).* ago$/);
  await shows(page, '#jobs .when', /^dead-lettered \d+ (ms|s|min).* ago$/);
  await click(page, '#jobs .row');
  await shows(page, '#attempts dt, #attempts div', /^Attempt 1 \| KeyError: 'to' \| 20\d\d-.* UTC, .* ago$/);
  await click(page, '#job-facts summary');
  await shows(
    page,
    '#detail .facts > *',
    /Dead-lettered \| 20\d\d-.* UTC, .* ago \|.* First added \| 20\d\d-.* UTC, .* ago/,
  );
  expect(await page.locator('#detail .trace').innerText()).toMatch(
    /^Traceback .*\n {2}File .*\n {4}send\(job\)\nKeyError/,
  );
  await click(page, '#detail [data-order=queue]');
  await submit(page, {});
  await shows(page, '#tabs a:has(b)', /^Waiting 5 .* Failed 0 /);
});

test('connections with the same name are one worker', async ({ page }) => {
  await open(page, `${urls[0]}#workers`);
  await shows(page, '#workers td:is(:nth-child(-n+3))', 'host-a:41 | busy, 3 jobs | mail | host-b:7 | waiting | other');
  await shows(page, '#workers tr:first-child td[data-label=connections]', '2');
  await shows(page, '#workers-shown', '2 workers, 1 busy, with 3 connections');
});

test('a job is added, after a mistake is pointed out', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  await open(page, `${urls[0]}#queue=fresh`);
  await click(page, '#add-job');
  await submit(page, { body: 'two\nlines', options: 'TTL soon' });
  await shows(page, '#question [role=alert]', /^ERR .*TTL/);
  await submit(page, { options: 'ATTR user "a b"' });
  await shows(page, '#jobs .mono, #jobs .about', 'two lines | user=a b');
});

test('a queue is paused for a time, and resumed early', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  await open(page, `${urls[1]}#queue=fresh`);
  await click(page, '[data-action=pause-for]');
  await submit(page, { for: 'soon' });
  await shows(page, '#question [role=alert]', /^ERR .*FOR/);
  await page.locator('#question [name=state]').selectOption('in');
  await submit(page, { for: '1h' });
  await shows(page, '#queue-facts .badge', 'paused (input)');
  await go(page, '#queue=fresh&policy');
  await shows(page, '#policy td:not(.buttons)', /^pause \| in \| paused until 20\d\d-.* UTC, for fresh$/);
  await go(page, '#queue=fresh');
  await click(page, '#queue-facts [data-state=none]');
  await submit(page, {});
  await shows(page, '#queue-facts .badge', '');
});

test('a policy is set and reset for all nodes', async ({ page }) => {
  await open(page, `${urls[0]}#queue=mail&policy`);
  await click(page, '#defaults [data-action=edit-max-deliveries]');
  await submit(page, { value: '5' });
  await shows(page, '#policy td:not(.buttons)', 'max-deliveries | 5 | set for mail');
  await open(page, `${urls[1]}#queue=mail&policy`);
  await click(page, '#policy [data-action=reset-max-deliveries]');
  await submit(page, {});
  await shows(page, '#policy td', /^All fields have their defaults/);
});

test('a schedule is edited and keeps its options, and one is added', async ({ page }) => {
  await open(page, `${urls[1]}#schedules`);
  await click(page, '#schedules tr:nth-child(2) [data-action=edit]');
  await submit(page, { schedule: '0 3 * * *', tz: 'Asia/Tokyo' });
  await shows(page, '#schedules tr:nth-child(2) .mono', '0 3 * * * Asia/Tokyo');
  const { schedules } = await (await page.request.get(`${urls[1]}api/schedules`)).json();
  expect(schedules[1].options).toBe('TTL 2h PRIORITY 3');
  await click(page, '#add-schedule');
  await submit(page, { name: 'report', schedule: 'EVERY 1s', queue: 'ticks' });
  await shows(page, '#question [role=alert]', 'A schedule named report exists already.');
  await submit(page, { name: 'tick' });
  await shows(page, '#schedules tr:nth-child(3) td[data-label=last]', /^\d+ m?s ago/);
});

test('a paused refresh asks for nothing until it is resumed', async ({ page }) => {
  await open(page, urls[0]);
  await page.keyboard.press('p');
  await shows(page, '#state', /^Showing data from /);
  // The page's timer sets itself again after each period, whether or not it has refreshed.
  const asked = await page.evaluate(
    () =>
      new Promise((resolve) => {
        const [setTimer, request] = [window.setTimeout, window.fetch];
        let [periods, requests] = [0, 0];
        window.fetch = (path, options) => {
          requests += path === 'api/overview';
          return request(path, options);
        };
        window.setTimeout = (...timer) => {
          if (++periods === 2) resolve(requests);
          return setTimer(...timer);
        };
      }),
  );
  expect(asked).toBe(0);
  await click(page, '#refresh');
  await shows(page, '#state, #refresh', ' | Pause refresh');
});
