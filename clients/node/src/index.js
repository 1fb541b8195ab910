// The sources are CommonJS, so that `import`, `require` and Jest all get the same classes. Node finds the names for `import` in
// this file's text, so they must stay spelled out.

'use strict';

const { Disque } = require('./client.js');
const { Outbox } = require('./outbox/outbox.js');
const { Then } = require('./then.js');
const { Worker } = require('./worker.js');

module.exports = { Disque, Outbox, Then, Worker, ...require('./errors.js') };
