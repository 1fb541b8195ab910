// The worker: fetches jobs, calls handlers, renews leases, ends in good order.

import { EventEmitter } from 'node:events';

import { Disque } from './client.js';
import { DisqueError, GiveUp, Refused, TryAgain, Unsupported } from './errors.js';
import { refuseGenerator } from './handlers.js';

/** How long an idle worker waits at most until it notices that it is to stop. */
const WAIT = 1000;
/** A job that takes longer than this gets its lease renewed from then on. */
const FIRST_RENEWAL = 400;
const SHORTEST_PAUSE = 20;
const LONGEST_PAUSE = 5000;

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export class Worker extends EventEmitter {
  #handlers = new Map();
  #around = [];
  #held = new Set();
  #stopping = new AbortController();
  #failure;

  constructor(nodes = 'localhost:7711', { concurrency = 10, grace = 30_000, ...options } = {}) {
    super();
    this.concurrency = concurrency;
    this.grace = grace;
    this.disque = new Disque(nodes, options);
  }

  handle(queues, handler) {
    for (const queue of [queues].flat()) {
      if (this.#handlers.has(queue)) throw new TypeError(`two handlers for the queue '${queue}'`);
      this.#handlers.set(queue, refuseGenerator(handler));
    }
    return this;
  }

  around(hook) {
    this.#around.push(refuseGenerator(hook));
    return this;
  }

  stop() {
    this.#stopping.abort();
  }

  async run({ signal } = {}) {
    if (this.#handlers.size === 0) throw new TypeError("there is no handler: register one with worker.handle('queue', …)");
    const stop = () => this.stop();
    signal?.addEventListener('abort', stop, { once: true });
    if (signal?.aborted) stop();
    const signals = ['SIGTERM', 'SIGINT'];
    signals.forEach((name) => process.once(name, stop));
    try {
      const loops = Promise.all(Array.from({ length: this.concurrency }, () => this.#loop()));
      const stopped = new Promise((resolve) => {
        if (this.#stopping.signal.aborted) resolve();
        this.#stopping.signal.addEventListener('abort', resolve, { once: true });
      });
      await Promise.race([loops, stopped]);
      // Those that wait for jobs must have ended, or they would take what is given back.
      const late = new AbortController();
      await Promise.race([loops, timer(Math.max(this.grace, WAIT + 500), late.signal)]);
      late.abort();
      if (this.#held.size > 0) await this.disque.nack([...this.#held]);
    } finally {
      signals.forEach((name) => process.off(name, stop));
      signal?.removeEventListener('abort', stop);
      this.disque.close();
    }
    if (this.#failure) throw this.#failure;
  }

  async #loop() {
    const queues = [...this.#handlers.keys()];
    const { signal } = this.#stopping;
    let failures = 0;
    while (!signal.aborted) {
      if (failures > 0) await pause(Math.min(LONGEST_PAUSE, SHORTEST_PAUSE * 2 ** Math.min(failures - 1, 20)));
      let jobs;
      try {
        jobs = await this.disque.fetch(queues, { timeout: WAIT });
      } catch (error) {
        if (error instanceof Refused && ['NOAUTH', 'WRONGPASS', 'NOPERM'].includes(error.code)) {
          // Waiting does not mend this.
          this.#failure = error;
          return this.stop();
        }
        this.#tell(error);
        failures++;
        continue;
      }
      for (const job of jobs) {
        try {
          if (signal.aborted) await this.disque.enqueue(job.id);
          else failures = (await this.#work(job)) ? 0 : failures + 1;
        } catch (error) {
          // It may be delivered again, since its end could not be told.
          this.#tell(error, job);
        }
      }
    }
  }

  /** Whether the handler did it. */
  async #work(job) {
    this.#held.add(job.id);
    let result;
    const stopRenewing = this.#renew(job);
    try {
      const handler = async () => (result = refuseGenerator(await this.#handlers.get(job.queue)(job)));
      await this.#around.reduceRight((next, hook) => async () => refuseGenerator(await hook(job, next)), handler)();
    } catch (error) {
      if (!this.#held.has(job.id)) return false;
      if (error instanceof TryAgain) {
        await job.nack({ delay: error.delay, reason: error.message || undefined });
        return true;
      }
      this.#tell(error, job);
      const reason = `${error?.name ?? 'Error'}: ${error?.message ?? error}`.replaceAll('\n', ' ').slice(0, 500);
      if (error instanceof GiveUp) {
        await this.#bury(job, reason);
        return true;
      }
      await job.nack({ reason });
      return false;
    } finally {
      stopRenewing();
      this.#held.delete(job.id);
    }
    if (typeof result === 'string' || Buffer.isBuffer(result)) await this.disque.complete(job.id, result, { token: job.token });
    else await job.ack();
    return true;
  }

  async #bury(job, reason) {
    try {
      await job.nack({ dead: true, reason });
    } catch (error) {
      if (!(error instanceof Unsupported)) throw error;
      await this.disque.add(`${job.queue}.dead`, job.body, { attributes: job.attributes });
      await job.ack();
    }
  }

  /** Renews the lease of a job until the returned function is called. */
  #renew(job) {
    // A plain timer: an AbortController for each job costs more than a short job does.
    let ended = false;
    const renew = async () => {
      let wait;
      try {
        // Half of the lease is left for tries that fail. A job that is delivered once has none.
        wait = (await job.working()) / 2;
      } catch (error) {
        if (!ended) this.#tell(error, job);
        wait = error instanceof Refused ? 0 : 1000;
      }
      if (wait > 0 && !ended) next = setTimeout(renew, wait);
    };
    let next = setTimeout(renew, FIRST_RENEWAL);
    return () => {
      ended = true;
      clearTimeout(next);
    };
  }

  /** An 'error' event without a listener would end the process. */
  #tell(error, job) {
    if (this.listenerCount('error') > 0) this.emit('error', error, job);
    else console.error('disque-client:', job ? `job ${job.id} of ${job.queue}:` : '', error instanceof DisqueError ? error.message : error);
  }
}

/** Waits, and keeps no process alive; ends early when the signal aborts. */
function timer(ms, signal) {
  return new Promise((resolve) => {
    const id = setTimeout(resolve, ms);
    signal.addEventListener('abort', () => (clearTimeout(id), resolve()), { once: true });
  });
}
