// Process 1 of a container inherits all orphans, and Node.js cannot reap them. A shell can, so the command runs again below one.

'use strict';

const { existsSync } = require('node:fs');

const SHELL = '/bin/sh';

/** Runs a command, passes signals on to it, and exits as it does. While the shell waits, it reaps every process that has ended. */
const INIT_SCRIPT = `"$@" & child=$!
for signal in TERM INT HUP; do trap "kill -$signal $child" $signal; done
while wait $child; status=$?; kill -0 $child 2>/dev/null; do :; done
exit $status`;

/** In process 1, replaces the process with a shell that gets the orphans and runs this command again. */
function runBelowShell() {
  if (process.pid !== 1 || !existsSync(SHELL)) return;
  const command = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  process.execve?.(SHELL, [SHELL, '-c', INIT_SCRIPT, 'sh', ...command], { ...process.env });
}

module.exports = { runBelowShell };
