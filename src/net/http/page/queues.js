// The queues of the cluster: the table, and numbers of all together.

import { coded, count, counted, el, make, rate, shown, span } from './words.js';
import { chart, perSecond, range } from './charts.js';
import { patch } from './patch.js';
import { pauseWords } from './pauses.js';
import { plot } from './plots.js';
import * as search from './search.js';
import { LISTS, stateName } from './states.js';
import { queueName, setText } from './tables.js';
import { waitBadge } from './waits.js';

const SHOWN = 100;
const MOST = 1000;

const DEFAULT_SORT = 'waiting';
const view = { sort: DEFAULT_SORT, limit: SHOWN };
const key = (name) => (typeof name === 'string' ? 's' + name : 'b' + name.base64);

/** The columns: heading, how to sort by it, what it means, and what stands there. Phones show what is not zero. */
const COLUMNS = [
  ['Queue', 'name', '', (queue) => queueName(queue.name)],
  ['Waiting', 'waiting', 'Jobs waiting for a worker', (queue) => count(queue.waiting)],
  ['Trend', '', '', (queue) => plot(queue.line, 'Waiting jobs in the selected time range')],
  ['Running', 'working', 'Jobs delivered and not yet acknowledged', (queue) => count(queue.working)],
  ['Retrying', 'retrying', 'Failed jobs in backoff', (queue) => count(queue.retrying)],
  ['Delayed', 'delayed', 'Jobs scheduled for later, snoozed, prepared, or waiting for other jobs', (queue) => count(queue.delayed)],
  ['Failed', 'dead', 'Dead letters', (queue) => count(queue.dead)],
  ['In / s', 'in', 'Jobs enqueued, including retries; for a topic, jobs published', (queue) => rate(queue.rates.in)],
  ['Out / s', 'out', 'Jobs delivered to workers', (queue) => rate(queue.rates.out)],
  ['Oldest', 'age', 'Age of the oldest waiting job', (queue) => (queue.age === null ? '–' : span(queue.age))],
  ['Idle connections', 'workers', 'Connections blocked in GETJOB; a worker has one for each thread', (queue) => count(queue.workers)],
];

export const path = () => `api/queues?sort=${view.sort}&limit=${view.limit}&range=${range}&find=${coded(search.view.conditions.find ?? '')}`;

export const currentAddress = () => search.addressOfView(...(view.sort === DEFAULT_SORT ? [] : [`sort=${view.sort}`]));

/** Shows what an address says. */
export function show({ sort }) {
  view.sort = sort && COLUMNS.some(([, known]) => known === sort) ? sort : DEFAULT_SORT;
  el('find').value = search.text();
}

export const addressOf = (name, state = 'waiting') => search.addressOfList(coded(name), state);

export function draw({ now, queues, total, found, totals, nodes, silent }, lines) {
  const find = search.text();
  patch(el('numbers'), ...cards(now, totals, lines));
  const rows = queues.map((queue) => row(queue, nodes));
  if (rows.length === 0) {
    const cell = make('td', { colspan: COLUMNS.length });
    if (silent > 0) cell.append(`The nodes that answered have no ${find === '' ? '' : 'such '}queue.`);
    else if (find !== '') cell.append(`No queue has “${find}” in its name.`);
    else cell.append('There are no queues yet. This adds a first job: ', make('code', {}, 'disque ADDJOB emails "welcome alice" 0'));
    rows.push(make('tr', { class: 'empty' }, cell));
  }
  patch(el('queues').tBodies[0], ...rows);
  const filtered = find === '' ? '' : ` with “${find}”`;
  // In a search, a sum is listed beside its queues. Otherwise it stands for them.
  const sums = queues.filter((queue) => queue.sum);
  const listed = queues.length - sums.length + (find === '' ? sums.reduce((all, { sum }) => all + sum.queues, 0) : 0);
  const matches = find === '' ? total : found - sums.length;
  setText('shown', listed < matches ? `${count(listed)} of ${count(matches)} queues${filtered}` : `${counted(matches, 'queue')}${filtered}` + (matches < total ? ` of ${count(total)}` : ''));
  el('more').hidden = queues.length >= found || view.limit >= MOST;
  for (const button of document.querySelectorAll('[data-sort]')) {
    const on = button.dataset.sort === view.sort;
    button.parentElement.setAttribute('aria-sort', on ? (view.sort === 'name' ? 'ascending' : 'descending') : 'none');
  }
  el('sort').value = view.sort;
}

function row(queue, nodes) {
  const cells = COLUMNS.map(([heading, sort, , text], at) => {
    const content = text(queue);
    if (at === 0) {
      const cell = make('td', { class: 'name', title: shown(queue.name) }, make('a', { href: addressOf(queue.name) }, content));
      if (queue.sum) cell.append(' ', partitionsButton(queue));
      const pause = pauseWords(queue, nodes);
      if (pause !== '') cell.append(' ', make('span', { class: 'badge warn' }, pause));
      cell.append(...waitBadge(queue.wait));
      for (const words of kindWords(queue)) cell.append(' ', make('span', { class: 'badge' }, words));
      return cell;
    }
    const zero = content === '0' || content === '–';
    const kind = `${heading === 'Trend' ? 'plot' : 'number'}${zero ? ' zero' : sort === 'dead' ? ' bad' : ''}`;
    const linked = LISTS.includes(sort) && !zero ? make('a', { href: addressOf(queue.name, sort) }, content) : content;
    return make('td', { class: kind, 'data-label': heading }, linked);
  });
  return make('tr', { 'data-key': key(queue.name) }, ...cells);
}

/** Lists the queues of a sum. */
function partitionsButton({ name, sum }) {
  const button = make('button', { type: 'button', class: 'badge', title: 'List these queues' }, counted(sum.queues, 'queue'));
  button.onclick = () => {
    el('find').value = shown(name);
    el('find').dispatchEvent(new Event('input'));
    el('find').dispatchEvent(new Event('blur'));
  };
  return button;
}

/** Whether a queue has groups, or is a topic. */
function kindWords(queue) {
  // Each node counts the groups of its own jobs.
  const groups = queue.groups === 1 ? '1 group' : `up to ${count(queue.groups)} groups`;
  return [queue.groups > 0 && groups, queue.ended.distributed > 0 && 'topic'].filter(Boolean);
}

/** The charts of one queue, or of all. */
export function cards(now, queue, lines) {
  const traffic = (label) => ({ label, current: rate(queue.rates[label]), values: perSecond(lines[label], lines.times) });
  const jobs = (line, number) => ({ label: stateName(line), current: count(number), values: lines[line] });
  return [
    chart('Jobs', now, lines, [jobs('waiting', queue.waiting), jobs('working', queue.working)]),
    chart('Throughput, jobs / s', now, lines, [traffic('in'), traffic('out')]),
    chart('Retrying and failed', now, lines, [jobs('failing', queue.retrying + queue.dead)]),
  ];
}

/** The further charts of one queue: its failure rate, and the mean waiting and running times of its jobs. */
export function healthCards(now, queue, lines) {
  const failed = { label: 'failed', current: rate(queue.rates.failed), values: perSecond(lines.failed, lines.times) };
  const duration = (title, values) => {
    const latest = values.findLast((value) => value !== null);
    return chart(title, now, lines, [{ label: 'mean', current: latest === undefined ? '–' : span(latest), values }], span);
  };
  return [chart('Failed deliveries / s', now, lines, [failed]), duration('Waiting time', lines.wait), duration('Run time', lines.run)];
}

/** Sees to the controls; `changed` updates the address and asks the server anew. */
export function begin(changed) {
  const heads = COLUMNS.map(([heading, sort, title]) => {
    const kind = sort === 'name' ? '' : sort === '' ? 'plot' : 'number';
    if (sort === '') return make('th', { class: kind }, heading);
    return make('th', { class: kind, 'aria-sort': 'none' }, make('button', { type: 'button', 'data-sort': sort, title }, heading));
  });
  el('queues').tHead.rows[0].replaceChildren(...heads);
  el('sort').append(...COLUMNS.filter(([, sort]) => sort !== '').map(([heading, sort]) => make('option', { value: sort }, heading)));
  const sortBy = (sort) => { view.sort = sort; changed(); };
  for (const button of document.querySelectorAll('[data-sort]')) button.addEventListener('click', () => sortBy(button.dataset.sort));
  el('sort').addEventListener('change', () => sortBy(el('sort').value));
  search.onTyped(el('find'), (typed) => { search.view.conditions.find = typed; view.limit = SHOWN; changed(); });
  el('more').addEventListener('click', () => { view.limit = Math.min(MOST, view.limit * 3); changed(); });
}
