// Jobs of all nodes: lists of those in one state, and one job with all that is known of it.

import { firstFailure, historySection } from './attempts.js';
import { barrierSection, batchSection, cancelButton, membersSection, progressLine } from './batches.js';
import { bodyText, resultText } from './bodies.js';
import { alikeSection, loadLaterSteps } from './failures.js';
import { fieldRows, moment, withLocalTime } from './fields.js';
import { prettyPrint } from './json.js';
import { warnIfLate } from './late.js';
import { knownJobs, listedJobs, matchingJobs, orderButtons } from './orders.js';
import { patch, pointerReleased } from './patch.js';
import { pauseButtons, pauseFacts } from './pauses.js';
import { cards, healthCards } from './queues.js';
import { resumeButton } from './resume.js';
import * as search from './search.js';
import * as selection from './selection.js';
import { listNamed, stateHeading, stateName } from './states.js';
import { queueName, setText } from './tables.js';
import { beginsWithLine, errorSection, errorText } from './traces.js';
import { waitSection } from './waits.js';
import { ask, coded, count, counted, decoded, el, fault, length, make, shown, size, span } from './words.js';
import { blamesMember, graphSection, loadWorkflow, recoverySection, showCurrentStep } from './workflow.js';

const { view } = search;

const extra = (job, wanted) => job.extras.find(([name]) => name === wanted)?.[1];

const isPrepared = (job) => extra(job, 'prepared') !== undefined;

/** The status of an ended job, with the reason if the status has several. */
function endOf(job) {
  const reason = { dead: 'dead-lettered', acknowledged: 'succeeded', distributed: 'published' }[extra(job, 'ended')] ?? extra(job, 'ended');
  return job.end_status === null ? 'ended' : reason === job.end_status ? reason : `${job.end_status} (${reason})`;
}

/** What a job waits for, or what became of it. */
function when(job, now) {
  const left = Math.max(0, job.at - now);
  const past = Math.max(0, now - job.at);
  if (isPrepared(job)) return 'prepared, waits for its commit';
  switch (job.state) {
    case 'delayed': return job.is_waiting_for_jobs && left === 0 ? 'waits for other jobs' : `${job.snoozed ? 'snoozed, due ' : ''}in ${span(left)}`;
    case 'retrying': return `retry in ${span(left)}`;
    case 'working': {
      if (job.retry === 0) return `running for ${job.run_time === null ? 'at most ' : ''}${span(job.run_time ?? past)}`;
      return `${job.run_time === null ? '' : `running for ${span(job.run_time)}, `}lease ${left > 0 ? `ends in ${span(left)}` : 'expired'}`;
    }
    case 'done': return `${endOf(job)} ${span(past)} ago`;
    default: return `${letterOf(job) === undefined ? '' : 'dead-lettered '}${span(past)} ago`;
  }
}

let listed = { matches: 0, jobs: [], after: null, may: {} };

const stateOf = (job) => (letterOf(job) === undefined ? job.state : 'dead');

/** Names a job for an action. The queue is included, because a tenant may not search all of them. */
const addressed = (job, state) => ({
  queue: state === 'dead' ? letterOf(job).from : job.queue,
  id: job.id, snoozed: job.snoozed, dependent: job.is_dependent, created: job.created, prepared: isPrepared(job),
});

const isSelectable = (job) => job.state !== 'done' && !isPrepared(job) && (job.may.queue || job.may.end);

/** The buttons for the selected jobs, or else for all that match. Only the user switches between the two. */
function drawActions() {
  const { jobs } = listed;
  const isById = search.searchedId() !== undefined;
  el('bulk').hidden = !jobs.some(isSelectable);
  el('select-none').hidden = !selection.isActive();
  patch(el('orders'), ...(isById || selection.isActive() ? buttonsForChosen(isById) : buttonsForAll()));
}

function buttonsForChosen(isById) {
  const { jobs } = listed;
  const ids = selection.ids();
  // An ID finds its job in any state.
  const [chosen, state] = isById ? [jobs, jobs.map(stateOf)[0]] : [jobs.filter((job) => ids.includes(job.id)), view.state];
  const allowed = { queue: chosen.every((job) => job.may.queue), end: chosen.every((job) => job.may.end) };
  const [suffix, subject] = isById ? ['job', 'this job'] : [`${count(ids.length)} selected`, counted(ids.length, 'selected job')];
  const target = knownJobs(chosen.map((job) => addressed(job, state)), suffix, subject);
  const groups = orderButtons(state, target, () => { selection.clear(); lookAgain(); }, allowed);
  for (const group of groups) {
    // With its own key, the group does not hand its focus on to the buttons for all jobs.
    group.dataset.key = 'chosen';
    for (const each of group.children) each.disabled = chosen.length === 0;
  }
  return groups;
}

function buttonsForAll() {
  const { matches, jobs, may, later, isSum } = listed;
  const queue = view.queue === null ? null : decoded(view.queue);
  // A search could read such a name as a pattern.
  if (view.conditions.group || (queue !== null && shown(queue).endsWith('*') && !isSum)) return [];
  const [kind, scope] = [`${stateName(view.state)} job`, `${queue === null ? 'all queues' : queueName(queue)}${search.described()}`];
  const describe = (number) => `${counted(number, kind)} of ${scope}`;
  const suffix = `all ${count(matches)}`;
  const target = matches === jobs.length
    ? listedJobs(jobs.map((job) => ({ ...addressed(job, view.state), queue })), suffix, describe)
    : matchingJobs(queue, search.query(), suffix, describe);
  const groups = orderButtons(view.state, target, lookAgain, may);
  if (later && may.queue) {
    groups[0].prepend(resumeButton(`Resume ${suffix} with later steps`, later, { queue, query: search.query(), describe }, lookAgain));
    // With its own key, the group does not inherit the focus of another button.
    groups[0].dataset.key = 'resumable';
  }
  return groups;
}

/** Loads the current page of the list, and for the dead letters of one cause their later steps. */
export async function load() {
  const { queue, state, conditions: { error } } = view;
  const [list, later] = await Promise.all([search.load(), state === 'dead' && error ? loadLaterSteps(queue, error) : undefined]);
  return { ...list, later };
}

const NO_JOBS = {
  done: 'No ended jobs are recorded. KEEP retains the outcome of a job.',
  doneInQueue: 'No ended job is recorded with this queue. Records that name no queue are listed under Ended of all queues.',
  doneMatching: 'An ended job is listed only for its KEEP time. The search finds its ID and result, but its body or arguments only if its queue has the policy keep-body.',
};

export function draw({ now, matches, jobs, after, refusal, later, silent }, { queue = null, nodes, now: countedAt, silent: lacking }, lines, overview) {
  setText('jobs-title', view.queue === null ? `${stateHeading(view.state)} jobs` : queueName(decoded(view.queue)));
  drawQueue(queue, nodes, lines, now ?? countedAt, lacking > 0);
  el('jobs-order').options[0].text = view.state === 'waiting' && view.queue !== null ? 'by priority, then earliest' : 'earliest first';
  const rows = jobs.map((job) => row(job, now));
  const conditions = search.described();
  if (refusal !== undefined) {
    rows.push(fault(refusal));
  } else if (rows.length === 0) {
    const none = view.state === 'done' ? NO_JOBS[view.queue === null ? 'done' : 'doneInQueue'] : `No ${stateName(view.state)} jobs.`;
    const why = view.state === 'done' ? ` ${NO_JOBS.doneMatching}` : '';
    const text = view.pages.length > 0 ? 'No further jobs.' : conditions === '' ? none : `No ${stateName(view.state)} jobs${conditions}.${why}`;
    rows.push(make('p', { class: 'empty soft' }, text, silent > 0 ? ' The nodes that did not answer may have some.' : ''));
    // The text may come from a list that searches the names of queues.
    if (search.text() !== '' && search.searchedId() === undefined && (queue === null || queue.sum)) {
      rows.push(make('p', { class: 'empty' }, make('a', { href: `#find=${coded(view.conditions.find)}` }, 'Search the names of queues instead')));
    }
  }
  patch(el('jobs'), ...rows);
  listed = { matches, jobs, after, later, isSum: queue?.sum !== undefined, may: queue?.may ?? overview.may.on_all_queues };
  selection.setListed(jobs.filter(isSelectable).map((job) => job.id));
  drawActions();
  drawConditions();
  const skipped = view.pages.reduce((sum, page) => sum + page.jobs, 0);
  const part = skipped > 0 && jobs.length > 0 ? `${count(skipped + 1)} to ${count(skipped + jobs.length)} of ` : matches > jobs.length ? `${count(jobs.length)} of ` : '';
  setText('jobs-shown', refusal ? '' : `${part}${counted(matches, 'job')}${conditions}`);
  const hasMore = jobs.length >= view.limit && matches > jobs.length;
  el('jobs-more').hidden = !hasMore || view.limit >= search.MAX_PAGE_SIZE;
  el('jobs-next').hidden = !hasMore;
  el('jobs-previous').hidden = view.pages.length === 0;
}

/** Shows the conditions that have no input field, each with a link that removes it. */
function drawConditions() {
  const chips = [['error', 'Exception'], ['group', 'Group']].filter(([name]) => view.conditions[name]).map(([name, label]) => {
    const href = search.addressOfList(view.queue, view.state, { ...view.conditions, [name]: '' });
    return make('p', {}, `${label}: `, make('span', { class: 'mono' }, shown(view.conditions[name])), ' ', make('a', { href }, 'Remove'));
  });
  patch(el('jobs-conditions'), ...chips);
}

function row(job, now) {
  const tries = Number(letterOf(job)?.deliveries ?? job.failures);
  const about = [];
  const queue = letterOf(job)?.from ?? job.queue ?? job.ended_in;
  if (queue !== null && (view.queue === null || coded(decoded(view.queue)) !== coded(queue))) about.push(make('span', { class: 'queue' }, queueName(queue)));
  if (extra(job, 'priority') !== undefined) about.push(make('span', {}, `priority ${extra(job, 'priority')}`));
  if (tries > 0) about.push(make('span', {}, counted(tries, 'failed attempt')));
  about.push(...progressLine(job.batch), ...firstFailure(job.history, now));
  if (extra(job, 'progress') !== undefined) about.push(make('span', {}, shown(extra(job, 'progress')).slice(0, 200)));
  if (job.failure !== null) about.push(make('span', { class: 'bad' }, job.failure.line.slice(0, 256)));
  if (snoozeReason(job) !== undefined) about.push(make('span', {}, snoozeReason(job).slice(0, 256)));
  // The packages make up a random key for each job that has none.
  const key = extra(job, 'key');
  if (key !== undefined && !shown(key).startsWith('disque-resend:')) about.push(make('span', { class: 'soft' }, `key ${shown(key)}`));
  // Traces are for machines; the job itself shows them.
  const attributes = (extra(job, 'attributes') ?? []).filter(([name]) => !['traceparent', 'tracestate', 'disque-after'].includes(name));
  for (const [name, value] of attributes) about.push(make('span', { class: 'soft' }, `${shown(name)}=${shown(value)}`));
  const [headline, ...more] = job.state === 'done' ? outcomeTexts(job) : [bodyText(job) || '(empty body)'];
  about.push(...more.map((text) => make('span', { class: 'soft' }, text.slice(0, 200))));
  const link = make('a', { class: 'row', href: `#job=${job.id}` },
    make('span', { class: 'mono' }, headline.slice(0, 200)), make('span', { class: 'when' }, when(job, now)), make('span', { class: 'about' }, ...about));
  return make('div', { class: 'job', 'data-id': job.id }, ...(isSelectable(job) ? [selection.checkbox(job.id)] : []), link);
}

/** What is known of a completed job, the most telling first. */
function outcomeTexts(job) {
  const result = extra(job, 'result');
  const texts = [bodyText(job), result && `result ${resultText(result)}`].filter(Boolean);
  return [...(texts.length > 0 ? texts : ['(no body or result is kept)']), job.id];
}

/** The reason that a worker gave for snoozing a job. Without one, the last error is that of an earlier failure. */
const snoozeReason = (job) => (job.snoozed && job.error && !(job.failure && beginsWithLine(job.error, job.failure.line)) ? job.error : undefined);

/** The story of a dead letter: where it comes from, why, and since when. */
function letterOf(job) {
  const story = extra(job, 'dead-letter');
  return story === undefined ? undefined : Object.fromEntries(story);
}

function drawQueue(queue, nodes, lines, now, isPartial) {
  // Only the busiest queues have a history, so that of a prefix would be incomplete.
  el('queue-charts').hidden = queue === null || queue.sum !== undefined;
  if (queue === null) return patch(el('queue-facts'));
  patch(el('queue-cards'), ...(lines === null ? [] : [...cards(now, queue, lines), ...healthCards(now, queue, lines)]));
  const facts = queue.sum ? [counted(queue.sum.queues, 'queue')] : [];
  if (queueName(queue.name) !== shown(queue.name)) facts.push(`named ${shown(queue.name)} in commands`);
  if (queue.age !== null) facts.push(`oldest job ${span(queue.age)}`);
  facts.push(counted(queue.workers, 'idle connection'), `${count(queue.ended.acknowledged)} acknowledged`);
  for (const [reason, text] of [['distributed', 'published'], ['expired', 'expired'], ['dead', 'dead-lettered'], ['deleted', 'deleted'], ['evicted', 'evicted']]) {
    if (queue.ended[reason] > 0) facts.push(`${count(queue.ended[reason])} ${text}`);
  }
  const unknown = `No queue has this ${queue.sum ? 'prefix' : 'name'}${isPartial ? ' on the nodes that answered' : ''}. Check its spelling. A queue exists from its first job or worker until it has been idle for five minutes.`;
  patch(el('queue-facts'),
    ...(queue.exists ? [] : [make('div', { class: 'notice warn', id: 'no-queue' }, unknown)]),
    make('p', { class: 'soft' }, ...pauseFacts(queue, nodes, now), queue.exists ? facts.join(' · ') : 'no statistics'),
    ...(queue.may.pause ? [pauseButtons(queue, lookAgain)] : []),
    ...(view.state === 'waiting' ? waitSection(queue.wait, queue.name) : []));
}

// ---- One job ---------------------------------------------------------------------------------------------------------

/** The job whose details were opened last. */
let opened = null;

/** Opens the details of a job, or of the dead letter or redriven job that has replaced it. */
export async function open(address) {
  const mine = opened = { address, isShown: false };
  const { title, parts, loading } = await details(address).catch((error) => ({ title: 'Job', parts: [fault(error)], loading: [] }));
  if (mine !== opened) return;
  mine.isShown = true;
  el('detail-title').textContent = title;
  el('detail-body').replaceChildren(...parts);
  if (!el('detail').open) el('detail').showModal();
  el('detail').scrollTop = 0;
  await Promise.all(loading);
  if (mine === opened) showCurrentStep();
}

/** Updates the open details in place. If that fails, what is known stays, but without its actions. */
export async function refreshOpen() {
  const mine = opened;
  if (!el('detail').open || !mine.isShown) return;
  try {
    const { title, parts, loading } = await warnIfLate(details(mine.address), () => markOutdated(mine, 'Waiting for this node'));
    await Promise.all(loading);
    await pointerReleased();
    if (mine !== opened) return;
    setText('detail-title', title);
    patch(el('detail-body'), ...parts);
  } catch (error) {
    markOutdated(mine, error.cause === 404 ? 'This job has ended without a record' : `Update failed: ${error.message}`);
  }
}

function markOutdated(job, why) {
  if (job !== opened || el('detail-body').querySelector('.facts') === null) return;
  for (const outdated of el('detail-body').querySelectorAll('.actions, #outdated')) outdated.remove();
  el('detail-body').prepend(make('p', { class: 'notice warn', id: 'outdated' }, `${why}. Showing its last known state.`));
}

/** Loads the details of a job. Sections that need another request are filled when the promises in `loading` resolve. */
async function details({ job: codedId, ...page }) {
  const id = search.jobIdIn(shown(decoded(codedId)));
  const { now, job, nodes, is_confirmed } = await ask(`api/job?id=${id === undefined ? codedId : encodeURIComponent(id)}`);
  const [state, parts, loading] = [stateOf(job), [], []];
  const later = (id, content) => {
    const section = make('div', { id });
    loading.push(content.catch((error) => [make('p', { class: 'soft' }, error.message)]).then((children) => section.replaceChildren(...children)));
    return section;
  };
  const again = () => { el('detail').close(); lookAgain(); };
  const follow = () => { refreshOpen(); lookAgain(); };
  if (job.id !== id) parts.push(make('p', { class: 'soft', id: 'successor' }, `The job ${id} ${state === 'dead' ? 'became this dead letter' : 'was moved or redriven, and became this job'}.`));
  if (!is_confirmed) parts.push(make('p', { class: 'notice warn', id: 'unconfirmed' }, 'A node that may know this job better has not answered, so this may be out of date.'));
  else if (extra(job, 'ended') === 'dead') parts.push(make('p', { class: 'notice warn', id: 'no-letter' }, 'This job has failed. Its dead letter, which had its error and its body, was deleted or moved, or has expired.'));
  const { queue } = addressed(job, state);
  const workflow = loadWorkflow(job);
  if (state !== 'dead') parts.push(...waitSection(job.wait));
  if (job.failure !== null) {
    // The error must not suggest that the job is dead, since its state is folded below.
    if (state !== 'dead') parts.push(make('p', { id: 'job-state' }, make('span', { class: 'badge warn' }, stateName(state)), ` ${when(job, now)}`));
    const error = errorSection(job.failure.line, snoozeReason(job) === undefined ? extra(job, 'last-error') : undefined);
    error.classList.toggle('consequence', blamesMember(job.failure.line));
    parts.push(error, make('div', { id: 'failed-body' }, ...contents(job)));
  }
  if (state === 'dead') {
    parts.push(later('recovery', workflow.then((found) => (found ? recoverySection(found, { id: job.id, queue, mayRedrive: job.may.queue }, follow) : []), () => [])));
  }
  if (job.failure !== null && ['dead', 'retrying'].includes(state) && !blamesMember(job.failure.line)) {
    parts.push(later('alike', alikeSection({ queue, state, error: job.failure.error }, follow)));
  }
  const actions = isPrepared(job) ? [] : orderButtons(state, knownJobs([addressed(job, state)], 'job', 'this job'), again, job.may);
  if (job.is_waiting_for_jobs && job.batch !== null && job.may.end) actions[0]?.append(cancelButton(job.id, job.batch, again));
  parts.push(...actions);
  // Most jobs are no part of a workflow, and need no note that it is missing.
  const note = (text) => (job.has_members ? [make('p', { class: 'soft' }, text)] : []);
  parts.push(later('workflow', workflow.then((found) => (found ? graphSection(found) : note('Loading the workflow…')), (error) => note(error.message))));
  if (job.batch !== null) parts.push(make('div', { id: 'batch' }, ...batchSection(job.id, job.batch)));
  else if (job.queue !== null && state !== 'dead' && extra(job, 'barrier') !== undefined) parts.push(later('batch', barrierSection(job)));
  if (job.batch !== null && page.members !== undefined) parts.push(later('members', membersSection(job.id, page)));
  parts.push(...drawOne(job, nodes, now));
  const place = queue ?? job.ended_in;
  return { title: place === null ? 'Ended job' : `${state === 'dead' ? 'Dead letter of' : 'Job in'} ${queueName(place)}`, parts, loading };
}

/** A dead letter counts its own redeliveries, and a zero would seem to contradict its history. */
function redeliveries(job) {
  if (letterOf(job) !== undefined && job.nacks + job.additional_deliveries === 0) return [];
  return [['Redeliveries', `${job.nacks} after NACK, ${job.additional_deliveries} for other reasons, such as a snooze or an expired lease`]];
}

/** A dead letter has the lease of its own queue. What matters is the one that the job had, which a redrive restores. */
function lease(job) {
  const retry = letterOf(job) === undefined ? job.retry : job.original_retry;
  if (retry === null) return `the default of ${shown(letterOf(job).from)}`;
  return retry === 0 ? 'none: delivered at most once' : `${span(retry)} for each delivery (RETRY)`;
}

/** The body and the result come first, because they say which job this is. */
function contents(job) {
  const section = (heading, text) => [make('h3', {}, heading), make('pre', { tabindex: '0' }, prettyPrint(text))];
  const parts = [];
  if (job.queue !== null) {
    const told = length(job.body);
    const note = told < job.size ? `, the first ${size(told)}` : typeof job.body === 'string' ? '' : ', binary';
    parts.push(...section(job.callback_data === null ? `Body, ${size(job.size)}${note}` : `Arguments${told < job.size ? `, up to their first ${size(told)}` : ''}`, bodyText(job)));
  }
  if (job.retained_body) parts.push(...section('Body, up to its first 1 KiB', bodyText(job)));
  if (extra(job, 'result') !== undefined) parts.push(...section('Result', resultText(extra(job, 'result'))));
  return parts;
}

function drawOne(job, nodes, now) {
  const pairs = [
    ['State', letterOf(job) !== undefined && job.state === 'waiting' ? 'failed' : isPrepared(job) || job.state === 'done' || when(job, now).startsWith('running') ? when(job, now) : `${stateName(job.state)}, ${when(job, now)}`],
    ['Replicas', nodes.map(([node, state]) => `${node.slice(0, 8)} ${isPrepared(job) ? 'prepared' : stateName(state)}`).join(', ')],
  ];
  if (['delayed', 'retrying'].includes(job.state) && job.at > now && !isPrepared(job)) pairs.splice(1, 0, ['Due', withLocalTime(job.at)]);
  if (job.queue !== null) {
    pairs.push(
      [letterOf(job) === undefined ? 'Created' : 'Dead-lettered', moment(job.created, now)],
      ...redeliveries(job),
      ['Lease', lease(job)],
      job.expires === null ? ['Expires', 'never'] : ['Expires in', span(Math.max(0, job.expires - now))],
    );
  }
  if (job.callback_data !== null && shown(job.body).endsWith(' only-if-succeeded')) pairs.push(['Runs', 'only if all members have succeeded']);
  if (job.delay > 0) pairs.push(['Delay', span(job.delay)]);
  for (const [name, value] of job.extras) {
    if (name === 'last-error' || name === 'result') continue;
    pairs.push(...fieldRows(name, value, now));
  }
  const list = make('dl', { class: 'facts' });
  for (const [name, value] of pairs) list.append(make('dt', {}, name), make('dd', {}, value));
  const facts = [make('p', { class: 'mono id' }, job.id), list];
  const parts = [...(job.failure === null ? contents(job) : []), ...historySection(job.history, now)];
  // The error and the body of a failed job head its page.
  const error = extra(job, 'last-error');
  if (error !== undefined && (job.failure === null || snoozeReason(job) !== undefined)) {
    parts.push(make('h3', {}, snoozeReason(job) === undefined ? 'Last error' : 'Reason for the snooze'), make('pre', { tabindex: '0' }, errorText(error)));
  }
  const summary = make('summary', {}, 'State, replicas and lease');
  return [...parts, make('details', { id: 'job-facts', ...(job.failure === null && { open: '' }) }, summary, ...facts)];
}

let lookAgain = async () => {};

/** Sees to the controls; `look` asks the server anew, and `changed` also updates the address. */
export function begin(look, changed) {
  lookAgain = look;
  selection.begin(drawActions);
  const setCondition = (name, text) => {
    Object.assign(view, { conditions: { ...view.conditions, [name]: text }, limit: search.PAGE_SIZE, pages: [] });
    selection.clear();
    el('bulk').hidden = true;
    changed();
  };
  search.onTyped(el('jobs-find'), (typed) => setCondition('find', typed));
  // Until the new list arrives, the old one must not be acted on.
  el('jobs-find').addEventListener('input', () => { el('bulk').hidden = true; });
  // The charts are beside the list on a wide screen. Above it they would push it down, so they start folded there.
  el('queue-charts').open = matchMedia('(min-width: 70rem)').matches;
  // A filter is malformed while it is being typed, so it applies on Enter.
  el('jobs-where').addEventListener('change', () => setCondition('where', el('jobs-where').value.trim()));
  el('jobs-order').addEventListener('change', () => { Object.assign(view, { order: el('jobs-order').value, pages: [] }); changed(); });
  el('jobs-more').addEventListener('click', () => { view.limit = Math.min(search.MAX_PAGE_SIZE, view.limit * 3); look(); });
  const turnTo = async (pages) => {
    view.pages = pages;
    selection.clear();
    await look();
    el('jobs').querySelector('a')?.focus();
  };
  el('jobs-previous').addEventListener('click', () => turnTo(view.pages.slice(0, -1)));
  el('jobs-next').addEventListener('click', () => {
    if (view.pages.at(-1)?.after !== listed.after) turnTo([...view.pages, { after: listed.after, jobs: listed.jobs.length }]);
  });
}

/** Shows what an address says. */
export function show(address) {
  const before = search.currentAddress();
  const state = listNamed(address.state);
  view.order = ['', 'latest'].includes(address.order) ? address.order : search.defaultOrder(state);
  el('jobs-order').value = view.order;
  Object.assign(view, { queue: address.queue ?? null, state, conditions: search.conditionsOf(address) });
  for (const name of ['find', 'where']) el(`jobs-${name}`).value = view.conditions[name] ? shown(view.conditions[name]) : '';
  if (search.currentAddress() === before) return;
  Object.assign(view, { limit: search.PAGE_SIZE, pages: [] });
  // Until the new list arrives, the old one must not be acted on.
  selection.clear();
  el('bulk').hidden = true;
  el('jobs').replaceChildren();
}
