// Jobs of all nodes: lists of those in one state, and one job with all that is known of it.

import { firstFailure, historySection, lastError } from './attempts.js';
import { fieldRows, moment } from './fields.js';
import { button, pauseFor } from './forms.js';
import { prettyPrint } from './json.js';
import { orderButtons, pauseButtons } from './orders.js';
import { cards, pauseWords } from './queues.js';
import * as selection from './selection.js';
import { ask, coded, count, counted, decoded, el, fault, length, make, shown, size, span } from './words.js';

const SHOWN = 50;
const MOST = 500;

/** The states in the order of the tabs: word, heading, and the field of a queue that counts them. */
export const STATES = [
  ['waiting', 'Waiting', 'waiting'],
  ['working', 'Working', 'working'],
  ['retrying', 'Retrying', 'retrying'],
  ['delayed', 'Delayed', 'delayed'],
  ['dead', 'Dead', 'dead'],
  ['done', 'Done', null],
];

/** What is shown: the queue as it stands in the address, if any, the state and the text that is looked for. */
export const view = { queue: null, state: 'waiting', find: '', order: '', limit: SHOWN };

export function path() {
  const parts = [`state=${view.state}`, `limit=${view.limit}`, `order=${view.order}`];
  if (view.find !== '') parts.push(`find=${encodeURIComponent(view.find)}`);
  if (view.queue !== null) parts.push(`queue=${view.queue}`);
  return `api/jobs?${parts.join('&')}`;
}

const extra = (job, wanted) => job.extras.find(([name]) => name === wanted)?.[1];

/** What a job waits for, or what became of it. */
function when(job, now) {
  const left = Math.max(0, job.at - now);
  const past = Math.max(0, now - job.at);
  switch (job.state) {
    case 'delayed': return `in ${span(left)}`;
    case 'retrying': return `retry in ${span(left)}`;
    case 'working': return job.retry === 0 ? `for ${span(past)} at most` : left > 0 ? `${span(left)} left` : 'lease expired';
    case 'done': return `${extra(job, 'ended') ?? 'ended'} ${span(past)} ago`;
    default: return `${letterOf(job) === undefined ? '' : 'dead-lettered '}${span(past)} ago`;
  }
}

let listed = { matches: 0, jobs: [], mayUseAllQueues: false };

/** The search that finds one job. It names the queue, because a tenant may not search all of them. */
const searchFor = (job, state) => ({ queue: state === 'dead' ? letterOf(job).from : job.queue, find: job.id });

/** The buttons for the selected jobs, or else for all that match. */
function drawActions() {
  const { matches, jobs, mayUseAllQueues } = listed;
  const { state, find } = view;
  const ids = selection.ids();
  const key = JSON.stringify([view.queue, state, find, ids]);
  // A changing count must not replace a button that is about to be pressed.
  if (el('orders').dataset.key === key && el('orders').matches(':hover, :focus-within')) return;
  el('orders').dataset.key = key;
  el('bulk').hidden = state === 'done' || jobs.length === 0;
  const queue = view.queue === null ? null : decoded(view.queue);
  let buttons = [];
  if (ids.length > 0) {
    const searches = jobs.filter((job) => ids.includes(job.id)).map((job) => searchFor(job, state));
    buttons = orderButtons(state, searches, `${count(ids.length)} selected`, counted(ids.length, 'selected job'), () => { selection.clear(); lookAgain(); });
  } else if (queue === null ? mayUseAllQueues : !shown(queue).endsWith('*')) { // a command could read such a name as a pattern
    const subject = `${counted(matches, `${state} job`)} of ${queue === null ? 'all queues' : shown(queue)}${find === '' ? '' : ` matching “${find}”`}`;
    buttons = orderButtons(state, [{ queue, find }], `all ${count(matches)}`, subject, lookAgain);
  }
  el('orders').replaceChildren(...buttons);
}

const NO_JOBS = {
  done: 'No completed jobs are recorded. KEEP retains the outcome of a job.',
  doneInQueue: 'No completed job is recorded with this queue. Records that name no queue are listed under Done of all queues.',
};

export function draw({ now, matches, jobs }, queue, nodes, lines, mayUseAllQueues) {
  const [, heading] = STATES.find(([state]) => state === view.state);
  el('jobs-title').textContent = view.queue === null ? `${heading} jobs` : shown(decoded(view.queue));
  drawQueue(queue, nodes, lines, now);
  const focused = document.activeElement?.closest?.('#jobs .job');
  const focusedTag = document.activeElement?.tagName;
  const rows = jobs.map((job) => row(job, now));
  if (rows.length === 0) {
    const none = view.state === 'done' ? NO_JOBS[view.queue === null ? 'done' : 'doneInQueue'] : `No ${view.state} jobs.`;
    rows.push(make('p', { class: 'empty soft' }, view.find === '' ? none : `No ${view.state} jobs match “${view.find}”.`));
  }
  el('jobs').replaceChildren(...rows);
  if (focused) rows.find((row) => row.dataset.id === focused.dataset.id)?.querySelector(focusedTag)?.focus({ preventScroll: true });
  listed = { matches, jobs, mayUseAllQueues };
  selection.setListed(jobs.map((job) => job.id));
  drawActions();
  const all = view.find === '' ? '' : ` with “${view.find}”`;
  el('jobs-shown').textContent = matches > jobs.length ? `${count(jobs.length)} of ${counted(matches, 'job')}${all}` : `${counted(matches, 'job')}${all}`;
  el('jobs-more').hidden = jobs.length >= matches || view.limit >= MOST;
}

function row(job, now) {
  const tries = Number(letterOf(job)?.deliveries ?? job.nacks + job.additional_deliveries);
  const about = [];
  const queue = letterOf(job)?.from ?? job.queue ?? job.ended_in;
  if (view.queue === null && queue !== null) about.push(make('span', { class: 'queue' }, shown(queue)));
  if (tries > 0) about.push(make('span', {}, counted(tries, 'failed attempt')));
  about.push(...firstFailure(job.history, now));
  if (extra(job, 'progress') !== undefined) about.push(make('span', {}, shown(extra(job, 'progress')).slice(0, 200)));
  const error = lastError(job) || letterOf(job)?.reason;
  if (error !== undefined) about.push(make('span', { class: 'bad' }, shown(error).slice(0, 200)));
  if (extra(job, 'key') !== undefined) about.push(make('span', { class: 'soft' }, `key ${shown(extra(job, 'key'))}`));
  // Traces are for machines; the job itself shows them.
  const attributes = (extra(job, 'attributes') ?? []).filter(([name]) => name !== 'traceparent' && name !== 'tracestate');
  for (const [name, value] of attributes) about.push(make('span', { class: 'soft' }, `${shown(name)}=${shown(value)}`));
  const body = job.state === 'done' ? job.id : shown(job.body).slice(0, 200) || '(empty body)';
  const link = make('a', { class: 'row', href: `#job=${job.id}` },
    make('span', { class: 'mono' }, body), make('span', { class: 'when' }, when(job, now)), make('span', { class: 'about' }, ...about));
  return make('div', { class: 'job', 'data-id': job.id }, ...(view.state === 'done' ? [] : [selection.checkbox(job.id)]), link);
}

/** The story of a dead letter: where it comes from, why, and since when. */
function letterOf(job) {
  const story = extra(job, 'dead-letter');
  return story === undefined ? undefined : Object.fromEntries(story);
}

function drawQueue(queue, nodes, lines, now) {
  el('jobs-range').hidden = queue === null;
  if (queue === null) return el('queue-facts').replaceChildren();
  const scrolled = el('queue-facts').querySelector('.cards')?.scrollLeft ?? 0;
  const drawings = lines === null ? [] : [make('div', { class: 'cards' }, ...cards(now, queue, lines, shown(queue.name)))];
  const facts = [];
  if (queue.age !== null) facts.push(`oldest job ${span(queue.age)}`);
  facts.push(counted(queue.workers, 'idle worker'), `${count(queue.ended.acknowledged)} acknowledged`);
  for (const [reason, text] of [['distributed', 'published'], ['expired', 'expired'], ['dead', 'dead-lettered'], ['deleted', 'deleted'], ['evicted', 'evicted']]) {
    if (queue.ended[reason] > 0) facts.push(`${count(queue.ended[reason])} ${text}`);
  }
  const pause = pauseWords(queue, nodes);
  const pauses = pauseButtons(queue, lookAgain);
  pauses.append(button('Pause for…', 'pause-for', () => pauseFor(queue.name, lookAgain)));
  el('queue-facts').replaceChildren(
    make('p', { class: 'soft' }, ...(pause === '' ? [] : [make('span', { class: 'badge warn' }, pause), ' ']), facts.join(' · ')),
    pauses, ...drawings);
  for (const drawing of drawings) drawing.scrollLeft = scrolled;
}

// ---- One job ---------------------------------------------------------------------------------------------------------

export async function open(codedId) {
  el('detail-title').textContent = 'Job';
  try {
    const { now, job, nodes } = await ask(`api/job?id=${codedId}`);
    el('detail-title').textContent = (job.queue ?? job.ended_in) === null ? 'Completed job' : `Job in ${shown(job.queue ?? job.ended_in)}`;
    const state = letterOf(job) === undefined ? job.state : 'dead';
    const again = () => { el('detail').close(); lookAgain(); };
    el('detail-body').replaceChildren(...orderButtons(state, [searchFor(job, state)], 'job', 'this job', again), ...drawOne(job, nodes, now));
  } catch (error) {
    el('detail-body').replaceChildren(fault(error));
  }
  if (!el('detail').open) el('detail').showModal();
}

/** A dead letter counts its own redeliveries, and a zero would seem to contradict its history. */
function redeliveries(job) {
  if (letterOf(job) !== undefined && job.nacks + job.additional_deliveries === 0) return [];
  return [['Redeliveries', `${job.nacks} after NACK, ${job.additional_deliveries} for other reasons`]];
}

function drawOne(job, nodes, now) {
  const pairs = [
    ['State', letterOf(job) !== undefined && job.state === 'waiting' ? 'dead' : `${job.state}, ${when(job, now)}`],
    ['Replicas', nodes.map(([node, state]) => `${node.slice(0, 8)} ${state}`).join(', ')],
  ];
  if (job.queue !== null) {
    pairs.push(
      [letterOf(job) === undefined ? 'Created' : 'Dead-lettered', moment(job.created, now)],
      ...redeliveries(job),
      ['Retry', job.retry === 0 ? 'never: at most once' : span(job.retry)],
      ['Expires in', span(Math.max(0, job.expires - now))],
    );
  }
  if (job.delay > 0) pairs.push(['Delay', span(job.delay)]);
  for (const [name, value] of job.extras) {
    if (name === 'last-error' || name === 'result') continue;
    pairs.push(...fieldRows(name, value, now));
  }
  const list = make('dl', { class: 'facts' });
  for (const [name, value] of pairs) list.append(make('dt', {}, name), make('dd', {}, value));
  const parts = [make('p', { class: 'mono id' }, job.id), list, ...historySection(job.history, now)];
  const error = extra(job, 'last-error');
  if (error !== undefined) {
    // The server cuts long errors, perhaps inside a character. The rest is still text.
    const text = typeof error === 'string' ? prettyPrint(error) : shown(error).replaceAll('\\x0a', '\n');
    parts.push(make('h3', {}, 'Last error'), make('pre', { tabindex: '0', class: text.trim().includes('\n') ? 'trace' : '' }, text));
  }
  if (extra(job, 'result') !== undefined) parts.push(make('h3', {}, 'Result'), make('pre', { tabindex: '0' }, shownBody(extra(job, 'result'))));
  if (job.queue !== null) {
    const told = length(job.body);
    const note = told < job.size ? `, the first ${size(told)}` : typeof job.body === 'string' ? '' : ', binary';
    parts.push(make('h3', {}, `Body, ${size(job.size)}${note}`), make('pre', { tabindex: '0' }, shownBody(job.body)));
  }
  return parts;
}

function shownBody(body) {
  return typeof body === 'string' ? prettyPrint(body) : shown(body);
}

/** Where a list with this state and text has its address. */
export function address(state, find = '') {
  const parts = [];
  if (view.queue !== null) parts.push(`queue=${view.queue}`);
  if (state !== 'waiting' || view.queue === null) parts.push(`state=${state}`);
  if (find !== '') parts.push(`find=${coded(find)}`);
  return `#${parts.join('&')}`;
}

let lookAgain = async () => {};

/** Sees to the controls; `look` asks the server anew. */
export function begin(look) {
  lookAgain = look;
  selection.begin(drawActions);
  el('jobs-find').addEventListener('input', () => {
    Object.assign(view, { find: el('jobs-find').value, limit: SHOWN });
    // The address says what is shown, for a colleague or for later.
    history.replaceState(null, '', address(view.state, view.find));
    look();
  });
  el('jobs-order').addEventListener('change', () => { view.order = el('jobs-order').value; look(); });
  el('jobs-more').addEventListener('click', () => { view.limit = Math.min(MOST, view.limit * 3); look(); });
}

/** Shows what an address says. */
export function show({ queue = null, state = 'waiting', find = '' }) {
  const before = address(view.state, view.find);
  const known = STATES.some(([word]) => word === state) ? state : 'waiting';
  const text = shown(decoded(find));
  Object.assign(view, { queue, state: known, find: find === '' ? '' : text, limit: SHOWN });
  el('jobs-find').value = view.find;
  if (address(view.state, view.find) === before) return;
  // Until the new list arrives, the old one must not be acted on.
  selection.clear();
  el('bulk').hidden = true;
  el('jobs').replaceChildren();
  delete el('orders').dataset.key;
}
