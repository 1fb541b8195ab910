// Gives the debugger's port of `node --inspect` to the worker processes, since the application runs only in them.

'use strict';

/** Closes the inspector that an option has opened in this process, and returns its address. */
function releaseInspector() {
  // An editor that attaches automatically opens an inspector in each process itself, without such an option.
  const options = [...process.execArgv, process.env.NODE_OPTIONS].join(' ');
  if (!/--inspect(-brk|-wait)?(=|\s|$)/.test(options)) return undefined;
  const inspector = require('node:inspector');
  const url = inspector.url();
  if (!url) return undefined;
  inspector.close();
  return new URL(url);
}

/**
 * Returns the first address from `first` on that no process has.
 *
 * @param {URL} first
 * @param {(string | undefined)[]} taken
 */
function freeAddress({ hostname, port }, taken) {
  let number = Number(port);
  while (taken.includes(`${hostname}:${number}`)) number++;
  return `${hostname}:${number}`;
}

module.exports = { releaseInspector, freeAddress };
