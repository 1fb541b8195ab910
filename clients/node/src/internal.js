// Keys of what the modules of this package share with each other, and hide from applications.

'use strict';

/** The `Cluster` of a client. */
const CLUSTER = Symbol('cluster');
/** The `GroupOrder` of a client. */
const GROUP_ORDER = Symbol('groupOrder');
/** In options: the words that mark the job as a task's, and that replace defaults of tasks. */
const TASK_WORDS = Symbol('taskWords');
/** What a job shares with its delivery. */
const STATE = Symbol('state');
/** In options: the node to which a command should go. */
const ROUTE = Symbol('route');
/** In the options of a call that a task makes: its `deadline`, and for `add` the `window` of a generated key and what a callback runs `after`. */
const CALL = Symbol('call');
/** The options and the schema of a task. */
const DECLARATION = Symbol('declaration');
/** A function of a task's successor, which resolves to the body and the options of its job. */
const PREPARE = Symbol('prepare');
/** In the options of `Worker.run`: the link to the supervisor. */
const SUPERVISOR = Symbol('supervisor');
/** A method of `Worker` that returns the functions to run a task's job without a server. */
const RUN_HERE = Symbol('runHere');
/** A method of a task whose steps, for `runSteps`, return the body and the stated options of a job, without a server. */
const SERIALIZE = Symbol('serialize');
/** The `Services` of a `Worker`. */
const SERVICES = Symbol('services');
/** A method of `Worker` that gives an error to its listeners, or logs it. */
const REPORT = Symbol('report');
/** An option of `fetch`: its words are pairs such as `QUEUE name`, which take the place of FROM. */
const IS_LIST = Symbol('isList');
/** An option of `fetch`: the caller gives up the callbacks whose batches have failed, so that its hooks see them. */
const IS_WORKER = Symbol('isWorker');
/** Whether a successor waits for other jobs. */
const HAS_MEMBERS = Symbol('hasMembers');

/**
 * @typedef {object} TaskRecorder Takes the place of the server for all tasks, during a test.
 * @property {(queue: string, bodies: string[], options: Record<string, any>) => Promise<string[]>} add
 * @property {(queue: string, id: string) => { id: string, queue: string }} handle
 * @property {(id: string) => boolean} has
 * @property {(command: 'ENQUEUE' | 'CANCEL', id: string) => boolean} apply Returns whether the command counts the job.
 * @property {(queue: string) => void} refusePlainJob
 * @property {object} owner
 */

/** @type {{ current?: TaskRecorder }} */
const CAPTURE = {};

module.exports = {
  CLUSTER,
  TASK_WORDS,
  GROUP_ORDER,
  STATE,
  ROUTE,
  CALL,
  DECLARATION,
  PREPARE,
  SUPERVISOR,
  RUN_HERE,
  SERIALIZE,
  SERVICES,
  REPORT,
  IS_LIST,
  IS_WORKER,
  HAS_MEMBERS,
  CAPTURE,
};
