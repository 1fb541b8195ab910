// The subprocesses that tasks start. Each worker process leads a process group, so that they end with it.
//
// Windows has no such groups. Listing a group needs the /proc of Linux; elsewhere the lists are empty.

'use strict';

const { readFileSync, readdirSync } = require('node:fs');

const { sleep } = require('../timing.js');

const HAS_GROUPS = process.platform !== 'win32';
/** The unit of the times in /proc, which Linux fixes for programs. */
const MS_PER_TICK = 10;
/** How often, and for how long, a process checks whether its killed subprocesses are gone. */
const REAP_PAUSE = 10;
const REAP_TIMEOUT = 1000;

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

/** Returns the other members of the group that this process leads. `age` is in milliseconds. */
function ownSubprocesses() {
  if (process.platform !== 'linux') return [];
  const uptime = 1000 * Number.parseFloat(readText('/proc/uptime'));
  const pids = uptime > 0 ? readdirSync('/proc').map(Number).filter((pid) => pid > 0 && pid !== process.pid) : [];
  return pids.flatMap((pid) => {
    const stat = readText(`/proc/${pid}/stat`);
    // The fields follow the program's name, which may contain anything.
    const [state, parent, group, ...rest] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return Number(group) === process.pid ? [{ pid, parent: Number(parent), isZombie: state === 'Z', age: uptime - MS_PER_TICK * Number(rest[16]) }] : [];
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

/** Whether a subprocess that was started within the last `ms` is still running. @param {number} ms */
const hasSubprocessSince = (ms) => ownSubprocesses().some(({ isZombie, age }) => !isZombie && age <= ms + 2 * MS_PER_TICK);

/** Kills the subprocesses from the bottom of their tree, so that each is reaped by its parent and none is left to process 1. */
async function endSubprocesses() {
  for (const until = performance.now() + REAP_TIMEOUT; performance.now() < until; await sleep(REAP_PAUSE)) {
    const all = ownSubprocesses().filter(({ isZombie, parent }) => !isZombie || parent !== process.ppid);
    if (all.length === 0) return;
    for (const { pid } of all) if (!all.some(({ parent }) => parent === pid)) kill(pid);
  }
}

/** Runs a command, passes signals on to it, and exits as it does. While the shell waits, it reaps every process that has ended. */
const INIT_SCRIPT = `"$@" & child=$!
for signal in TERM INT HUP; do trap "kill -$signal $child" $signal; done
while wait $child; status=$?; kill -0 $child 2>/dev/null; do :; done
exit $status`;

/**
 * Process 1 of a container inherits all orphans, and Node.js cannot reap them. So the process becomes a shell that runs this
 * command again as its child. That needs Node.js 22.15 and /bin/sh; otherwise this returns.
 */
function leaveProcessOneToShell() {
  const { execve } = /** @type {{ execve?: (file: string, args: string[], env: object) => never }} */ (process);
  if (process.pid !== 1 || !execve || readText('/bin/sh') === '') return;
  process.removeAllListeners('warning');
  execve('/bin/sh', ['sh', '-c', INIT_SCRIPT, 'sh', process.execPath, ...process.execArgv, ...process.argv.slice(1)], { ...process.env });
}

module.exports = { HAS_GROUPS, killGroup, killOwnGroup, hasSubprocessSince, endSubprocesses, leaveProcessOneToShell };
