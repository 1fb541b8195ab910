// An operator finds the cause of failed workflows on three nodes, and resumes them.

import { startApplication, startCluster, stopAll } from './support/servers.js';
import { PHONE, click, eventually, expect, expectNoOverflow, go, logIn, open, shows, test } from './support/test.js';

let nodes, url, run, work;
test.beforeAll(async () => {
  nodes = await startCluster();
  // The dashboard's node owns none of the jobs.
  [{ url }, { run }, { run: work }] = nodes;
});
test.afterAll(stopAll);
test.afterEach(({ page }) => expectNoOverflow(page));

const openJob = (page, [, id]) => open(page, `${url}#job=${encodeURIComponent(id)}`);
const deadLetters = async (url, query = '') =>
  (await (await fetch(`${url}api/jobs?state=dead${query}`)).json()).matches;

/** Adds a job as the packages do, and returns it as a callback lists it. */
async function add(queue, ...members) {
  const callback = `${JSON.stringify({ $after: members, $body: {} })} only-if-succeeded`;
  const after = members.length > 0 ? ['AFTER', members.length, ...members.map(([, id]) => id)] : [];
  return [queue, await run('ADDJOB', queue, members.length > 0 ? callback : '{}', 0, 'KEEP', '1h', ...after)];
}

/** Fetches the next job of a queue, and dead-letters it. */
async function fail([queue], reason) {
  await work('NACK', (await work('GETJOB FROM', queue))[0][1], 'DEAD', 'REASON', reason);
}

/** Gives a callback up as the packages do. */
const giveUp = (job, [queue, id]) => fail(job, `GiveUp: the member ${id} of ${queue} has not succeeded: dead`);

async function resume(page, button, question, told) {
  await click(page, button);
  await shows(page, '#question p', question);
  await click(page, '#question .yes');
  await shows(page, '#told', told);
}

test('ten diamonds fail at one step, and one action finishes them', async ({ page }) => {
  const [{ url, run }, producer, consumer] = await startCluster();
  const broken = await startApplication('diamonds.cjs', producer.port, consumer.port, 'broken', 10);
  await eventually(() => deadLetters(url)).toBe(30);
  await broken.stop();
  await open(page, url);
  await shows(page, '#failing a', 'price 10 failed | and 20 later steps that did not run');
  await click(page, '#tabs [data-key=Failures]');
  await shows(
    page,
    '#failures :is(td.name > a, .later, button)',
    /^RangeError: no tax rate for order \* \| 10 failed, and 20 later steps wait for them merge 10 publish 10 \| Resume 30 jobs$/,
  );
  await click(page, '#failures td.name a');
  await click(page, '#jobs .row');
  await shows(page, '#origin', /^taxRate \(.*diamonds.cjs:\d+:\d+\)$/);
  await shows(page, '#error + #failed-body pre', /\d/);
  await shows(page, '#recovery', '2 later steps wait for this job. Resume 3 jobs');
  await shows(
    page,
    '.step',
    /^fetch succeeded \| price failed RangeError.* \| stock succeeded \| merge failed, did not run \| publish failed, did not run$/,
  );
  for (const size of [page.viewportSize(), PHONE]) {
    await page.setViewportSize(size);
    await expect(page.locator('#origin')).toBeInViewport({ ratio: 1 });
  }
  await click(page, '.column:last-child .step');
  await shows(page, '#recovery li', /^RangeError: no tax rate for order \d in price$/);

  const fixed = await startApplication('diamonds.cjs', consumer.port, producer.port, 'fixed', 0);
  await go(page, '#failures');
  await resume(
    page,
    '#failures button',
    /^Redrive 10 dead letters of price .*, and 20 later steps\?/,
    'Resume: 30 jobs.',
  );
  const runs = (application) =>
    application
      .output()
      .match(/(?<=^ran ).*/gm)
      ?.sort();
  const each = (...steps) => steps.flatMap((step) => Array.from({ length: 10 }, (_, order) => `${step} ${order}`));
  await eventually(() => runs(fixed)).toEqual(each('merge', 'price', 'publish'));
  await eventually(() => run('INFO')).toContain('registered_jobs:0');
  expect([runs(broken), runs(fixed)]).toEqual([each('fetch', 'price', 'stock'), each('merge', 'price', 'publish')]);
  await shows(page, '#failures td', 'No job has failed or is waiting for a retry.');
});

test('a step that depends on two failures is resumed with the second', async ({ page }) => {
  const [left, right] = [await add('two.left'), await add('two.right')];
  const [own, both] = [await add('two.own', left), await add('two.both', left, right)];
  const last = await add('two.last', both);
  await fail(left, 'OSError: <img src=x onerror=window.hit=1>');
  await fail(right, 'KeyError: 7');
  for (const [job, member] of [
    [own, left],
    [both, left],
    [last, both],
  ])
    await giveUp(job, member);
  await eventually(() => deadLetters(url, '&queue=two.*')).toBe(5);
  await open(page, `${url}#failures&find=two.`);
  await shows(
    page,
    '#failures :is(.held, button)',
    /^2 later steps also depend .* \| Resume 2 jobs \| 2 later .* \| Redrive 1$/,
  );
  await openJob(page, left);
  await resume(
    page,
    '#recovery button',
    /^Redrive this job, and 1 later step\?.* Left alone: 2 later steps/,
    'Resume: 2 jobs.',
  );
  await shows(page, '#detail[open] #successor', /was moved or redriven/);
  // The error of `both` still names `left`.
  await go(page, '#queue=two.last&failures');
  await shows(page, '#failures :is(td.name > a, button)', 'KeyError: 7 | Resume 3 jobs');
  await resume(page, '#failures button', /and 2 later steps\? [^:]*$/, 'Resume: 3 jobs.');
  expect(await run('CANCEL IN * STATE delayed')).toBe(3);
});

test('the list of one cause has no job of another, and resumes its later steps', async ({ page }) => {
  const cause = await add('list.cause');
  const next = await add('list.next', cause);
  await fail(cause, 'ValueError: sync failed');
  await giveUp(next, cause);
  await fail(await add('list.cause'), "ValueError: sync failed (caused by KeyError: 'to')");
  await open(page, `${url}#queue=list.cause&state=dead&error=ValueError: sync failed`);
  await shows(page, '#orders button', 'Resume all 1 with later steps | Redrive all 1 | Delete all 1');
  await resume(page, '#orders [data-order=resume]', /^Redrive 1 failed job .*, and 1 later step\?/, 'Resume: 2 jobs.');
  expect([await run('CANCEL IN list.next STATE delayed'), await run('CANCEL IN list.cause STATE dead')]).toEqual([
    1, 1,
  ]);
});

test('a failure beyond the first 500 members holds a step back, and so does a cancelled member', async ({ page }) => {
  const ids = await run('ADDJOBS wide.load 0 KEEP 1h BODIES', ...Array(600).fill('x'));
  const [first, other, cancelled] = [await add('wide.first'), await add('wide.other'), await add('wide.cancelled')];
  const wide = await add('wide.merge', first, ...ids.map((id) => ['wide.load', id]), other);
  const doomed = await add('wide.doomed', first, cancelled);
  await run('ACKJOB', ...ids);
  await run('CANCEL', cancelled[1]);
  for (const job of [first, other]) await fail(job, 'OSError');
  for (const job of [wide, doomed]) await giveUp(job, first);
  await openJob(page, first);
  await shows(page, '#recovery', '2 later steps wait for this job. 2 later steps also depend on another failure.');
  await shows(page, '.fold', 'wide.load 600 succeeded');
});

test('steps whose cause was redriven alone are listed last, and can be resumed', async ({ page }) => {
  const cause = await add('late.cause');
  const next = await add('late.next', cause);
  const last = await add('late.last', next);
  await fail(cause, 'OSError');
  await giveUp(next, cause);
  await giveUp(last, next);
  await fail(await add('late.other'), 'KeyError: 7');
  await eventually(() => run('ENQUEUE IN late.cause STATE dead')).toBe(1);
  await open(page, `${url}#failures&find=late.`);
  await shows(page, '#failures :is(td.name > a, button)', /^KeyError: 7 \| Redrive 1 \| GiveUp: .* \| Resume 2 jobs$/);
});

test("a tenant sees and resumes only its own steps, and not another's error", async ({ page }) => {
  for (const node of nodes) await node.run('ACL SETUSER shop on >secret ~shop.* +@all');
  const [own, foreign] = [await add('shop.load'), await add('bank.load')];
  const steps = [await add('shop.next', own), await add('bank.next', own), await add('shop.both', own, foreign)];
  await fail(own, 'OSError');
  await fail(foreign, 'SecretError');
  for (const step of steps) await giveUp(step, own);
  await logIn(page, 'shop:secret');
  await openJob(page, own);
  await shows(page, '#recovery', /^2 later steps wait for this job. 1 later step also depends .* Resume 2 jobs$/);
  await shows(page, '.step', /shop.both/);
  await expect(page.locator('#detail')).not.toContainText(/bank.next|Secret/);
  await go(page, '#failures');
  await shows(page, '#failures .chip', 'shop.both 1 | shop.next 1');
  await resume(page, '#failures button', /and 1 later step\?/, 'Resume: 2 jobs.');
});

test("a trace marks the application's frames, and the search of Failures finds its group", async ({ page }) => {
  const library = (name) => `  File "/venv/lib/python3.13/site-packages/orm/${name}.py", line 7, in run\n    step()\n`;
  const own = (line, code) => `  File "/srv/shop/tasks.py", line ${line}, in save\n    ${code}\n`;
  const error = 'IntegrityError: order 17 exists';
  // SQLAlchemy 2.0 and 2.1 have these in each commit.
  const generated = ['<string>', '<sqlalchemy generated _go() wrapper>'].map(
    (file) => `  File "${file}", line 2, in commit\n`,
  );
  const frames = [
    own(9, 'store(order)'),
    own(31, 'commit("<b>")'),
    library('session'),
    ...generated,
    '  ...\n',
    library('engine'),
  ];
  const job = await add('orders');
  await fail(job, `${error}\nTraceback (most recent call last):\n${frames.join('')}orm.${error}`);
  await open(page, `${url}#failures`);
  await page.keyboard.press('/');
  await page.keyboard.insertText('IntegrityError: order 99 exists');
  await shows(page, '#failures td.name a', error);
  await expect(page).toHaveURL(/#failures&find=IntegrityError/);
  await page.locator('#failures-find').fill(`job ${job[1]} failed`);
  await page.keyboard.press('Enter');
  await shows(page, '#origin', '/srv/shop/tasks.py:31 in save commit("<b>")');
  await expect(page.locator('.trace .application')).toHaveCount(2);
  await shows(page, '.trace summary', '4 library frames, and some that were omitted');
  await expect(page.locator('#job-facts dl')).toBeHidden();
  await click(page, '.trace summary');
  // The count of the group shows that the page has refreshed.
  await fail(await add('orders'), error);
  await shows(page, '#alike a', '2 dead letters');
  await expect(page.locator('.trace .library').first()).toBeVisible();
});
