// Workers that end with the test.

/** Runs a worker, and returns the list to which its errors are added. */
export function serve(t, worker) {
  const errors = [];
  worker.grace = 0;
  worker.on('error', (error) => errors.push(error)).run();
  t.after(() => worker.stop());
  return errors;
}
