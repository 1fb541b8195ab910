// Watches source files for `disque-worker --reload`.

'use strict';

const { readdirSync, statSync, watch } = require('node:fs');
const { join } = require('node:path');

const SOURCE = /\.[cm]?[jt]sx?$/;
/** Changes that follow each other within this time, as those of a compiler do, are reported once. */
const QUIET = 200;

/**
 * The recursive mode of `fs.watch` is not used, because on Linux it would watch every file in node_modules.
 *
 * @param {string} root
 * @param {(file: string) => void} onChange
 */
function watchSources(root, onChange) {
  /** @type {Map<string, import('node:fs').FSWatcher>} */
  const watchers = new Map();
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  let isScanned = false;

  /** @type {(directory: string, name: string | null) => void} */
  const visit = (directory, name) => {
    if (!name || name.startsWith('.') || name === 'node_modules') return;
    const path = join(directory, name);
    if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return add(path);
    if (!isScanned || !SOURCE.test(name)) return;
    clearTimeout(timer);
    timer = setTimeout(onChange, QUIET, path);
  };

  /** A build may delete a directory and create it again, so it gets a new watcher. @param {string} directory */
  const add = (directory) => {
    watchers.get(directory)?.close();
    try {
      watchers.set(
        directory,
        watch(directory, (_, name) => visit(directory, name)).on('error', () => {}),
      );
      for (const entry of readdirSync(directory, { withFileTypes: true }))
        if (!entry.isSymbolicLink()) visit(directory, entry.name);
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code !== 'ENOENT')
        console.error(`disque-worker: cannot watch ${directory}: ${error}`);
    }
  };

  add(root);
  isScanned = true;
}

module.exports = { watchSources };
