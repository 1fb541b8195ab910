// Schedules: when each adds its next job, what came of the last one, and what can be done about it.

import { button as formButton, editSchedule } from './forms.js';
import { post, question } from './orders.js';
import { addressOf } from './queues.js';
import { fill } from './tables.js';
import { coded, make, shown, span } from './words.js';

export const path = 'api/schedules';

const DEEDS = {
  run: ['Run now', (name) => `Run the schedule ${name} now? Its regular runs stay as they are.`],
  pause: ['Pause', (name) => `Pause the schedule ${name}? It adds no jobs until it is resumed.`],
  resume: ['Resume', (name) => `Resume the schedule ${name}?`],
};

export function draw({ schedules }, now, after, mayEdit) {
  const example = make('code', {}, 'disque CRON SET nightly "0 3 * * *" QUEUE reports BODY all');
  fill('schedules', schedules.map((schedule) => row(schedule, now, after, mayEdit)), 'There are no schedules. This creates one: ', example);
}

function nextRun({ paused, next, error }, now) {
  if (paused) return make('span', { class: 'badge warn' }, 'paused');
  if (next === null) return '–';
  const left = Date.parse(next) - now;
  const text = left >= 0 ? `in ${span(left)}` : left > -1000 ? 'now' : `${span(-left)} late`;
  return make('span', { title: next, class: error === null ? '' : 'bad' }, text);
}

function row(schedule, now, after, mayEdit) {
  const name = shown(schedule.name);
  const cell = (label, content, kind = '') => make('td', { 'data-label': label, class: kind }, content);
  const deeds = schedule.paused ? ['run', 'resume'] : ['run', 'pause'];
  const buttons = deeds.map((action) => {
    const [verb, text] = DEEDS[action];
    const button = make('button', { type: 'button', 'data-action': action }, verb);
    button.addEventListener('click', () => question(text(name), verb, async () => {
      await post('api/schedule', { name: schedule.name, action });
      after();
      return `${name}: ${verb.toLowerCase()}.`;
    }));
    return button;
  });
  if (mayEdit) buttons.push(formButton('Edit', 'edit', () => editSchedule(schedule, after)));
  const refusal = schedule.error === null ? [] : [make('div', { class: 'bad' }, `Refused: ${shown(schedule.error)}`)];
  const ended = schedule.ended === null ? schedule.state : shown(schedule.ended);
  const last = schedule.last === null ? '–' : make('a', schedule.job === null ? {} : { href: `#job=${coded(schedule.job)}` }, `${span(Math.max(0, now - Date.parse(schedule.last)))} ago${ended ? `, ${ended}` : ''}`);
  const when = `${shown(schedule.schedule ?? '')}${schedule.tz === null || schedule.tz === undefined ? '' : ` ${shown(schedule.tz)}`}`;
  return make('tr', {},
    make('td', { class: 'name wrap', title: name }, name, ...refusal),
    cell('schedule', make('span', { class: 'mono' }, when)),
    cell('queue', schedule.queue === null ? '–' : make('a', { href: addressOf(schedule.queue) }, shown(schedule.queue))),
    cell('next', nextRun(schedule, now), 'number'),
    cell('last', last, 'number'),
    make('td', { class: 'buttons' }, ...buttons));
}
