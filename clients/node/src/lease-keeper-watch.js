// The part of the lease keeper's thread that notices a blocked event loop, judges the block, and credits its time to other jobs.
//
// It is text, because the thread of a bundled worker needs it too, and bundlers rewrite code.

'use strict';

const { ID_BYTES, MAX_CREDIT } = require('./job-table.js');

/**
 * @typedef {object} Block One period in which the event loop is blocked.
 * @property {() => boolean} lasts
 * @property {() => number} duration
 * @property {() => { row: number, id: string, token: number, isKept: boolean }[]} jobs `isKept` is for those to renew now.
 * @property {(job: { row: number, id: string }, end: number) => void} setLeaseEnd
 * @property {(leases: number[]) => Promise<void>} pause Waits until leases of these lengths are to be renewed again.
 * @typedef {object} Verdict
 * @property {{ row: number, id: string }[]} candidates The jobs that may be the cause.
 * @property {boolean} isAllowed Whether the job that blocks may still do so.
 * @property {boolean} isWithinLimit
 * @property {boolean} isOverdue
 * @typedef {(block: Block) => ((verdict: Verdict) => void) | void} OnBlock May return a function that gets each verdict.
 * @typedef {(table: import('./job-table.js').JobTable, onBlock: OnBlock) => Promise<never>} Watch
 */

/** How often the main thread shows that its event loop runs, and the keeper checks. */
const BEAT = 250;
/** The same while the worker has no jobs. */
const IDLE_BEAT = 2000;
/** The event loop counts as blocked when it has missed so many beats. */
const BLOCKED = 2;
/** The longest time between renewals. */
const RENEWAL = 1000;
/** A job without a time limit may block for this long. An endless loop must not hold jobs forever. */
const LONGEST_BLOCK = 300_000;
/** The supervisor kills a process that has been blocked for this long, and is so far beyond the time limit. */
const OVERDUE = 3000;

/** An expression of the type `Watch`. It uses only the table's columns, and Node.js's own modules. */
const WATCH = String.raw`(async (table, onBlock) => {
  const [{ writeSync }, { setTimeout: sleep }, { parentPort }] = ['fs', 'timers/promises', 'worker_threads'].map(
    (name) => process.getBuiltinModule(name),
  );
  const now = () => Number(process.hrtime.bigint()) / 1e6;
  const idOf = (row) => Buffer.from(table.ids.subarray(row * ${ID_BYTES}, (row + 1) * ${ID_BYTES})).toString();
  const usedRows = () => [...table.serials.keys()].filter((row) => table.serials[row] !== 0);
  const timeLeft = (row) => (table.deadlines[row] || Infinity) + Math.min(table.credits[row], ${MAX_CREDIT}) - now();
  const period = () => (Atomics.load(table.isIdle, 0) === 1 ? ${IDLE_BEAT} : ${BEAT});

  function judge(rows, duration) {
    const timesLeft = rows.map(timeLeft);
    const isUnlimited = timesLeft.includes(Infinity);
    const isWithinLimit = timesLeft.some((left) => left !== Infinity && left > -${OVERDUE});
    const isAllowed = isWithinLimit || duration < (isUnlimited ? ${LONGEST_BLOCK} : ${OVERDUE}) || rows.length === 0;
    const candidates = rows.map((row) => ({ row, id: idOf(row) }));
    return { candidates, isAllowed, isWithinLimit, isOverdue: !isAllowed && !isUnlimited };
  }

  async function watchBlock(beat, since) {
    let isAllowed = true;
    const [lasts, duration] = [() => Atomics.load(table.beats, 0) === beat, () => now() - since];
    // A supervisor gives the jobs back when it ends the process. Without one, the jobs that are within their limits go on later.
    const isKept = (row) => table.tokens[row] !== 0 && (isAllowed || (timeLeft(row) > 0 && duration() < ${LONGEST_BLOCK}));
    Atomics.add(table.blocks, 0, 1);
    const onVerdict = onBlock({
      lasts,
      duration,
      jobs: () => usedRows().map((row) => ({ row, id: idOf(row), token: table.tokens[row], isKept: isKept(row) })),
      setLeaseEnd: ({ row, id }, end) => idOf(row) === id && (table.leaseEnds[row] = end),
      pause: (leases) => sleep(Math.min(${RENEWAL}, ...leases.map((lease) => lease / 3 || ${RENEWAL}))),
    });
    // The block may have begun a beat before it was noticed, and may end a beat after the last check.
    for (let credited = -2 * ${BEAT}; lasts(); await sleep(${BEAT})) {
      const [rows, length] = [usedRows(), duration()];
      const blocker = rows.find((row) => table.serials[row] === Atomics.load(table.running, 0));
      if (blocker !== undefined) for (const row of rows) if (row !== blocker) table.credits[row] += length - credited;
      credited = length;
      const verdict = judge(blocker === undefined ? rows : [blocker], length);
      // The console of a thread writes through the main thread.
      if (isAllowed && !verdict.isAllowed)
        writeSync(2, 'disque-client: a task blocks the event loop of process ' + process.pid + ' for too long\n');
      isAllowed = verdict.isAllowed;
      onVerdict?.(verdict);
    }
  }

  // A message may say that the period has changed.
  let changed = new AbortController();
  parentPort.on('message', () => {
    changed.abort();
    changed = new AbortController();
  });
  for (let beat, since = 0, checks = 0; ; await sleep(period(), undefined, { signal: changed.signal }).catch(() => {})) {
    const latest = Atomics.load(table.beats, 0);
    if (latest !== beat) [beat, since, checks] = [latest, now(), 0];
    // The first check may come late because the whole process was suspended.
    else if (++checks > 1 && now() - since >= ${BLOCKED} * period()) await watchBlock(beat, since);
  }
})`;

module.exports = { BEAT, IDLE_BEAT, WATCH };
