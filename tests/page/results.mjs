// An action reports what has happened, which may be less than what was asked.

import { startCluster, startNode, startShop, stopAll } from './support/servers.js';
import { api, click, confirm, deadLetters, eventually, expect, go, open, shows, submit, test } from './support/test.js';

test.afterEach(stopAll);

async function openSchedule(page) {
  const node = await startNode();
  const shop = await startShop(node, 'periodic');
  await open(page, `${node.url}#schedules`);
  await shows(page, '#schedules td.name', SCHEDULE);
  return { ...node, shop };
}
const SCHEDULE = 'disque-task:shop.render:berlin';

for (const [fate, command] of [
  ['changed', `CRON SET ${SCHEDULE} @daily QUEUE shop.render BODY theirs`],
  ['deleted', `CRON DEL ${SCHEDULE}`],
]) {
  test(`a schedule that was ${fate} meanwhile is not saved`, async ({ page }) => {
    const { run, shop } = await openSchedule(page);
    await shop.stop();
    await click(page, '#schedules [data-action=edit]');
    await run(command);
    const theirs = await run('CRON LIST');
    await submit(page, { tz: 'Asia/Tokyo' });
    await shows(page, '#question [role=alert]', new RegExp(`^Nothing was saved: this schedule has been ${fate}`));
    expect(await run('CRON LIST')).toEqual(theirs);
  });
}

test('Run now says whether it has added a job', async ({ page }) => {
  await openSchedule(page);
  await confirm(page, '#schedules [data-action=run]');
  await shows(page, '#told', /^The schedule \S+ has added job D-/);
  await confirm(page, '#schedules [data-action=run]');
  await shows(page, '#told', /^Nothing was added: job D-\S+, an earlier run/);
});

test('the actions on a schedule are confirmed in sentences, unless it is gone', async ({ page, errors }) => {
  errors.expected = /status of 400/;
  const { run, shop } = await openSchedule(page);
  await shop.stop();
  await confirm(page, '#schedules [data-action=pause]');
  await shows(page, '#told', `The schedule ${SCHEDULE} is paused.`);
  await click(page, '#schedules [data-action=delete]');
  await run('CRON DEL', SCHEDULE);
  await click(page, '#question .yes');
  await shows(page, '#question [role=alert]', /no such schedule/);
});

/** Returns a node of a cluster in which a job waits in `shop.archive`. */
async function clusterWithJob() {
  const [node, owner] = await startCluster();
  await startShop(owner, 'unreplicated');
  return node;
}

test('each direction of a pause shows its own end', async ({ page }) => {
  const { url, run } = await clusterWithJob();
  await run('PAUSE shop.archive all FOR 1h');
  await open(page, `${url}#queue=shop.archive`);
  await confirm(page, '#queue-facts [data-state=out]');
  const ends = 'input resumes in (59 min|1 h).* UTC(, and| ·) delivery is paused until it is resumed';
  await shows(page, '#queue-facts p', new RegExp(`^paused ${ends} ·`));
  await shows(page, '#told', new RegExp(`^shop.archive: ${ends}.$`));
});

test('a timed pause that is saved unchanged keeps its end', async ({ page }) => {
  const { url, run } = await startNode();
  await run('PAUSE shop.archive out FOR 1h');
  await open(page, `${url}#queue=shop.archive&policy`);
  await confirm(page, '#policy [data-action=edit-pause]');
  await shows(page, '#told', /./);
  expect((await run('QCONF LIST')).map(([, field]) => field)).not.toContain('pause');
});

for (const [what, commands, queue, told] of [
  [
    'a topic holds the queue',
    ['QBIND orders shop.archive', 'PAUSE orders out BCAST', 'PAUSE shop.archive out BCAST'],
    'shop.archive',
    'shop.archive is still paused: it delivers nothing while its topic orders is paused.',
  ],
  [
    'a queue of the prefix has its own pause',
    ['PAUSE shop.* out BCAST', 'PAUSE shop.archive out BCAST'],
    'shop.*',
    'shop.* is resumed, but 1 of its queues is still paused.',
  ],
  [
    'a bound queue has its own pause',
    ['QBIND orders shop.archive', 'PAUSE orders out BCAST', 'PAUSE shop.archive out BCAST'],
    'orders',
    'orders is resumed, but these bound queues are still paused: shop.archive.',
  ],
  ['nothing else holds the queue', ['PAUSE shop.archive all BCAST'], 'shop.archive', 'shop.archive is resumed.'],
]) {
  test(`Resume says that ${what}`, async ({ page }) => {
    const { url, run } = await clusterWithJob();
    for (const command of commands) await run(command);
    await open(page, `${url}#queue=${queue}`);
    await confirm(page, '#queue-facts [data-state=none]');
    await shows(page, '#told', told);
  });
}

test('a workflow whose first step was deleted is not resumed', async ({ page }) => {
  const [node, owner] = await startCluster();
  const { ids } = await startShop(owner, 'workflow');
  await deadLetters(node, 2);
  await node.run('CANCEL IN shop.charge STATE dead');
  await open(page, `${node.url}#failures`);
  await shows(
    page,
    '#failures :is(.example, button)',
    /^1 step would fail again, because an earlier step was deleted[^|]*$/,
  );
  expect(await api(node, 'resume?queue=shop.mail')).toMatchObject({ ids: [], stranded: 1 });
  await go(page, `#job=${encodeURIComponent(ids.second)}`);
  await shows(page, '#recovery', /^This step would fail again/);
});

test('a resumed step that fails again at once keeps its later steps', async ({ page }) => {
  const [node, owner] = await startCluster();
  const { ids } = await startShop(owner, 'workflow');
  await deadLetters(node, 2);
  const latest = async (id) => await node.run('SHOW', id, 'GLOBAL', 'FOLLOW');
  // These are the two requests of Resume. The first step fails between them.
  await node.run('ENQUEUE IN shop.charge STATE dead');
  await eventually(() => latest(ids.first)).toEqual(expect.arrayContaining(['redriven', 'letter']));
  await node.run('ENQUEUE IN shop.mail STATE dead');
  await open(page, `${node.url}#failures`);
  await shows(page, '#failures :is(.later, button)', '1 failed, and 1 later step waits for it shop.mail 1 | Redrive 1');
  await click(page, '#failures .chip');
  await shows(page, '#jobs .when', 'waits for other jobs');
});

test('rows that match the same job count what they redrive', async ({ page }) => {
  const node = await startNode();
  const { stop } = await startShop(node, 'overlap');
  await deadLetters(node, 9);
  await stop();
  await open(page, `${node.url}#failures`);
  await shows(page, '#failures button', 'Redrive 5 | Redrive 5');
  await confirm(page, '#failures button');
  await shows(page, '#told', 'Redrive: 5 jobs.');
  await shows(page, '#failures button', 'Redrive 4');
});

test('a job whose reply was lost is added once, although it has run meanwhile', async ({ page, errors }) => {
  errors.expected = /ERR_FAILED/;
  const node = await startNode();
  await startShop(node, 'failure');
  const runs = async () => (await api(node, 'queue?name=shop.mail')).queue.ended.acknowledged;
  await open(page, `${node.url}#queue=shop.mail`);
  await page.route('**/api/add-job', (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await click(page, '#add-job');
  await submit(page, { body: '{}' });
  await eventually(runs).toBe(1);
  await submit(page, {});
  await shows(page, '#told', /^The earlier attempt has added job D-\S+ to shop.mail/);
  expect(await node.run('QSTAT shop.mail').then((fields) => fields[fields.indexOf('added') + 1])).toBe(1);
});
