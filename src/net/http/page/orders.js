// What an operator can do to jobs and queues: each deed is asked about before it is done, in words that say what will happen.

import { forgetAnswers } from './slow.js';
import { stateName } from './states.js';
import { ask, count, counted, el, fault, make } from './words.js';

/** For each state its actions: operation, button, and consequence. */
const DEEDS = {
  waiting: [['end', 'Delete', 'This cannot be undone.']],
  working: [
    ['queue', 'Requeue', 'A job that a worker is still running may run twice.'],
    ['end', 'Cancel', 'Workers notice this when they extend their lease.'],
  ],
  retrying: [['queue', 'Retry', 'This skips the remaining backoff.'], ['end', 'Delete', 'This cannot be undone.']],
  delayed: [['queue', 'Run', 'This skips the remaining delay.'], ['end', 'Delete', 'This cannot be undone.']],
  dead: [['queue', 'Redrive', 'Dead letters return to their original queue.'], ['end', 'Delete', 'This cannot be undone.']],
};

/** So many IDs fit into the body of one request. */
const IDS_PER_REQUEST = 200;
/** Deleting more jobs than this requires typing their number. */
const MOST_DELETED_BY_CLICK = 10;

/** Does it if the person says yes. `act` returns what to tell then, and gets a function that shows its progress.
 * A question that `destroys` something is red. With `typed`, the person must also enter that number. */
export function question(text, verb, act, { destroys = false, typed = null } = {}) {
  const yes = make('button', { type: 'button', class: destroys ? 'yes danger' : 'yes' }, verb);
  const no = make('button', { type: 'button', autofocus: '' }, 'Back');
  const buttons = make('div', { class: 'actions' }, no, yes);
  const parts = [make('p', destroys ? { class: 'notice bad' } : {}, text)];
  if (typed !== null) {
    const input = make('input', { name: 'count', inputmode: 'numeric', autocomplete: 'off', autofocus: '' });
    input.addEventListener('input', () => { yes.disabled = input.value.replace(/[\s,.]/g, '') !== String(typed); });
    input.addEventListener('keydown', (event) => { if (event.key === 'Enter') yes.click(); });
    yes.disabled = true;
    parts.push(make('label', {}, `Type ${typed} to confirm`, input));
  }
  no.addEventListener('click', () => el('question').close());
  yes.addEventListener('click', async () => {
    yes.disabled = true;
    try {
      tell(await act((progress) => { yes.textContent = progress; no.textContent = 'Stop'; }));
      // After Stop, the dialog may already show another question.
      if (yes.isConnected) el('question').close();
    } catch (error) {
      [yes.disabled, yes.textContent, no.textContent] = [false, verb, 'Back'];
      buttons.after(fault(error));
    }
  });
  el('question').replaceChildren(...parts, buttons);
  el('question').showModal();
}

let forgetting;
/** Says for a while what was done. */
export function tell(text) {
  clearTimeout(forgetting);
  el('told').textContent = text;
  forgetting = setTimeout(() => { el('told').textContent = ''; }, 15000);
}

/** Sets the double-submit cookie, which proves the origin behind a proxy that rewrites the Host header. */
function csrfToken() {
  const known = document.cookie.match(/(?:^|; )disque-csrf=([0-9a-f]{32})/)?.[1];
  const token = known ?? Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');
  document.cookie = `disque-csrf=${token}; SameSite=Strict`;
  return token;
}

/** Has the server do something. */
export async function post(path, wish) {
  const headers = { 'Content-Type': 'application/json', 'X-Disque-Action': csrfToken() };
  return ask(path, { method: 'POST', headers, signal: AbortSignal.timeout(90000), body: JSON.stringify(wish) }).catch((error) => {
    // A proxy answers 502 or 504 if it has lost the server's reply.
    const isLost = [undefined, 502, 504].includes(error.cause);
    throw isLost ? new Error('No reply has arrived, so the action may or may not have been carried out.') : error;
  });
}

/** The target of an action on jobs that are on the page. Each of `jobs` is an ID with its queue. */
export const knownJobs = (jobs, suffix, subject) => ({ suffix, list: async () => ({ jobs, suffix, subject }) });

/** Returns what an action on all of `jobs` applies to. It leaves prepared jobs to their producers, and dependent jobs too if
 * it `skipsWaits`. `more` counts the matches beyond `jobs`, and `describe` words a number of jobs. */
function allOf(skipsWaits, jobs, more, describe) {
  const prepared = jobs.filter((job) => job.prepared).length;
  const taken = jobs.filter((job) => !job.prepared && !(job.dependent && skipsWaits));
  const dependent = jobs.length - taken.length - prepared;
  const left = [dependent > 0 && `${counted(dependent, 'job')} waiting for other jobs`, prepared > 0 && counted(prepared, 'prepared job')].filter(Boolean);
  const note = left.length > 0 ? `Left alone: ${left.join(' and ')}.` : undefined;
  if (taken.length === jobs.length + more) return { jobs, suffix: `all ${count(jobs.length)}`, subject: describe(jobs.length) };
  return { jobs: taken, suffix: count(taken.length), subject: `${count(taken.length)} of the ${describe(jobs.length + more)}`, note };
}

/** The target of an action on all matches of a search, if they are all on the page. */
export const listedJobs = (jobs, suffix, describe) => ({ suffix, list: async (skipsWaits) => allOf(skipsWaits, jobs, 0, describe) });

/** Converts the server's list of IDs to the jobs of an action. */
export function listedIds(queue, answer) {
  const [snoozed, prepared] = [new Set(answer.snoozed), new Set(answer.prepared)];
  // Only the order of creation matters.
  const created = new Map(answer.dependent.map((id, position) => [id, position]));
  return answer.ids.map((id) => ({ queue, id, snoozed: snoozed.has(id), dependent: created.has(id), created: created.get(id), prepared: prepared.has(id) }));
}

/** The target of an action on all matches of a search, which has the parameters `query`. Their IDs are listed before the
 * question is asked, so that it describes exactly the jobs that are affected. */
export function matchingJobs(queue, query, suffix, describe) {
  const list = async (skipsWaits) => {
    const answer = await ask(`api/job-ids?${query}`, { signal: AbortSignal.timeout(90000) });
    return allOf(skipsWaits, listedIds(queue, answer), answer.more, describe);
  };
  return { suffix, list };
}

/** Warns that running `jobs` skips dependencies, if it does. */
function dependencyWarning(jobs) {
  const dependent = jobs.filter((job) => job.dependent).length;
  return dependent > 0 && `It also skips dependencies: ${counted(dependent, 'job')} will no longer wait for other jobs.`;
}

/** Warns that deleting callbacks leaves their batches, if `jobs` has any. */
function batchWarning(jobs) {
  const callbacks = jobs.filter((job) => job.dependent).length;
  return callbacks > 0 && `The jobs for which ${counted(callbacks, 'callback')} ${callbacks === 1 ? 'waits' : 'wait'} run on. To end them too, use Cancel batch on a callback's page.`;
}

/** Splits jobs into the parts that one request can name. Jobs that wait for others come first, the newest first, because
 * deleting their members in an earlier request would start them. Their dead letters come last, the oldest first, because a
 * redriven job waits only for the members that are already redriven. */
function requestsFor(jobs, shownState) {
  // A snoozed job is shown as delayed, but commands know it as retrying.
  const stateOf = (job) => (job.snoozed && shownState === 'delayed' ? 'retrying' : shownState);
  const keyed = jobs.map((job) => ({ ...job, key: JSON.stringify([job.queue, stateOf(job)]) }));
  const dependent = keyed.filter((job) => job.dependent).sort((a, b) => a.created - b.created);
  const others = keyed.filter((job) => !job.dependent).sort((a, b) => a.key.localeCompare(b.key));
  const ordered = shownState === 'dead' ? [...others, ...dependent] : [...dependent.reverse(), ...others];
  const requests = [];
  for (const [at, job] of ordered.entries()) {
    if (ordered[at - 1]?.key !== job.key || requests.at(-1).ids.length === IDS_PER_REQUEST) requests.push({ queue: job.queue, state: stateOf(job), ids: [] });
    requests.at(-1).ids.push(job.id);
  }
  return requests;
}

/** Applies an operation to those of `jobs` that are still in `state`, until the question is closed. Returns what to tell. */
export async function apply(order, verb, state, jobs, showProgress) {
  const asked = el('question').firstChild;
  let [sent, done, partial] = [0, 0, undefined];
  try {
    for (const request of requestsFor(jobs, state)) {
      if (!el('question').open || !asked.isConnected) return `${verb}: stopped after ${counted(done, 'job')}.`;
      if (sent > 0) showProgress(`${count(sent)} of ${count(jobs.length)}…`);
      const answer = await post('api/order', { ...request, order });
      forgetAnswers();
      [sent, done, partial] = [sent + request.ids.length, done + answer.jobs, answer.partial ?? partial];
    }
    if (partial !== undefined) throw new Error(partial);
  } catch (error) {
    throw done === 0 ? error : new Error(`${error.message} (after ${counted(done, 'job')})`);
  }
  return `${verb}: ${counted(done, 'job')}.${done < sent ? ` Skipped: ${count(sent - done)}, no longer ${stateName(state)} or not eligible.` : ''}`;
}

let isListing = false;

/** Lists the jobs of an action, and passes them to `confirm`, which asks the question. */
export async function confirmListed(list, confirm) {
  if (isListing) return;
  isListing = true;
  document.body.classList.add('busy');
  const listed = await list().catch((error) => tell(error.message));
  isListing = false;
  document.body.classList.remove('busy');
  // A question that was opened meanwhile must not be replaced under the pointer.
  if (listed !== undefined && !el('question').open) confirm(listed);
}

/** Buttons that apply to the jobs of `target`, which is from `knownJobs`, `listedJobs` or `matchingJobs`.
 * `may` has the operations that the user is allowed. */
export function orderButtons(state, target, after, may) {
  const buttons = (DEEDS[state] ?? []).filter(([order]) => may[order]).map(([order, verb, consequence]) => {
    const destroys = order === 'end';
    const skipsWaits = !destroys && state === 'delayed';
    const button = make('button', { type: 'button', 'data-order': order, class: destroys ? 'danger' : '' }, `${verb} ${target.suffix}`);
    const confirm = ({ jobs, suffix, subject, note }) => {
      if (jobs.length === 0) return tell(note ?? 'No such job is left.');
      const typed = destroys && jobs.length > MOST_DELETED_BY_CLICK ? jobs.length : null;
      const act = (showProgress) => apply(order, verb, state, jobs, showProgress).finally(after);
      const sentences = [`${verb} ${subject}?`, consequence, skipsWaits && dependencyWarning(jobs), destroys && state === 'delayed' && batchWarning(jobs), note];
      return question(sentences.filter(Boolean).join(' '), `${verb} ${suffix}`, act, { destroys, typed });
    };
    button.onclick = () => confirmListed(() => target.list(skipsWaits), confirm);
    return button;
  });
  return buttons.length === 0 ? [] : [make('div', { class: 'actions', role: 'group', 'aria-label': 'Actions' }, ...buttons)];
}
