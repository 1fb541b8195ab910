// The subprocesses that tasks start. Each worker process leads a process group, so that they end with it.
//
// Windows has no such groups. Listing a group needs the /proc of Linux; elsewhere the lists are empty.

'use strict';

const { spawn } = require('node:child_process');
const { subscribe } = require('node:diagnostics_channel');
const { existsSync, readFileSync, readdirSync } = require('node:fs');

const HAS_GROUPS = process.platform !== 'win32';

/** @param {number} pid A negative number names a group. */
function kill(pid, signal = 'SIGKILL') {
  try {
    process.kill(pid, signal);
  } catch {
    // It has already ended.
  }
}

/** @param {number | undefined} leader */
function killGroup(leader) {
  if (HAS_GROUPS && leader !== undefined) kill(-leader);
}

function killOwnGroup() {
  kill(HAS_GROUPS ? -process.pid : process.pid);
}

/**
 * Suspends these groups and this process, and returns when this process is resumed. No listener for SIGTSTP may be left.
 *
 * @param {number[]} leaders
 */
function suspendWithGroups(leaders) {
  // If this process is killed meanwhile, the shell's input ends. It then resumes the groups, which stop by themselves.
  const words = ['-c', 'read -r line; kill -s CONT -- "$@"', 'watchdog', ...leaders.map((pid) => `-${pid}`)];
  const watchdog = spawn('/bin/sh', words, { detached: true, stdio: ['pipe', 'ignore', 'ignore'] }).on(
    'error',
    () => {},
  );
  // Outside the terminal's session, SIGTSTP has no effect.
  for (const pid of leaders) kill(-pid, 'SIGSTOP');
  kill(process.pid, 'SIGTSTP');
  for (const pid of leaders) kill(-pid, 'SIGCONT');
  watchdog.stdin?.destroy();
}

/** Remembers which job has started each running subprocess. */
class Subprocesses {
  /** @type {Map<import('node:child_process').ChildProcess, number[]>} */
  #owners = new Map();

  /** @param {() => number[]} currentJobs The serial numbers of the jobs to which the running code may belong. */
  constructor(currentJobs) {
    subscribe('child_process', (/** @type {any} */ { process: child }) => {
      const owners = currentJobs();
      child.once('spawn', () => this.#owners.set(child, owners)).once('exit', () => this.#owners.delete(child));
    });
  }

  /** Returns the process IDs of a job's subprocesses and of their descendants. @param {number} serial */
  of(serial) {
    const pids = [...this.#owners].filter(([, owners]) => owners.includes(serial)).map(([{ pid }]) => Number(pid));
    if (pids.length === 0 || !existsSync('/proc/self')) return [];
    const parents = readdirSync('/proc')
      .map(Number)
      .filter(Boolean)
      .map((pid) => [pid, status(pid).parent]);
    for (const known of pids) for (const [pid, parent] of parents) if (parent === known) pids.push(pid);
    return pids;
  }
}

/** @param {number} pid */
function status(pid) {
  let stat = '';
  try {
    stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
  } catch {
    // It has ended.
  }
  // The fields follow the program's name, which may contain anything.
  const [state, parent, group] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return { state, parent: Number(parent), group: Number(group) };
}

/** Whether a process is running in the group that this one leads. @param {number} pid */
function isInOwnGroup(pid) {
  const { state, group } = status(pid);
  return group === process.pid && state !== 'Z';
}

module.exports = { HAS_GROUPS, Subprocesses, killGroup, killOwnGroup, isInOwnGroup, suspendWithGroups };
