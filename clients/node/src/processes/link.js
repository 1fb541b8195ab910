// A worker's side of the connection to its supervisor.
//
// The worker reports each job before the job can run, so the supervisor knows what to give back if the process dies.

'use strict';

const { deliveryNumber } = require('../attempts.js');
const { Job } = require('../client.js');
const { Snooze } = require('../errors.js');
const { CLUSTER, STATE } = require('../internal.js');
const { knownNodes } = require('../portable.js');
const { PROCESS_DIED, RUN_ALONE } = require('../tasks/limits.js');
const { atMost } = require('../timing.js');
const { sendReport } = require('./protocol.js');

/** While all isolators are busy, the pause of a suspect grows by the first time with each delivery, up to the second. */
const ISOLATION_PAUSES = [200, 5000];

/**
 * @typedef {{ id: string, queue: string, token: number, isTask: boolean }} HeldJob
 * @typedef {{ id: string, token: number, row: [string, string, Buffer, ...unknown[]], host: string, port: number }} Suspect `row` is the job as GETJOB returns it.
 * @typedef {{ type: 'stop' } | { type: 'isolation', id: string, isTaken: boolean } | { type: 'suspect', suspect: Suspect }} Order
 * @typedef {(
 *   | { type: 'ready', connection?: import('../portable.js').Connection, grace: number }
 *   | { type: 'scheduled' }
 *   | { type: 'heartbeat' }
 *   | { type: 'nodes', known: import('../portable.js').KnownNode[] }
 *   | { type: 'hold', jobs: HeldJob[] }
 *   | { type: 'begin', id: string, timeLimit?: number, isAlone: boolean }
 *   | { type: 'end', id: string }
 *   | { type: 'stuck', id: string }
 *   | { type: 'isolate', suspect: Suspect }
 *   | { type: 'release', id: string, token: number }
 *   | { type: 'retire', why: string }
 *   | { type: 'fail' }
 * )} Report
 *   `hold` and `release` enclose the lease of a job. `begin` and `end` enclose a handler that has a time limit or runs alone.
 *   `stuck` replaces `end` if the handler ignores its time limit. After `retire` the process fetches no more jobs.
 *   `isolate` asks for an isolator, and the order `isolation` answers it.
 */

class SupervisorLink {
  /** How many more jobs this process may fetch. */
  quota;
  #maxTasks;
  #maxMemory;
  /** @type {unknown} The list of members that was last reported. The client replaces it whenever it asks the cluster. */
  #members;
  /** @type {Map<string, (isTaken: boolean) => void>} By the ID of each suspect for which the supervisor's answer is due. */
  #onAnswer = new Map();
  /** @type {Suspect[]} */
  #suspects = [];
  #onSuspect = () => {};

  /** @param {import('./worker-process.js').ProcessSettings} settings */
  constructor({ maxTasks = Infinity, maxMemory, appliesSchedules, isIsolator, threadFile }) {
    this.threadFile = threadFile;
    this.quota = this.#maxTasks = maxTasks;
    this.#maxMemory = maxMemory;
    this.appliesSchedules = appliesSchedules;
    /** An isolator fetches nothing. It runs the suspects that the supervisor hands over, one at a time. */
    this.isIsolator = isIsolator;
  }

  /** @param {Order} order */
  receive(order) {
    if (order.type === 'isolation') this.#onAnswer.get(order.id)?.(order.isTaken);
    if (order.type !== 'suspect') return;
    this.#suspects.push(order.suspect);
    this.#onSuspect();
  }

  /**
   * Resolves when an isolator has taken a suspect. If all are busy, throws `Snooze`: the job waits in the server, not in a slot.
   *
   * @param {Job} job
   * @param {Buffer} body As it was fetched.
   */
  async isolate(job, body) {
    const { id, queue, token, nacks, additionalDeliveries } = job;
    const { host, port } = job[STATE].node;
    const attributes = Object.entries(job.attributes).flat();
    const details = { token, nacks, 'additional-deliveries': additionalDeliveries, attributes, attempt: job.failures + 1 };
    const answer = new Promise((resolve) => this.#onAnswer.set(id, resolve));
    this.send({ type: 'isolate', suspect: { id, token, row: [queue, id, body, ...Object.entries(details).flat()], host, port } });
    if (await answer.finally(() => this.#onAnswer.delete(id))) return;
    // The random delay keeps the suspects of one crash from asking at the same moment again.
    const delay = Math.min(ISOLATION_PAUSES[0] * deliveryNumber(job), ISOLATION_PAUSES[1]) * (0.2 + 0.8 * Math.random());
    throw new Snooze(`${PROCESS_DIED} ${RUN_ALONE}`, { delay });
  }

  /**
   * Takes the place of a fetch in an isolator.
   *
   * @param {import('../client.js').Disque} disque
   * @param {number} timeout
   */
  async takeSuspects(disque, timeout) {
    if (this.#suspects.length === 0) await atMost(new Promise((resolve) => (this.#onSuspect = () => resolve(undefined))), timeout);
    if (this.#suspects.length === 0) return [];
    const nodes = await disque[CLUSTER].discover();
    return this.#suspects.splice(0).map(({ row, host, port }) => {
      return new Job(disque, row, nodes.find((node) => node.host === host && node.port === port) ?? nodes[0]);
    });
  }

  send = sendReport;

  /** @param {import('../cluster.js').Cluster} cluster */
  shareNodes(cluster) {
    if (cluster.members !== this.#members) this.send({ type: 'nodes', known: knownNodes(cluster) });
    this.#members = cluster.members;
  }

  /** @param {HeldJob[]} jobs */
  async hold(jobs) {
    if (jobs.length === 0) return;
    if (jobs.length >= this.quota) this.retire(`it has fetched ${this.#maxTasks} jobs`);
    else this.quota -= jobs.length;
    await this.send({ type: 'hold', jobs });
  }

  /** @param {{ id: string, token: number }} job */
  release({ id, token }) {
    this.send({ type: 'release', id, token });
    if (this.#maxMemory === undefined) return;
    const used = process.memoryUsage.rss();
    if (used > this.#maxMemory) this.retire(`it uses ${Math.round(used / 2 ** 20)} MB of memory`);
  }

  /** The supervisor stops the worker when a replacement is ready. @param {{ id: string }} job */
  stuck({ id }) {
    this.send({ type: 'stuck', id });
  }

  /** Asks for a replacement. The worker finishes its jobs, and then stops. @param {string} why */
  retire(why) {
    if (this.quota > 0) this.send({ type: 'retire', why });
    this.quota = 0;
  }
}

module.exports = { SupervisorLink };
