// Runs a task and a handler that gives up, with the package as its caller has loaded it.

module.exports = async function roundTrip({ Worker, GiveUp }, { startServer }) {
  const server = await startServer();
  const worker = new Worker(server.address).on('error', () => {});
  const double = worker.task('double', (number) => ({ twice: 2 * number }));
  worker.handle('plain', (job) => (job.text === 'bad' ? Promise.reject(new GiveUp('no')) : { ok: true }));
  const running = worker.run();
  try {
    return [
      await (await double.enqueue(21)).result(),
      await worker.disque.call('plain', 'good', { json: true }),
      await worker.disque.call('plain', 'bad').catch((error) => error.reason),
    ];
  } finally {
    worker.stop();
    await running;
    await server.stop();
  }
};
