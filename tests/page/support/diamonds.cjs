// An application with workflows in the shape of a diamond: fetch, then price and stock, then merge, and last publish.
//
//     node diamonds.cjs PRODUCER-PORT WORKER-PORT broken|fixed DIAMONDS
//
// It enqueues so many diamonds, runs their steps, and prints a line for each run.

'use strict';

const { Disque, Worker } = require('../../../clients/node/src/index.js');

const [producerPort, workerPort, version, diamonds] = process.argv.slice(2);
const producer = new Disque(`127.0.0.1:${producerPort}`);
const worker = new Worker(`127.0.0.1:${workerPort}`);

function taxRate(order) {
  if (version === 'broken') throw new RangeError(`no tax rate for order ${order}`);
}

const [fetch, price, stock, merge, publish] = ['fetch', 'price', 'stock', 'merge', 'publish'].map((name) => {
  const run = ({ order }) => {
    console.log(`ran ${name} ${order}`);
    if (name === 'price') taxRate(order);
  };
  worker.task(name, run, { maxAttempts: 1 });
  return producer.task(name, { maxAttempts: 1 });
});

async function main() {
  for (let order = 0; order < Number(diamonds); order += 1) {
    const enqueue = (task, ...after) => task.enqueue({ order }, { after, onlyIfSucceeded: true });
    const first = await fetch.enqueue({ order });
    await enqueue(publish, await enqueue(merge, await enqueue(price, first), await enqueue(stock, first)));
  }
  console.log('ready');
  await worker.run();
}

main();
