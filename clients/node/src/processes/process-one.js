// Process 1 of a container inherits all orphans, and Node.js cannot reap them. A shell can, so the command runs again below one.

'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { existsSync } = require('node:fs');

const SHELL = '/bin/sh';
const PERL = '/usr/bin/perl';
const SIGNALS = /** @type {const} */ (['SIGTERM', 'SIGINT', 'SIGHUP']);

/** Runs a command, passes signals on to it, and exits as it does. While the shell waits, it reaps every process that has ended. */
const INIT_SCRIPT = `"$@" & child=$!
for signal in TERM INT HUP; do trap "kill -$signal $child" $signal; done
while wait $child; status=$?; kill -0 $child 2>/dev/null; do :; done
exit $status`;

/** @type {Record<string, number | undefined>} The number of the system call prctl, by architecture. */
const PRCTL = { x64: 157, arm64: 167 };
const PR_SET_CHILD_SUBREAPER = 36;

/**
 * In process 1, runs this command again below a shell that gets the orphans.
 *
 * @returns {Promise<number | undefined>} The command's exit status, or nothing if this process is to run it.
 */
async function runBelowShell() {
  if (process.pid !== 1 || !existsSync(SHELL)) return undefined;
  const words = [SHELL, '-c', INIT_SCRIPT, 'sh', process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  /** @type {{ execve?: (file: string, words: string[], env: object) => never }} */ (process).execve?.(SHELL, words, {
    ...process.env,
  });
  // Before Node.js 22.15 a process cannot become the shell. Perl, which Debian's images have, makes a child inherit the orphans instead.
  if (!PRCTL[process.arch] || !existsSync(PERL)) return undefined;
  const shell = spawn(
    PERL,
    ['-e', `syscall(${PRCTL[process.arch]}, ${PR_SET_CHILD_SUBREAPER}, 1); exec @ARGV`, ...words],
    { stdio: 'inherit' },
  );
  for (const name of SIGNALS) process.on(name, () => shell.kill(name));
  const [status] = await once(shell, 'exit');
  return status ?? 1;
}

module.exports = { runBelowShell };
