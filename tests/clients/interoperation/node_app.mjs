// The Node.js program of test_interoperation.py, which describes it.

const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const [role, url] = process.argv.slice(2);
const worker = new Worker(url);

function quotient({ dividend, divisor }) {
  if (divisor === 0) throw new Error('the divisor is zero');
  return dividend / divisor;
}

const divide = worker.task('divide', quotient, { maxAttempts: 2 });
const ping = worker.task('ping', () => 'pong');
const nothing = worker.task('nothing', () => {});
worker.task('process_id', () => process.pid);
const report = worker.task('report', async ({ title }, { batch }) => {
  const statuses = await Promise.all(batch.map((member) => member.status()));
  return [title, ...statuses.map(({ state }) => state), String(await batch[0].result())];
});

if (role === 'work') {
  await worker.run();
} else {
  const good = await divide.enqueue({ dividend: 1, divisor: 10 });
  const bad = await divide.enqueue({ dividend: 1, divisor: 0 });
  const callback = await report.enqueue({ title: 'größe ✓' }, { after: [good, bad], onlyIfSucceeded: false });
  const afterSuccess = async (after) =>
    (await report.enqueue({ title: 'all' }, { after, onlyIfSucceeded: true })).result();
  const seen = {
    result: await good.result(),
    error: await bad.result().catch(({ error }) => error),
    attempts: (await bad.status()).attempt,
    callback: await callback.result().catch(({ error }) => error),
    'after a success': await afterSuccess([good]).catch(({ error }) => error),
    'after a failure': await afterSuccess([good, bad]).catch(({ error }) => error),
    'without arguments': await (await ping.enqueue()).result(),
    'without result': await (await nothing.enqueue()).result(),
  };
  console.log(JSON.stringify(seen));
  worker.disque.close();
}
