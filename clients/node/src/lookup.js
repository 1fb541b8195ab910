// Resolves host names. A first call opens several connections one after another, and must not wait for slow DNS each time.

'use strict';

const dns = require('node:dns');

/** An answer that took longer than the first time is reused for the second. */
const SLOW = 500;
const REUSE_FOR = 5000;

/** @type {Map<string, [string | dns.LookupAddress[], number]>} */
const slowAnswers = new Map();

/** @type {import('node:net').LookupFunction} */
function lookup(host, options, callback) {
  const [key, began] = [JSON.stringify([host, options]), performance.now()];
  const answer = slowAnswers.get(key);
  if (answer) return void setImmediate(() => callback(null, ...answer));
  dns.lookup(host, options, (error, address, family) => {
    if (!error && performance.now() - began > SLOW) {
      slowAnswers.set(key, [address, family]);
      setTimeout(() => slowAnswers.delete(key), REUSE_FOR).unref();
    }
    callback(error, address, family);
  });
}

module.exports = { lookup };
