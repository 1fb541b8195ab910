// The Node.js program of test_statuses.py, which describes it.

import { createInterface } from 'node:readline';

const { Disque } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);

const METHODS = {
  status: (handle) => handle.status().then(({ state, attempt, error }) => [state, attempt, error]),
  result: (handle) => handle.result({ timeout: 20_000 }),
  cancel: (handle) => handle.cancel(),
};

function describe({ name, code, error, message }) {
  if (name === 'JobFailed') return { failed: error ?? null };
  return code === 'NOPERM' ? 'denied' : ({ ResultExpired: 'forgotten' }[name] ?? message);
}

for await (const line of createInterface({ input: process.stdin })) {
  const [url, method, id] = line.split(' ');
  const disque = new Disque(url);
  console.log(JSON.stringify(await METHODS[method](disque.task('q').handle(id)).catch(describe)));
  await disque.close();
}
