// The subprocesses that tasks start. Each worker process leads a process group, so that they end with it.
//
// Windows has no such groups. Listing a group needs the /proc of Linux; elsewhere the lists are empty.

'use strict';

const { spawn } = require('node:child_process');
const { subscribe } = require('node:diagnostics_channel');
const { readFileSync, readdirSync } = require('node:fs');

const HAS_GROUPS = process.platform !== 'win32';
/** The unit of the times in /proc, which Linux fixes for programs. */
const MS_PER_TICK = 10;
/** The position of `starttime` among the fields of /proc/PID/stat that follow the process group. */
const START_TIME = 16;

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
 * Suspends these groups and this process, and returns when this process is resumed. The caller must have
 * removed its listeners for SIGTSTP, or this process would not be suspended.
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

/** Remembers which job has started each running subprocess, where that is known. */
class Subprocesses {
  /** @type {Map<number, number>} The job's serial number, by process ID. */
  #owners = new Map();

  /** @param {() => number} currentJob The serial number of the job whose code is running, or 0. */
  constructor(currentJob) {
    subscribe('child_process', (/** @type {any} */ { process: child }) => {
      const owner = currentJob();
      if (owner === 0) return;
      child.once('spawn', () => this.#owners.set(child.pid, owner)).once('exit', () => this.#owners.delete(child.pid));
    });
  }

  /**
   * Whether a subprocess is running that is newer than a job, and that no other job is known to have started.
   *
   * @param {number} serial
   * @param {number} since When the job began, on the clock of `performance.now()`.
   */
  mayBelongTo(serial, since) {
    const members = groupMembers();
    // A subprocess belongs to the job that has started it or an ancestor. If none is known, it may be this job's.
    /** @type {(pid?: number) => number} */
    const ownerOf = (pid) => (pid ? (this.#owners.get(pid) ?? ownerOf(members.get(pid)?.parent)) : serial);
    // Both the start time and the uptime are rounded to a tick.
    const earliest = since - 2 * MS_PER_TICK;
    return [...members].some(([pid, { startedAt }]) => startedAt >= earliest && ownerOf(pid) === serial);
  }
}

/** Returns the other running processes of the group that this one leads, by their IDs. */
function groupMembers() {
  /** @type {Map<number, { parent: number, startedAt: number }>} */
  const members = new Map();
  const uptime = 1000 * Number.parseFloat(readText('/proc/uptime'));
  // This clock is read second, so that a delay in between cannot make a subprocess seem older than its job.
  const bootedAt = performance.now() - uptime;
  for (const pid of uptime > 0 ? readdirSync('/proc').map(Number).filter(Boolean) : []) {
    const stat = readText(`/proc/${pid}/stat`);
    // The fields follow the program's name, which may contain anything.
    const [state, parent, group, ...rest] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    if (Number(group) === process.pid && pid !== process.pid && state !== 'Z')
      members.set(pid, { parent: Number(parent), startedAt: bootedAt + MS_PER_TICK * Number(rest[START_TIME]) });
  }
  return members;
}

/** @param {string} path */
function readText(path) {
  try {
    return readFileSync(path, 'latin1');
  } catch {
    return '';
  }
}

module.exports = { HAS_GROUPS, Subprocesses, killGroup, killOwnGroup, suspendWithGroups };
