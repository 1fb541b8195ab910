// The application's code for one attempt, with its time limit. It runs for one job, or for a chunk.

'use strict';

const { inOwnContext } = require('./handlers.js');
const { STATE } = require('./internal.js');
const { warnOnce } = require('./options.js');
const { TimeLimit } = require('./time-limit.js');
const { startTimer } = require('./timing.js');

/** A task without a time limit causes a warning after this time, once for each queue. */
const LONG_RUN = 300_000;

/**
 * @typedef {import('./client.js').Job} Job
 * @typedef {object} Owner The job or the chunk that the code runs for.
 * @property {(reason: 'time-limit') => void} abort Tells the code to stop.
 * @property {() => void} onHung The code still runs, although it was told to stop.
 */

class Running {
  /** @type {NodeJS.Timeout | undefined} For the warning that there is no time limit. */
  #timer;
  /** @type {TimeLimit | undefined} */
  #limit;

  /**
   * Calls the handler, with its hooks. The `keeper` renews leases meanwhile, and notes which code blocks the event loop.
   *
   * @param {import('./delivery.js').Attempt} attempt
   * @param {import('./delivery.js').Context} context
   * @param {Owner} owner
   * @param {object} holder The key under which the keeper tracks this attempt.
   */
  run({ handler, timeLimit }, { keeper }, owner, holder) {
    if (timeLimit === undefined) return keeper.run(holder, timeLimit, () => inOwnContext(handler));
    const limit = new TimeLimit(timeLimit, {
      extraTime: () => keeper.extraTime(holder),
      onOverdue: () => owner.abort('time-limit'),
      onHung: () => owner.onHung(),
      hasSubprocess: (since) => keeper.hasSubprocess(holder, since),
    });
    this.#limit = limit;
    /** @type {import('./delivery.js').Guard} The innermost hook calls the task's own code through this. */
    const guard = (inner) => {
      keeper.markPastHooks(holder);
      return limit.guard(inner);
    };
    return keeper.run(holder, timeLimit, () => inOwnContext(() => handler(guard)));
  }

  /** Call this when `run` has settled. It throws if the attempt was overdue. */
  end() {
    this.#limit?.end();
  }

  /** Starts the timer for the warning. Hung tasks without a time limit would otherwise fill all slots silently. @param {Job} job */
  warnIfLong({ id, queue, [STATE]: state }) {
    const warn = () => {
      const text = `job ${id} of ${queue} has run for ${LONG_RUN / 1000} s. If it hangs, it keeps its slot for good: give the task a timeLimit`;
      warnOnce('DISQUE_NO_TIME_LIMIT', text, `time limit ${state.taskQueue ?? queue}`);
    };
    this.#timer = startTimer(warn, LONG_RUN).unref();
  }

  /** Stops the timers once the attempt has an outcome, although its code may still run. */
  cancel() {
    clearTimeout(this.#timer);
    this.#limit?.cancel();
  }
}

/**
 * Code that returns after a shutdown has told it to stop may have left its work unfinished.
 *
 * @param {Job} job
 */
function throwIfCutShort(job) {
  const controller = /** @type {AbortController | undefined} */ (job[STATE].controller);
  const aborted = controller?.signal.reason;
  if (aborted?.reason === 'shutdown') throw aborted;
}

module.exports = { Running, throwIfCutShort };
