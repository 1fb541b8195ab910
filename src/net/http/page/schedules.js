// Schedules: when each adds its next job, what came of the last one, and what can be done about it.

import { button as formButton, editSchedule, isOfTask } from './forms.js';
import { jobsOf } from './failures.js';
import { post, question } from './orders.js';
import { addressOf } from './queues.js';
import { addressOfList } from './search.js';
import { stateName } from './states.js';
import { fill, queueName } from './tables.js';
import { coded, make, shown, span } from './words.js';

export const path = 'api/schedules';

const RESTORED = 'A running worker that declares it restores it within seconds. To stop it, pause it, or remove it from the code.';

const DEEDS = {
  run: ['Run now', (name) => `Run the schedule ${name} now? Its regular runs stay as they are.`],
  pause: ['Pause', (name) => `Pause the schedule ${name}? It adds no jobs until it is resumed.`],
  resume: ['Resume', (name) => `Resume the schedule ${name}?`],
  delete: ['Delete', (name) => `Delete the schedule ${name}? The jobs that it has added stay. ${isOfTask(name) ? RESTORED : 'This cannot be undone.'}`],
};

/** Says what an action has done. `id` is the job of a run, and `known` says that it was there before. */
function resultOf(action, name, { id, known }) {
  if (action !== 'run') return `The schedule ${name} is ${action}d.`;
  return known ? `Nothing was added: job ${id}, an earlier run of ${name}, still has its key.` : `The schedule ${name} has added job ${id}.`;
}

export function draw({ schedules }, now, after) {
  const example = make('code', {}, 'disque CRON SET nightly "0 3 * * *" QUEUE reports BODY all');
  fill('schedules', schedules.map((schedule) => row(schedule, now, after)), 'There are no schedules. This creates one: ', example);
}

function nextRun({ paused, next, error }, now) {
  if (paused) return make('span', { class: 'badge warn' }, 'paused');
  if (next === null) return '–';
  const left = Date.parse(next) - now;
  const text = left >= 0 ? `in ${span(left)}` : left > -1000 ? 'now' : `${span(-left)} late`;
  return make('span', { title: next, class: error === null ? '' : 'bad' }, text);
}

/** Says how many jobs of a schedule are dead or retrying, and links to them. */
function failureLine({ name }, group, now) {
  const where = typeof name === 'string' ? `schedule = '${name.replace(/['\\]/g, '\\$&')}'` : 'schedule EXISTS';
  const link = make('a', { href: addressOfList(coded(group.queue), group.state, { where }) }, jobsOf(group));
  return make('div', { class: 'bad failed' }, link, `, last ${span(Math.max(0, now - group.last))} ago: ${group.example}`);
}

function row(schedule, now, after) {
  const name = shown(schedule.name);
  const cell = (label, content, kind = '') => make('td', { 'data-label': label, class: kind }, content);
  const deeds = ['run', schedule.paused ? 'resume' : 'pause', 'delete'].filter((action) => schedule.may[action]);
  const buttons = deeds.map((action) => {
    const [verb, text] = DEEDS[action];
    const button = make('button', { type: 'button', 'data-action': action, class: action === 'delete' ? 'danger' : '' }, verb);
    button.onclick = () => question(text(name), verb, async () => {
      return resultOf(action, name, await post('api/schedule', { name: schedule.name, action }).finally(after));
    }, { destroys: action === 'delete' });
    return button;
  });
  if (schedule.may.edit) buttons.push(formButton('Edit', 'edit', () => editSchedule(schedule, after)));
  const refusal = schedule.error === null ? [] : [make('div', { class: 'bad' }, `Refused: ${shown(schedule.error)}`)];
  const ended = schedule.outcome === null ? '' : { acknowledged: 'succeeded', copy: '', copying: '' }[schedule.outcome] ?? stateName(shown(schedule.outcome));
  const last = schedule.last === null ? '–' : make('a', schedule.job === null ? {} : { href: `#job=${coded(schedule.job)}` }, `${span(Math.max(0, now - Date.parse(schedule.last)))} ago${ended ? `, ${ended}` : ''}`);
  const when = `${shown(schedule.schedule ?? '')}${schedule.tz === null || schedule.tz === undefined ? '' : ` ${shown(schedule.tz)}`}`;
  return make('tr', { 'data-key': coded(schedule.name) },
    make('td', { class: 'name wrap', title: name }, name, ...refusal, ...schedule.failures.map((group) => failureLine(schedule, group, now))),
    cell('schedule', make('span', { class: 'mono' }, when), 'wrap'),
    cell('queue', schedule.queue === null ? '–' : make('a', { href: addressOf(schedule.queue) }, queueName(schedule.queue)), 'wrap'),
    cell('next', nextRun(schedule, now), 'number'),
    cell('last', last, ['dead', 'retrying', 'expired'].includes(schedule.outcome) ? 'number failed' : 'number'),
    make('td', { class: 'buttons' }, ...buttons));
}
