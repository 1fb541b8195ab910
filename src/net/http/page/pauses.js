// What is paused of a queue or a prefix and until when, and the actions that change it. Each action reports the state that
// results, because timed pauses, prefixes and topics apply in addition to what was asked.

import { button, openForm } from './forms.js';
import { post, question } from './orders.js';
import { queueLink, queueName } from './tables.js';
import { ask, clock, coded, count, make, span } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Counts
 * @property {Name} name
 * @property {number} paused_in On how many nodes.
 * @property {number} paused_out
 * @property {{ paused: number }} [sum] For a prefix, how many of its queues are paused.
 */
/**
 * The policy on the dashboard's node. Each direction is null unless it is paused, and its end is null unless that is timed.
 * @typedef {{ end: number | null } | null} Direction
 * @typedef {{ name: Name, field: string, level: number } | null} Limit The limit that holds its jobs back.
 * @typedef {Counts & { pause: { in: Direction, out: Direction, topic: Name | null }, limit: Limit, may_resume: boolean }} Queue
 */

/**
 * Names what is paused, and on how many nodes if not on all.
 * @param {Counts & Partial<Queue>} queue
 * @param {number} nodes
 * @returns {string}
 */
export function pauseWords({ paused_in, paused_out, pause, sum }, nodes) {
  /** @type {(paused: number) => string} */
  const part = (paused) => (paused < nodes ? ` on ${paused} of ${nodes} nodes` : '');
  // No node counts a queue that does not exist.
  const input = paused_in || (pause?.in ? nodes : 0);
  const output = paused_out || (pause?.out || pause?.topic ? nodes : 0);
  if (input > 0 && output > 0) return 'paused' + part(Math.min(input, output));
  if (input > 0) return 'paused (input)' + part(input);
  if (output > 0) return 'paused (delivery)' + part(output);
  return sum?.paused ? `${count(sum.paused)} paused` : '';
}

/**
 * Says when the pause of each direction ends.
 * @param {Queue} queue
 * @param {number} now
 * @returns {string[]}
 */
function ends({ pause }, now) {
  return Object.entries({ input: pause.in, delivery: pause.out }).flatMap(([name, direction]) => {
    if (direction === null) return [];
    if (direction.end === null) return `${name} is paused until it is resumed`;
    const subject = name === 'delivery' && pause.topic !== null ? 'its own pause of delivery ends' : `${name} resumes`;
    return `${subject} in ${span(Math.max(0, direction.end - now))}, at ${clock(direction.end)}`;
  });
}

/**
 * Returns the start of the line that describes a queue.
 * @param {Queue} queue
 * @param {number} nodes
 * @param {number} now
 * @returns {(string | Element)[]}
 */
export function pauseFacts(queue, nodes, now) {
  const [words, { topic }] = [pauseWords(queue, nodes), queue.pause];
  return [
    ...(words === '' ? [] : [make('span', { class: 'badge warn' }, words), ' ']),
    ...(topic === null ? [] : ['delivers nothing while its topic ', queueLink(topic), ' is paused · ']),
    ...ends(queue, now).map((text) => `${text} · `),
    ...limitFacts(queue.limit),
  ];
}

/**
 * @param {Limit} limit
 * @returns {(string | Element)[]}
 */
function limitFacts(limit) {
  if (limit === null) return [];
  const { name, field, level } = limit;
  if (field === 'pause') return ['delivers nothing while its limit ', queueLink(name), ' is paused · '];
  return [
    `throttled by the ${field} of `,
    queueLink(name),
    level < 0 ? `, which is ${count(-level)} in debt · ` : ' · ',
  ];
}

/**
 * Returns the queues that are bound to a topic and deliver nothing.
 * @param {Name} topic
 * @returns {Promise<string[]>}
 */
async function pausedBoundQueues(topic) {
  /** @type {{ bindings: { queue: Name, paused: boolean }[] }} */
  const { bindings } = await ask(`api/policy?name=${coded(topic)}`).catch(() => ({ bindings: [] }));
  const others = bindings.filter(({ queue, paused }) => paused && coded(queue) !== coded(topic));
  return Array.from(new Set(others.map(({ queue }) => queueName(queue))));
}

/**
 * Runs PAUSE on all nodes, and describes what is paused afterwards.
 * @param {Name} name
 * @param {Record<string, Name>} wish
 * @param {() => void} refresh
 * @returns {Promise<string>}
 */
async function setPause(name, wish, refresh) {
  await post('api/pause', { queue: name, ...wish });
  refresh();
  /** @type {{ queue: Queue, now: number }} */
  const { queue, now } = await ask(`api/queue?name=${coded(name)}`);
  const { pause, sum } = queue;
  const facts = ends(queue, now);
  if (pause.topic !== null) facts.push(`it delivers nothing while its topic ${queueName(pause.topic)} is paused`);
  if (queue.limit?.field === 'pause')
    facts.push(`it delivers nothing while its limit ${queueName(queue.limit.name)} is paused`);
  if (facts.length > 0)
    return `${queueName(name)}${wish.state === 'none' ? ' is still paused' : ''}: ${facts.join(', and ')}.`;
  const bound = await pausedBoundQueues(name);
  const rest = [
    sum?.paused && `${count(sum.paused)} of its queues ${sum.paused === 1 ? 'is' : 'are'} still paused`,
    bound.length > 0 && `these bound queues are still paused: ${bound.join(', ')}`,
  ].filter(Boolean);
  return `${queueName(name)} is resumed${rest.length > 0 ? `, but ${rest.join(', and ')}` : ''}.`;
}

/**
 * @param {Name} name
 * @param {() => void} refresh
 */
function pauseFor(name, refresh) {
  openForm(
    `Pause ${queueName(name)} for a time, on all nodes`,
    [
      { name: 'for', label: 'Duration', example: '30s, 10m or 2h', kind: 'required' },
      { name: 'state', label: 'What stops', choices: { out: 'Delivery', in: 'Input', all: 'Both' } },
    ],
    'Pause',
    (values) => setPause(name, values, refresh),
  );
}

/**
 * @param {Queue} queue
 * @param {() => void} refresh
 * @returns {Element}
 */
export function pauseButtons({ name, pause, limit, paused_in, paused_out, may_resume }, refresh) {
  // These buttons do not change the pause of a topic or a shared limit that holds the queue back.
  const [input, output] = [
    pause.in || paused_in > 0,
    pause.out || (paused_out > 0 && pause.topic === null && limit?.field !== 'pause'),
  ];
  const current = input ? (output ? 'all' : 'in') : output ? 'out' : 'none';
  /** @type {(direction: string, other: Direction) => string} */
  const replaces = (direction, other) => (other?.end === null ? ` This replaces its own pause of ${direction}.` : '');
  const subject = `${queueName(name)} on all nodes?`;
  const buttons = [
    ['none', 'Resume', `Resume ${subject}`],
    ['in', 'Pause input', `Pause the input of ${subject} New jobs are refused.${replaces('delivery', pause.out)}`],
    [
      'out',
      'Pause delivery',
      `Pause the delivery of ${subject} Workers receive no jobs.${input ? replaces('input', pause.in) : ' New jobs are still accepted.'}`,
    ],
    ['all', 'Pause both', `Pause ${subject} New jobs are refused, and workers receive none from this queue.`],
  ].flatMap(([state, verb, text]) => {
    // The user may not release a bound queue that belongs to others.
    if (!may_resume && ['none', 'in'].includes(state)) return [];
    const attributes = { type: 'button', 'aria-pressed': String(state === current), 'data-state': state };
    const element = make('button', attributes, state === 'none' && current === 'none' ? 'Active' : verb);
    element.onclick = () => question(text, verb, () => setPause(name, { state }, refresh));
    return element;
  });
  return make(
    'div',
    { class: 'actions', role: 'group', 'aria-label': 'Pause on all nodes' },
    make('span', { class: 'soft' }, 'On all nodes:'),
    ...buttons,
    button('Pause for…', 'pause-for', () => pauseFor(name, refresh)),
  );
}
