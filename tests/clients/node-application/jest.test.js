/* global expect, test */

const roundTrip = require('./round-trip.js');

test('a task runs', async () => {
  const results = await roundTrip(require('disque-client'), require('disque-client/testing'));
  expect(results).toEqual([{ twice: 42 }, { ok: true }, 'dead']);
}, 60_000);
