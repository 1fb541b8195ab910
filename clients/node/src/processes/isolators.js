// Isolators: the extra processes in which suspects run alone, while the other processes keep fetching.
//
// A suspect is a job that may have killed a process. The process that has fetched it renews its lease until an isolator is ready.

'use strict';

/**
 * @typedef {import('./worker-process.js').WorkerProcess} WorkerProcess
 * @typedef {{ asker: WorkerProcess, suspect: import('./link.js').Suspect }} Request `asker` has fetched the suspect.
 */

/** There may be as many isolators as other processes, and at least so many: one long job must not hold up all suspects. */
const FEWEST_ISOLATORS = 2;
/** An isolator without a job is stopped after this time. */
const IDLE_TIMEOUT = 10_000;

/** @param {Request} request */
const refuse = ({ asker, suspect }) => asker.order({ type: 'isolation', id: suspect.id, place: 'nowhere' });

class Isolators {
  #limit;
  #spawn;
  /** @type {Map<WorkerProcess, { request?: Request, idleTimer?: NodeJS.Timeout }>} */
  #states = new Map();

  /**
   * @param {number} processes
   * @param {() => WorkerProcess | undefined} spawn Starts an isolator, if a process may start now.
   */
  constructor(processes, spawn) {
    this.#limit = Math.max(processes, FEWEST_ISOLATORS);
    this.#spawn = spawn;
  }

  /** Reserves an isolator for a suspect, or tells the asking process that all are busy. @param {Request} request */
  reserve(request) {
    const active = [...this.#states.keys()].filter(({ isRetiring }) => !isRetiring);
    const free = active.find((each) => !each.isBusy && !this.#states.get(each)?.request);
    const isolator = free ?? (active.length < this.#limit ? this.#spawn() : undefined);
    if (!isolator) return refuse(request);
    this.#states.set(isolator, { ...this.#states.get(isolator), request });
    this.assignOrStop(isolator);
  }

  /** Gives an isolator its suspect once it is ready, and stops it when no suspects come. @param {WorkerProcess} isolator */
  assignOrStop(isolator) {
    const state = this.#states.get(isolator);
    const isStarting = !isolator.isReady && !isolator.isRetiring;
    if (!state || isStarting) return;
    const { request } = state;
    state.request = undefined;
    if (request && isolator.isRetiring) refuse(request);
    else request?.asker.handOver(request.suspect, isolator);
    if (isolator.isBusy) {
      clearTimeout(state.idleTimer);
      state.idleTimer = undefined;
    } else {
      state.idleTimer ??= setTimeout(() => isolator.retire(), IDLE_TIMEOUT);
    }
  }

  /** @param {WorkerProcess} isolator One that has ended. */
  remove(isolator) {
    const { request, idleTimer } = this.#states.get(isolator) ?? {};
    this.#states.delete(isolator);
    clearTimeout(idleTimer);
    if (request) refuse(request);
  }
}

module.exports = { Isolators };
