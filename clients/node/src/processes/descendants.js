// The subprocesses that tasks start. Each worker process leads a process group, so that they end with it.
//
// Windows has no such groups. Listing a group needs the /proc of Linux; elsewhere the lists are empty.

'use strict';

const { readFileSync, readdirSync } = require('node:fs');

const HAS_GROUPS = process.platform !== 'win32';
/** The unit of the times in /proc, which Linux fixes for programs. */
const MS_PER_TICK = 10;

/** @param {number} pid A negative number names a group. */
function kill(pid) {
  try {
    process.kill(pid, 'SIGKILL');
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

/** Returns the other members of the group that this process leads. `startedAt` is on the clock of `performance.now()`. */
function ownSubprocesses() {
  if (process.platform !== 'linux') return [];
  const uptime = 1000 * Number.parseFloat(readText('/proc/uptime'));
  // This clock is read second, so that a delay in between cannot make a subprocess seem older than its job.
  const bootedAt = performance.now() - uptime;
  const pids =
    uptime > 0
      ? readdirSync('/proc')
          .map(Number)
          .filter((pid) => pid > 0 && pid !== process.pid)
      : [];
  return pids.flatMap((pid) => {
    const stat = readText(`/proc/${pid}/stat`);
    // The fields follow the program's name, which may contain anything.
    const [state, , group, ...rest] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return Number(group) === process.pid
      ? [{ isZombie: state === 'Z', startedAt: bootedAt + MS_PER_TICK * Number(rest[16]) }]
      : [];
  });
}

/** @param {string} path */
function readText(path) {
  try {
    return readFileSync(path, 'latin1');
  } catch {
    return '';
  }
}

/** Whether a subprocess that was started since then is still running. @param {number} time On the clock of `performance.now()`. */
const hasSubprocessSince = (time) =>
  ownSubprocesses().some(({ isZombie, startedAt }) => !isZombie && startedAt >= time - 2 * MS_PER_TICK);

module.exports = { HAS_GROUPS, killGroup, killOwnGroup, hasSubprocessSince };
