// The same as app.py, for Node.js.

import { resolve } from 'node:path';

const { Worker } = await import(resolve(process.env.DISQUE_NODE_PACKAGE, 'src/index.mjs'));

const [address, role, ...rest] = process.argv.slice(2);
const worker = new Worker(address);

if (role === 'work') {
  worker.task(rest[0], ({ label }, job) => [label, ...job.batch.map(({ id }) => id)]);
  await worker.run();
} else {
  const ids = [];
  for (const [queue, needsSuccess] of JSON.parse(rest[0])) {
    const options = needsSuccess ? { onlyIfSucceeded: true } : {};
    const member = await worker.disque.task('member').enqueue({});
    const callback = await worker.disque.task(queue).enqueue({ label: 'done' }, { after: [member], ...options });
    ids.push([member.id, callback.id]);
  }
  console.log(JSON.stringify(ids));
  worker.disque.close();
}
