// The page of the cluster: where one is, what is asked for every two seconds, the nodes, and what holds for all views.

import * as charts from './charts.js';
import * as failures from './failures.js';
import { restoreFocus } from './focus.js';
import { addJob, editSchedule } from './forms.js';
import * as jobs from './jobs.js';
import { warnIfLate } from './late.js';
import * as limits from './limits.js';
import * as nodes from './nodes.js';
import { drawNotices, loadLargest } from './notices.js';
import { patch, pointerReleased } from './patch.js';
import { PERIOD } from './plots.js';
import * as policy from './policy.js';
import * as queues from './queues.js';
import * as schedules from './schedules.js';
import * as search from './search.js';
import { LISTS, stateHeading } from './states.js';
import { setText } from './tables.js';
import { ask, coded, count, counted, decoded, el, make, shown, timeOfDay } from './words.js';
import * as workers from './workers.js';

/** `address` is that of the view that was drawn last, and `counts` are those of the tabs of `queue`. */
const seen = { overview: null, address: null, queue: null, counts: null, lines: null, linesOf: null, linesAt: 0 };
let place = 'queues';
/** The automatic refresh is off. Links and actions still load what they show. */
let isPaused = false;

// ---- Where one is: the address says it --------------------------------------------------------------------------------

/** The parts of the address, as they stand there: names may be bytes that are no text. */
const parts = () => Object.fromEntries(location.hash.slice(1).split('&').map((part) => part.split(/=(.*)/s).slice(0, 2)));

/** The parts that belong to the job dialog. */
const isOfJob = (part) => /^(job|members|cursor)=/.test(part);

let hasView = false;

function follow() {
  const address = parts();
  // A link to a job names no view, and what is behind the dialog stays.
  const keepsView = hasView && address.job !== undefined && location.hash.slice(1).split('&').every(isOfJob) && history.state === null;
  if (address.job !== undefined) jobs.open(address);
  else if (el('detail').open) el('detail').close();
  if (keepsView) return storeAddress();
  const named = ['failures', 'nodes', 'schedules', 'topics', 'workers', ...('queue' in address ? ['policy', 'limit'] : [])].find((view) => view in address);
  [place, hasView] = [named ?? ('queue' in address || 'state' in address ? 'jobs' : 'queues'), true];
  jobs.show(['jobs', 'failures', 'workers', 'policy', 'limit'].includes(place) ? address : { find: address.find, where: address.where });
  if (place === 'failures') failures.show();
  if (place === 'queues') queues.show(address);
  for (const view of document.querySelectorAll('main > section')) view.hidden = view.id !== `${place}-view`;
  if (address.job !== undefined) storeAddress();
  look();
}

/** Writes the view into the address, beside the open job, so that Back and a reload restore both. */
function storeAddress() {
  const all = [currentAddress().slice(1), ...location.hash.slice(1).split('&').filter(isOfJob)];
  // The state tells this address from a link to a job, also if the view is the plain list of queues.
  history.replaceState('whole', '', `#${all.filter(Boolean).join('&')}`);
}

/** The address of the view, which may be behind the job dialog. */
const currentAddress = () => (place === 'jobs' ? search.currentAddress() : place === 'queues' ? queues.currentAddress() : search.addressOfView(place));

/** Follows a change of a search or an order. The address says what is shown, for a colleague or for later. */
function changed() {
  storeAddress();
  // A click on a tab may be what has ended the typing.
  if (seen.overview !== null) drawTabs();
  look();
}

/** Whether a name is that of a shared limit, and of no queue in use. A pause alone creates an empty queue. */
const isOnlyLimit = (queue) => queue?.is_shared_limit && ['in', 'workers', ...LISTS].every((figure) => !queue[figure]);

/** Counts of the queue that is shown, or of all. Each tab keeps the search, so that no action covers more than it found. */
function drawTabs() {
  const inQueue = search.view.queue !== null;
  const figures = seen.queue === search.view.queue ? seen.counts : null;
  const tab = (href, text, number, on) => make('a', { href, 'data-key': text, ...(on && { 'aria-current': 'page' }) }, text,
    ...(number === null ? [] : [' ', make('b', { class: text === 'Failed' && number > 0 ? 'bad' : '' }, count(number))]));
  const states = (isOnlyLimit(figures) ? [] : LISTS).map((state) =>
    tab(search.addressOfList(search.view.queue, state, search.view.conditions), stateHeading(state), figures?.[state] ?? null, place === 'jobs' && search.view.state === state));
  const first = inQueue ? tab('#', '‹ All queues', null, false) : tab(queues.currentAddress(), 'Queues', null, place === 'queues');
  const ofQueue = [...(isOnlyLimit(figures) ? [] : ['Failures', 'Workers']), ...(figures?.has_limit || place === 'limit' ? ['Limit'] : []), 'Policy'];
  const last = (inQueue ? ofQueue : ['Failures', 'Workers', 'Topics', 'Schedules', 'Nodes']).flatMap((heading) => {
    const view = heading.toLowerCase();
    return seen.overview.may[view] === false ? [] : [tab(search.addressOfView(view), heading, view === 'nodes' ? seen.overview.nodes.length : null, place === view)];
  });
  const before = el('tabs').querySelector('[aria-current]')?.textContent.replace(/[\d, ]+$/, '');
  patch(el('tabs'), first, ...states, ...last);
  const current = el('tabs').querySelector('[aria-current]');
  // On a phone the line is longer than the screen.
  if (current !== null && !current.textContent.startsWith(before ?? '\0')) el('tabs').scrollLeft = current.offsetLeft - (el('tabs').clientWidth - current.offsetWidth) / 2;
}

// ---- Looking again ----------------------------------------------------------------------------------------------------

/** The lines change slowly: they are asked for when another queue is shown, and every ten seconds. */
async function lines(queue) {
  const path = `api/plots?range=${charts.range}${queue === null ? '' : `&queue=${queue}`}`;
  if (seen.linesOf !== path || Date.now() - seen.linesAt > 10000 || seen.lines.waiting.length < 10) {
    seen.lines = await ask(path);
    Object.assign(seen, { linesOf: path, linesAt: Date.now() });
  }
  return seen.lines;
}

let looking = 0;
/** A search is repeated only after this multiple of its duration, since it may read every body in the cluster. */
const REST_AFTER_SEARCH = 4;
/** The automatic refresh waits until this time, and for the latest look, which it would otherwise cancel. */
let restUntil = 0;
let latestLook = Promise.resolve();

function look() {
  search.cancel();
  const began = Date.now();
  const mine = warnIfLate(load(), () => mine === latestLook && !isPaused && showLate('Waiting for this node')).then(() => {
    if (mine !== latestLook) return;
    const isSearch = place === 'jobs' && search.described() !== '';
    restUntil = isSearch ? Date.now() + REST_AFTER_SEARCH * (Date.now() - began) : 0;
  });
  [latestLook, restUntil] = [mine, Infinity];
  return mine;
}

async function load() {
  const mine = ++looking;
  let overview;
  try {
    overview = await ask('api/overview');
    if (mine !== looking) return;
    const inQueue = search.view.queue !== null;
    const path = inQueue ? `api/queue?name=${search.view.queue}` : place === 'queues' ? queues.path() : 'api/queues?limit=0';
    const drawn = (inQueue && place === 'jobs') || place === 'queues' ? lines(inQueue ? search.view.queue : null) : null;
    const wanted = {
      schedules: schedules.path, topics: policy.topicsPath,
      workers: workers.path(search.view.queue), policy: policy.path(search.view.queue), limit: limits.path(search.view.queue),
    }[place];
    const listing = () => (place === 'jobs' ? jobs.load() : place === 'failures' ? failures.load() : wanted ? ask(wanted) : null);
    const [figures, list, back, reports] = overview.loading ? [null] : await Promise.all([ask(path), listing(), drawn, ask(nodes.path)]);
    const failing = place === 'queues' && figures !== null ? await failures.loadFailing(figures, overview.may.failures) : null;
    const largest = await loadLargest(reports?.nodes);
    await pointerReleased();
    if (mine !== looking) return; // a later look is under way
    // Every link to a name leads to its jobs first.
    if (place === 'jobs' && isOnlyLimit(figures?.queue) && parts().job === undefined) return location.replace(search.addressOfView(overview.may.limit ? 'limit' : 'policy'));
    Object.assign(seen, { overview, address: currentAddress() });
    el('refusal').hidden = true;
    const me = overview.nodes.find((node) => node.myself);
    setText('about', `${counted(overview.nodes.length, 'node')} · version ${overview.version}${overview.user === 'default' ? '' : ` · user ${shown(overview.user)}`}`);
    document.title = `disque ${me.address ?? me.port}`;
    drawNotices(overview, Math.max(figures?.silent ?? 0, list?.silent ?? 0), reports?.nodes, largest);
    if (place === 'nodes') nodes.draw(overview.nodes, reports?.nodes);
    if (figures !== null) {
      Object.assign(seen, { queue: search.view.queue, counts: inQueue ? figures.queue : figures.totals });
      drawTabs();
      if (place === 'queues') queues.draw(figures, back);
      if (place === 'queues') limits.drawNames(overview.may.limit ? figures.limits : []);
      if (place === 'queues') failures.drawFailingQueues(failing, overview.may.failures);
      if (place === 'failures') failures.draw(list, look);
      if (place === 'schedules') schedules.draw(list, figures.now, look);
      if (place === 'jobs') jobs.draw(list, figures, back, overview);
      if (place === 'workers') workers.draw(list, search.view.queue);
      if (place === 'limit') limits.draw(list, figures, look);
      if (place === 'topics') policy.drawTopics(list);
      if (place === 'policy') policy.draw(list, search.view.queue, look);
    }
    el('add-job').hidden = isOnlyLimit(figures?.queue) || !(figures?.queue?.may_add ?? overview.may.add_job);
    el('add-schedule').hidden = !overview.may.set_schedule;
    restoreFocus();
    showAge();
    document.body.dataset.looked = 'yes';
  } catch (error) {
    if (mine !== looking || error.name === 'AbortError') return;
    const why = error.name === 'TimeoutError' ? 'timed out' : error.message;
    // What is known stays only if it is of this view, and the user may still see it.
    if (seen.address !== currentAddress() || [401, 403].includes(error.cause)) return showRefusal(why, overview);
    showLate(`Update failed: ${why}`);
  }
}

function showLate(why) {
  el('state').textContent = `${why}${seen.overview ? `; showing data from ${timeOfDay(seen.overview.now)}` : ''}`;
  el('state').className = 'late';
}

function showRefusal(why, overview) {
  Object.assign(seen, { overview: overview ?? seen.overview, address: null, counts: null });
  setText('refusal', `This view cannot be shown: ${why}`);
  el('refusal').hidden = false;
  el('add-job').hidden = true;
  if (seen.overview !== null) drawTabs();
  showAge();
}

async function lookOn() {
  // A page that nobody sees asks once, and then rests.
  if (Date.now() >= restUntil && (!(document.hidden || isPaused) || seen.overview === null)) await look();
  setTimeout(lookOn, PERIOD);
}

/** Refreshes the open job. Like a search, the members of a large batch may take long to look up. */
async function watchJob() {
  const began = Date.now();
  // The scans for a workflow would delay the requests of an action.
  if (!(document.hidden || isPaused || el('question').open)) await jobs.refreshOpen();
  setTimeout(watchJob, Math.max(PERIOD, REST_AFTER_SEARCH * (Date.now() - began)));
}

function showAge() {
  el('state').textContent = isPaused && seen.overview ? `Showing data from ${timeOfDay(seen.overview.now)}` : '';
  el('state').className = '';
}
function toggleRefresh() {
  isPaused = !isPaused;
  el('refresh').textContent = isPaused ? 'Resume refresh' : 'Pause refresh';
  el('refresh').setAttribute('aria-pressed', String(isPaused));
  if (!isPaused) return look();
  // An answer that is under way must not change what the user wants to read.
  if (seen.overview !== null) looking += 1;
  showAge();
}

// ---- Keys and theme ---------------------------------------------------------------------------------------------------

const THEMES = ['system', 'light', 'dark'];
function setTheme(theme) {
  if (theme === 'system') delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = theme;
  el('theme').textContent = `Theme: ${theme}`;
  try { localStorage.setItem('theme', theme); } catch { /* not kept, then */ }
}
function savedTheme() {
  try { return localStorage.getItem('theme'); } catch { return null; }
}
function nextTheme() {
  const now = document.documentElement.dataset.theme ?? 'system';
  setTheme(THEMES[(THEMES.indexOf(now) + 1) % THEMES.length]);
}

const finder = () => el({ jobs: 'jobs-find', failures: 'failures-find' }[place] ?? 'find');

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || el('detail').open || el('question').open || event.target instanceof HTMLSelectElement) return;
  const typing = event.target instanceof HTMLInputElement && event.target.type !== 'checkbox';
  if (typing && event.key === 'Escape') return event.target.blur();
  if (!typing && event.key === '/') { event.preventDefault(); finder().focus(); }
  else if (!typing && event.key === 'j') { event.preventDefault(); location.hash = '#state=waiting'; el('jobs-find').focus(); }
  else if (!typing && event.key === 'p') toggleRefresh();
  else if (!typing && event.key === 't') nextTheme();
  else if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
    const rows = Array.from(document.querySelectorAll(place === 'jobs' ? '#jobs a' : `#${place} tbody td.name a`));
    const at = rows.indexOf(document.activeElement) + (event.key === 'ArrowDown' ? 1 : -1);
    if (rows[at]) { event.preventDefault(); rows[at].focus(); }
  } else if (typing && event.key === 'Enter' && search.jobIdIn(event.target.value) !== undefined && event.target !== el('jobs-where')) {
    location.hash = `#job=${coded(search.jobIdIn(event.target.value))}`;
    // An ID would leave the list of queues or of failures empty.
    if (event.target !== el('jobs-find')) {
      event.target.value = '';
      event.target.dispatchEvent(new Event('input'));
    }
  }
});
el('close').addEventListener('click', () => el('detail').close());
el('detail').addEventListener('close', () => {
  // Back to what is behind it, unless a link has led elsewhere.
  if (parts().job !== undefined) location.hash = currentAddress();
});
el('theme').addEventListener('click', nextTheme);
el('refresh').addEventListener('click', toggleRefresh);
el('add-job').addEventListener('click', () => addJob(decoded(search.view.queue ?? ''), seen.overview.has_older_member, look));
el('add-schedule').addEventListener('click', () => editSchedule(null, look));
document.addEventListener('visibilitychange', () => { if (!document.hidden && !isPaused) look(); });
addEventListener('hashchange', follow);

setTheme(THEMES.includes(savedTheme()) ? savedTheme() : 'system');
charts.begin(look);
queues.begin(changed);
jobs.begin(look, changed);
failures.begin(changed);
follow();
setTimeout(lookOn, PERIOD);
setTimeout(watchJob, PERIOD);
