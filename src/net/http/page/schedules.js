// Schedules: when each adds its next job, what came of the last one, and what can be done about it.

import { post, question } from './orders.js';
import { addressOf } from './queues.js';
import { coded, el, make, shown, span } from './words.js';

export const path = 'api/schedules';

const DEEDS = {
  run: ['Run now', (name) => `Run the schedule ${name} now? Its regular runs stay as they are.`],
  pause: ['Pause', (name) => `Pause the schedule ${name}? It adds no jobs until it is resumed.`],
  resume: ['Resume', (name) => `Resume the schedule ${name}?`],
};

export function draw({ schedules }, now, after) {
  if (el('schedules').matches(':focus-within')) return;
  const rows = schedules.map((schedule) => row(schedule, now, after));
  if (rows.length === 0) {
    const example = make('code', {}, 'disque CRON SET nightly "0 3 * * *" QUEUE reports BODY all');
    rows.push(make('tr', { class: 'empty' }, make('td', { colspan: '6' }, 'There are no schedules. This creates one: ', example)));
  }
  el('schedules').tBodies[0].replaceChildren(...rows);
}

function row(schedule, now, after) {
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
  const next = schedule.paused ? make('span', { class: 'badge warn' }, 'paused') : schedule.next === null ? '–' : `in ${span(Math.max(0, schedule.next - now))}`;
  const ended = schedule.ended === null ? schedule.state : shown(schedule.ended);
  const last = schedule.last === null ? '–' : make('a', schedule.job === null ? {} : { href: `#job=${coded(schedule.job)}` }, `${span(Math.max(0, now - schedule.last))} ago${ended ? `, ${ended}` : ''}`);
  const when = `${shown(schedule.schedule ?? '')}${schedule.tz === null || schedule.tz === undefined ? '' : ` ${shown(schedule.tz)}`}`;
  return make('tr', {},
    make('td', { class: 'name', title: name }, name),
    cell('schedule', make('span', { class: 'mono' }, when)),
    cell('queue', schedule.queue === null ? '–' : make('a', { href: addressOf(schedule.queue) }, shown(schedule.queue))),
    cell('next', next, 'number'),
    cell('last', last, 'number'),
    make('td', { class: 'buttons' }, ...buttons));
}
