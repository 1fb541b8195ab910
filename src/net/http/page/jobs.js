// Jobs of all nodes: lists of those in one state, and one job with all that is known of it.

import { orderButtons, pauseButtons } from './orders.js';
import { cards, pauseWords } from './queues.js';
import { ask, clock, coded, count, counted, decoded, el, fault, length, make, shown, size, span } from './words.js';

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
    case 'retrying': return `again in ${span(left)}`;
    case 'working': return job.retry === 0 ? `for ${span(past)} at most` : left > 0 ? `${span(left)} left` : 'time is over';
    case 'done': return `${extra(job, 'ended') ?? 'over'} ${span(past)} ago`;
    default: return `${span(past)} ago`;
  }
}

export function draw({ now, matches, jobs }, queue, nodes, lines) {
  const [, heading] = STATES.find(([state]) => state === view.state);
  const name = view.queue === null ? null : shown(decoded(view.queue));
  el('jobs-title').textContent = name ?? `${heading} jobs`;
  drawQueue(queue, nodes, lines, now);
  const where = name === null ? '' : `of ${name} `;
  const which = { waiting: 'that wait', working: 'that workers have', retrying: 'that wait for their next try', delayed: 'that wait for their time', dead: 'that were given up' }[view.state];
  const texts = view.find === '' ? '' : ` and contain “${view.find}”`;
  const wish = { queue: view.queue === null ? null : decoded(view.queue), state: view.state, find: view.find };
  // While somebody is about to press one, they stay as they are.
  if (!el('orders').matches(':hover, :focus-within')) el('orders').replaceChildren(...orderButtons(matches, `${where}${which}${texts}`, wish, lookAgain));
  const focused = document.activeElement?.closest?.('#jobs a')?.getAttribute('href');
  const rows = jobs.map((job) => row(job, now));
  if (rows.length === 0) {
    const none = { waiting: 'No job waits for a worker', working: 'No worker has a job', retrying: 'No job waits for its next try', delayed: 'No job waits for its time', dead: 'No job was given up', done: 'No job that is over is remembered; KEEP has the nodes remember how jobs ended' }[view.state];
    rows.push(make('p', { class: 'empty soft' }, `${none}${view.find === '' ? '' : ` with “${view.find}”`}.`));
  }
  el('jobs').replaceChildren(...rows);
  if (focused) document.querySelector(`#jobs a[href="${CSS.escape(focused)}"]`)?.focus();
  const all = view.find === '' ? '' : ` with “${view.find}”`;
  el('jobs-shown').textContent = matches > jobs.length ? `${count(jobs.length)} of ${counted(matches, 'job')}${all}` : `${counted(matches, 'job')}${all}`;
  el('jobs-more').hidden = jobs.length >= matches || view.limit >= MOST;
}

function row(job, now) {
  const tries = job.nacks + job.additional_deliveries;
  const about = [];
  if (view.queue === null && job.queue !== null) about.push(make('span', { class: 'queue' }, shown(letterOf(job)?.from ?? job.queue)));
  if (tries > 0) about.push(make('span', {}, `tried ${tries === 1 ? 'once' : `${count(tries)} times`}`));
  const error = extra(job, 'last-error') ?? letterOf(job)?.reason;
  if (error !== undefined) about.push(make('span', { class: 'bad' }, shown(error).split('\n').at(-1).slice(0, 200)));
  if (extra(job, 'key') !== undefined) about.push(make('span', { class: 'soft' }, `key ${shown(extra(job, 'key'))}`));
  // Traces are for machines; the job itself shows them.
  const attributes = (extra(job, 'attributes') ?? []).filter(([name]) => name !== 'traceparent' && name !== 'tracestate');
  for (const [name, value] of attributes) about.push(make('span', { class: 'soft' }, `${shown(name)}=${shown(value)}`));
  const body = job.state === 'done' ? job.id : shown(job.body).slice(0, 200) || '(empty body)';
  return make('a', { class: 'row', href: `#job=${job.id}` },
    make('span', { class: 'mono' }, body), make('span', { class: 'when' }, when(job, now)), make('span', { class: 'about' }, ...about));
}

/** The story of a dead letter: where it comes from, why, and since when. */
function letterOf(job) {
  const story = extra(job, 'dead-letter');
  return story === undefined ? undefined : Object.fromEntries(story);
}

function drawQueue(queue, nodes, lines, now) {
  if (queue === null) return el('queue-facts').replaceChildren();
  const drawings = lines === null || lines.waiting.length < 2 ? [] : [make('div', { class: 'cards' }, ...cards(now, queue, lines, shown(queue.name)))];
  const facts = [];
  if (queue.age !== null) facts.push(`the oldest job waits since ${span(queue.age)}`);
  facts.push(`${counted(queue.workers, 'worker')} idle`, `${count(queue.ended.acknowledged)} done`);
  for (const [reason, text] of [['expired', 'expired'], ['dead', 'given up'], ['deleted', 'deleted'], ['evicted', 'evicted']]) {
    if (queue.ended[reason] > 0) facts.push(`${count(queue.ended[reason])} ${text}`);
  }
  const pause = pauseWords(queue, nodes);
  el('queue-facts').replaceChildren(
    make('p', { class: 'soft' }, ...(pause === '' ? [] : [make('span', { class: 'badge warn' }, pause), ' ']), facts.join(' · ')),
    pauseButtons(queue, lookAgain), ...drawings);
}

// ---- One job ---------------------------------------------------------------------------------------------------------

export async function open(codedId) {
  el('detail-title').textContent = 'Job';
  try {
    const { now, job, nodes } = await ask(`api/job?id=${codedId}`);
    el('detail-title').textContent = `Job in ${job.queue === null ? 'a queue that is not known any more' : shown(job.queue)}`;
    const state = letterOf(job) === undefined ? job.state : 'dead';
    const again = () => { el('detail').close(); lookAgain(); };
    el('detail-body').replaceChildren(...orderButtons(1, null, { queue: null, state, find: job.id }, again), ...drawOne(job, nodes, now));
  } catch (error) {
    el('detail-body').replaceChildren(fault(error));
  }
  if (!el('detail').open) el('detail').showModal();
}

function drawOne(job, nodes, now) {
  const pairs = [
    ['State', `${job.state}, ${when(job, now)}`],
    ['Copies', nodes.map(([node, state]) => `${node.slice(0, 8)} ${state}`).join(', ')],
  ];
  if (job.queue !== null) {
    pairs.push(
      ['Created', `${clock(job.created)}, ${span(Math.max(0, now - job.created))} ago`],
      ['Deliveries again', `${job.nacks} after NACK, ${job.additional_deliveries} others`],
      ['Retry', job.retry === 0 ? 'never: at most once' : span(job.retry)],
      ['Forgotten in', span(Math.max(0, job.expires - now))],
    );
  }
  if (job.delay > 0) pairs.push(['Delay', span(job.delay)]);
  for (const [name, value] of job.extras) {
    if (name === 'last-error' || name === 'result') continue;
    const text = Array.isArray(value) ? value.map(([name, value]) => `${shown(name)} = ${shown(value)}`).join(', ') : typeof value === 'number' ? (name === 'ended-at' ? clock(value) : span(value)) : shown(value);
    pairs.push([name[0].toUpperCase() + name.slice(1).replace('-', ' '), text]);
  }
  const list = make('dl', { class: 'facts' });
  for (const [name, value] of pairs) list.append(make('dt', {}, name), make('dd', {}, value));
  const parts = [make('p', { class: 'mono id' }, job.id), list];
  for (const [name, title] of [['last-error', 'What the last worker said'], ['result', 'Result']]) {
    if (extra(job, name) !== undefined) parts.push(make('h3', {}, title), make('pre', { tabindex: '0' }, shownBody(extra(job, name))));
  }
  if (job.queue !== null) {
    const told = length(job.body);
    const note = told < job.size ? `, the first ${size(told)}` : typeof job.body === 'string' ? '' : ', not text';
    parts.push(make('h3', {}, `Body, ${size(job.size)}${note}`), make('pre', { tabindex: '0' }, shownBody(job.body)));
  }
  return parts;
}

function shownBody(body) {
  if (typeof body !== 'string') return shown(body);
  try {
    const value = JSON.parse(body);
    if (typeof value === 'object' && value !== null) return JSON.stringify(value, null, 2);
  } catch { /* not JSON: shown as it is */ }
  return body;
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
  const known = STATES.some(([word]) => word === state) ? state : 'waiting';
  const text = shown(decoded(find));
  Object.assign(view, { queue, state: known, find: find === '' ? '' : text, limit: SHOWN });
  el('jobs-find').value = view.find;
}
