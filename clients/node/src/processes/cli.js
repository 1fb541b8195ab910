#!/usr/bin/env node
// The disque-worker command: reads its arguments and starts the supervisor.

'use strict';

const { existsSync } = require('node:fs');
const { parseArgs } = require('node:util');

const { serveHealth } = require('./health.js');
const { runBelowShell } = require('./process-one.js');
const { Supervisor } = require('./supervisor.js');
const { watchSources } = require('./watch.js');

const USAGE = `Usage: disque-worker FILE[:EXPORT] [OPTIONS]

Runs the Worker that FILE exports in child processes, and replaces those that die or exceed a time limit.
FILE may also export a promise of the Worker.

  --processes N      how many processes; 1 by default
  --concurrency N    how many jobs at a time in each, instead of the worker's option
  --only A,B         serve only these tasks and queues
  --exclude A,B      serve all but these
  --max-tasks N      replace a process after N jobs
  --max-memory SIZE  replace a process whose resident memory exceeds SIZE after a job, such as 500mb
  --grace SECONDS    how long jobs may go on after SIGTERM, instead of the worker's option
  --health-port [HOST:]PORT
                     serve /health/live, /health/ready and /metrics; on all interfaces by default
  --reload           restart when a source file below the current directory changes; for development
  --import MODULE    load MODULE first, such as tsx for TypeScript`;

/** @type {Record<string, number>} */
const UNITS = { kb: 2 ** 10, mb: 2 ** 20, gb: 2 ** 30 };

/**
 * @typedef {object} Settings
 * @property {string} file
 * @property {string} [exportName]
 * @property {number} processes
 * @property {number} [concurrency]
 * @property {string[]} [only]
 * @property {string[]} [exclude]
 * @property {number} [maxTasks]
 * @property {number} [maxMemory] In bytes.
 * @property {number} [grace] In milliseconds.
 * @property {{ host?: string, port: number }} [health]
 * @property {boolean} reload
 * @property {string[]} imports
 */

/** @returns {Settings | undefined} Nothing if the user asks for help. */
function readArguments() {
  const text = /** @type {const} */ ({ type: 'string' });
  const list = /** @type {const} */ ({ type: 'string', multiple: true });
  const flag = /** @type {const} */ ({ type: 'boolean' });
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      processes: text,
      concurrency: text,
      only: list,
      exclude: list,
      'max-tasks': text,
      'max-memory': text,
      grace: text,
      'health-port': text,
      reload: flag,
      import: list,
      help: { ...flag, short: 'h' },
    },
  });
  if (values.help) return undefined;
  if (positionals.length !== 1) throw new Error('name one file that exports a Worker');
  const [, file, exportName] = /^(.*?)(?::([\w$]+))?$/s.exec(positionals[0]) ?? [];
  if (!existsSync(file)) throw new Error(`there is no file ${file}`);
  return {
    file,
    exportName,
    processes: count('processes', values.processes) ?? 1,
    concurrency: count('concurrency', values.concurrency),
    only: values.only?.flatMap((names) => names.split(',')),
    exclude: values.exclude?.flatMap((names) => names.split(',')),
    maxTasks: count('max-tasks', values['max-tasks']),
    maxMemory: bytes(values['max-memory']),
    grace: grace(values.grace),
    health: address(values['health-port']),
    reload: values.reload ?? false,
    imports: values.import ?? [],
  };
}

/**
 * @param {string} name
 * @param {string} [text]
 */
function count(name, text) {
  if (text === undefined) return undefined;
  if (!/^[1-9]\d*$/.test(text)) throw new Error(`--${name} must be a positive whole number, not '${text}'`);
  return Number(text);
}

/** @param {string} [text] */
function bytes(text) {
  if (text === undefined) return undefined;
  const [, number, unit] = /^(\d+(?:\.\d+)?)([kmg]b)$/.exec(text.toLowerCase()) ?? [];
  if (!(Number(number) > 0))
    throw new Error(`--max-memory must be a size in kb, mb or gb, such as 500mb, not '${text}'`);
  return Number(number) * UNITS[unit];
}

/** @param {string} [text] */
function grace(text) {
  if (text === undefined) return undefined;
  if (!/^\d*\.?\d+$/.test(text)) throw new Error(`--grace must be a number of seconds, not '${text}'`);
  return 1000 * Number(text);
}

/** @param {string} [text] */
function address(text) {
  if (text === undefined) return undefined;
  const [, ipv6, host, port] = /^(?:\[(.+)\]:|([^:]*):)?(\d+)$/.exec(text) ?? [];
  if (!(Number(port) <= 65_535)) throw new Error(`--health-port must be PORT or HOST:PORT, not '${text}'`);
  return { host: ipv6 ?? (host || undefined), port: Number(port) };
}

async function main() {
  let settings;
  try {
    settings = readArguments();
  } catch (error) {
    console.error(`disque-worker: ${/** @type {Error} */ (error).message}\n\n${USAGE}`);
    return 2;
  }
  if (!settings) {
    console.log(USAGE);
    return 0;
  }
  runBelowShell();
  const supervisor = new Supervisor(settings);
  if (settings.health && !(await serveHealth(settings.health, supervisor))) return 1;
  if (settings.reload) watchSources('.', (file) => supervisor.reload(file));
  return supervisor.run();
}

main().then((status) => process.exit(status));
