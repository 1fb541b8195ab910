// The queues of the cluster: the table, and numbers of all together.

import { coded, count, el, make, rate, shown, span } from './words.js';
import { chart, perSecond, range } from './charts.js';
import { plot, remember, speed } from './plots.js';

const SHOWN = 100;
const MOST = 1000;

const view = { sort: 'waiting', find: '', limit: SHOWN };
const key = (name) => (typeof name === 'string' ? 's' + name : 'b' + name.base64);

/** The columns: heading, how to sort by it, what it means, and what stands there. Phones show what is not zero. */
const COLUMNS = [
  ['Queue', 'name', '', (queue) => shown(queue.name)],
  ['Waiting', 'waiting', 'Jobs waiting for a worker', (queue) => count(queue.waiting)],
  ['Trend', '', '', (queue) => plot([queue.line], 'Waiting jobs in the selected time range')],
  ['Working', 'working', 'Jobs delivered and not yet acknowledged', (queue) => count(queue.working)],
  ['Retrying', 'retrying', 'Failed jobs in backoff', (queue) => count(queue.retrying)],
  ['Delayed', 'delayed', 'Jobs scheduled for later', (queue) => count(queue.delayed)],
  ['Dead', 'dead', 'Dead letters', (queue) => count(queue.dead)],
  ['In / s', 'in', 'Jobs enqueued, including retries; for a topic, jobs published', (queue, points) => rate(speed(points, 'in'))],
  ['Out / s', 'out', 'Jobs delivered to workers', (queue, points) => rate(speed(points, 'out'))],
  ['Oldest', 'age', 'Age of the oldest waiting job', (queue) => (queue.age === null ? '–' : span(queue.age))],
  ['Idle workers', 'workers', 'Workers blocked in GETJOB', (queue) => count(queue.workers)],
];
const LINKS = { waiting: '', working: 'working', retrying: 'retrying', delayed: 'delayed', dead: 'dead' };

export const path = () => `api/queues?sort=${view.sort}&limit=${view.limit}&range=${range}&find=${encodeURIComponent(view.find)}`;

export const addressOf = (name, state = '') => `#queue=${coded(name)}` + (state === '' ? '' : `&state=${state}`);

export function draw({ now, queues, total, found, totals, nodes }, lines) {
  drawNumbers(now, totals, lines);
  const body = el('queues').tBodies[0];
  const focused = document.activeElement?.closest?.('#queues tbody tr')?.dataset.key;
  const rows = queues.map((queue) => row(queue, now, nodes));
  if (rows.length === 0) {
    const cell = make('td', { colspan: COLUMNS.length });
    if (view.find !== '') cell.append(`No queue has “${view.find}” in its name.`);
    else cell.append('There are no queues yet. This adds a first job: ', make('code', {}, 'disque ADDJOB emails "welcome alice" 0'));
    rows.push(make('tr', { class: 'empty' }, cell));
  }
  body.replaceChildren(...rows);
  if (focused) Array.from(body.rows).find((row) => row.dataset.key === focused)?.querySelector('a').focus();
  const filtered = view.find === '' ? '' : ` with “${view.find}”`;
  el('shown').textContent = queues.length < found ? `${count(queues.length)} of ${count(found)} queues${filtered}` : `${count(found)} queues${filtered}` + (found < total ? ` of ${count(total)}` : '');
  el('more').hidden = queues.length >= found || view.limit >= MOST;
  for (const button of document.querySelectorAll('[data-sort]')) {
    const on = button.dataset.sort === view.sort;
    button.parentElement.setAttribute('aria-sort', on ? (view.sort === 'name' ? 'ascending' : 'descending') : 'none');
  }
  el('sort').value = view.sort;
}

function row(queue, now, nodes) {
  const points = remember(key(queue.name), { at: now, in: queue.in + queue.ended.distributed, out: queue.out });
  const cells = COLUMNS.map(([heading, sort, , text], at) => {
    const content = text(queue, points);
    if (at === 0) {
      const cell = make('td', { class: 'name', title: shown(queue.name) }, make('a', { href: addressOf(queue.name) }, content));
      const pause = pauseWords(queue, nodes);
      if (pause !== '') cell.append(' ', make('span', { class: 'badge warn' }, pause));
      for (const words of holdupWords(queue)) cell.append(' ', make('span', { class: 'badge' }, words));
      return cell;
    }
    const zero = content === '0' || content === '–';
    const kind = `${heading === 'Trend' ? 'plot' : 'number'}${zero ? ' zero' : sort === 'dead' ? ' bad' : ''}`;
    const linked = sort in LINKS && !zero ? make('a', { href: addressOf(queue.name, LINKS[sort]) }, content) : content;
    return make('td', { class: kind, 'data-label': heading }, linked);
  });
  return make('tr', { 'data-key': key(queue.name) }, ...cells);
}

/** What is closed, and on how many nodes if not on all. */
export function pauseWords(queue, nodes) {
  const part = (paused) => (paused < nodes ? ` on ${paused} of ${nodes} nodes` : '');
  const { paused_in: input, paused_out: output } = queue;
  if (input > 0 && output > 0) return 'paused' + part(Math.min(input, output));
  if (input > 0) return 'paused (input)' + part(input);
  return output > 0 ? 'paused (delivery)' + part(output) : '';
}

/** What else keeps waiting jobs from workers. */
function holdupWords(queue) {
  // Each node counts the groups of its own jobs.
  const groups = queue.groups === 1 ? '1 group' : `up to ${count(queue.groups)} groups`;
  const behind = queue.behind_groups > 0 ? `, ${count(queue.behind_groups)} blocked by earlier jobs` : '';
  return [queue.groups > 0 && groups + behind, queue.over_limits > 0 && 'throttled', queue.ended.distributed > 0 && 'topic'].filter(Boolean);
}

/** The charts of one queue, or of all. */
export function cards(now, queue, lines, key = '') {
  const points = remember(key, { at: now, in: queue.in + (key === '' ? 0 : queue.ended.distributed), out: queue.out });
  const traffic = (label) => ({ label, current: rate(speed(points, label)), values: perSecond(lines[label], lines.times) });
  const jobs = (label, number) => ({ label, current: count(number), values: lines[label] });
  return [
    chart('Jobs', now, lines.times, [jobs('waiting', queue.waiting), jobs('working', queue.working)]),
    chart('Throughput, jobs / s', now, lines.times, [traffic('in'), traffic('out')]),
    chart('Retrying and dead', now, lines.times, [jobs('failing', queue.retrying + queue.dead)]),
  ];
}

function drawNumbers(now, totals, lines) {
  const { scrollLeft } = el('numbers');
  el('numbers').replaceChildren(...cards(now, totals, lines));
  el('numbers').scrollLeft = scrollLeft;
}

/** Sees to the controls; `look` asks the server anew. */
export function begin(look) {
  const heads = COLUMNS.map(([heading, sort, title]) => {
    const kind = sort === 'name' ? '' : sort === '' ? 'plot' : 'number';
    if (sort === '') return make('th', { class: kind }, heading);
    return make('th', { class: kind, 'aria-sort': 'none' }, make('button', { type: 'button', 'data-sort': sort, title }, heading));
  });
  el('queues').tHead.rows[0].replaceChildren(...heads);
  el('sort').append(...COLUMNS.filter(([, sort]) => sort !== '').map(([heading, sort]) => make('option', { value: sort }, heading)));
  const sortBy = (sort) => { view.sort = sort; look(); };
  for (const button of document.querySelectorAll('[data-sort]')) button.addEventListener('click', () => sortBy(button.dataset.sort));
  el('sort').addEventListener('change', () => sortBy(el('sort').value));
  el('find').addEventListener('input', () => { view.find = el('find').value; view.limit = SHOWN; look(); });
  el('more').addEventListener('click', () => { view.limit = Math.min(MOST, view.limit * 3); look(); });
}
