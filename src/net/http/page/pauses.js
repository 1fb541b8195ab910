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
 * @typedef {object} Pause
 * @property {Direction} in
 * @property {Direction} out
 * @property {Name | null} topic The paused topic that holds the queue back.
 * @property {Name | null} limit The same for a shared limit.
 * @property {Name | null} by The wider name that its pause was set for.
 * @property {Name[]} exempt The names below it that its pause does not reach.
 * @property {boolean} may_resume
 * @typedef {Counts & { pause: Pause }} Queue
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
  const output = paused_out || (pause?.out || pause?.topic || pause?.limit ? nodes : 0);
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
  const [words, { topic, limit, by, exempt }] = [pauseWords(queue, nodes), queue.pause];
  const exemptLinks = isPaused(queue) ? exempt.flatMap((name) => [', ', queueLink(name)]).slice(1) : [];
  return [
    ...(words === '' ? [] : [make('span', { class: 'badge warn' }, words), ' ']),
    ...(topic === null ? [] : ['delivers nothing while its topic ', queueLink(topic), ' is paused · ']),
    ...(limit === null ? [] : ['delivers nothing while its limit ', queueLink(limit), ' is paused · ']),
    ...ends(queue, now).map((text) => `${text} · `),
    ...(by === null ? [] : ['the pause is that of ', queueLink(by), ' · ']),
    ...(exemptLinks.length === 0 ? [] : ['exempt from the pause: ', ...exemptLinks, ' · ']),
  ];
}

/** @type {(queue: Queue) => boolean} */
const isPaused = ({ pause }) => pause.in !== null || pause.out !== null;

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

/** @type {(names: Name[]) => string} */
const namesOf = (names) => names.map(queueName).join(', ');

/**
 * Runs PAUSE on all nodes, and describes what is paused afterwards.
 * @param {Name} name
 * @param {Record<string, Name>} wish
 * @param {() => void} refresh
 * @param {Name[]} included The exempt names that the pause is to reach too.
 * @returns {Promise<string>}
 */
async function setPause(name, wish, refresh, included = []) {
  await post('api/pause', { queue: name, ...wish });
  for (const queue of included) await post('api/set-policy', { queue, field: 'pause', value: null });
  refresh();
  /** @type {{ queue: Queue, now: number }} */
  const { queue, now } = await ask(`api/queue?name=${coded(name)}`);
  const { pause, sum } = queue;
  const facts = ends(queue, now);
  if (pause.topic !== null) facts.push(`it delivers nothing while its topic ${queueName(pause.topic)} is paused`);
  if (pause.limit !== null) facts.push(`it delivers nothing while its limit ${queueName(pause.limit)} is paused`);
  const exempt = isPaused(queue) && pause.exempt.length > 0 ? ` Exempt and not paused: ${namesOf(pause.exempt)}.` : '';
  if (facts.length > 0)
    return `${queueName(name)}${wish.state === 'none' ? ' is still paused' : ''}: ${facts.join(', and ')}.${exempt}`;
  const bound = await pausedBoundQueues(name);
  const rest = [
    sum?.paused && `${count(sum.paused)} of its queues ${sum.paused === 1 ? 'is' : 'are'} still paused`,
    bound.length > 0 && `these bound queues are still paused: ${bound.join(', ')}`,
  ].filter(Boolean);
  return `${queueName(name)} is resumed${rest.length > 0 ? `, but ${rest.join(', and ')}` : ''}.`;
}

/**
 * Opens a form that pauses a name. If names below it are exempt, it asks whether the pause is to reach them.
 * @param {Queue} queue
 * @param {{ title: string, verb: string, fields?: import('./forms.js').Field[], wish?: Record<string, Name> }} form
 * @param {() => void} refresh
 */
function openPauseForm(queue, { title, verb, fields = [], wish }, refresh) {
  const { exempt } = queue.pause;
  const [end, keep] = ['Pause them too, and end their exemption', 'Keep them running'];
  // An exemption that exists before a pause was made to last. During a pause, it is usually that of a resumed customer.
  const choices = isPaused(queue) ? { end, keep } : { keep, end };
  const choice = exempt.length > 0 ? [{ name: 'exempt', label: `Exempt: ${namesOf(exempt)}`, choices }] : [];
  openForm(title, [...fields, ...choice], verb, ({ exempt: chosen, ...values }) =>
    setPause(queue.name, { ...wish, ...values }, refresh, chosen === 'end' ? exempt : []),
  );
}

/**
 * @param {Queue} queue
 * @param {() => void} refresh
 */
function pauseFor(queue, refresh) {
  /** @type {import('./forms.js').Field[]} */
  const fields = [
    { name: 'for', label: 'Duration', example: '30s, 10m or 2h', kind: 'required' },
    { name: 'state', label: 'What stops', choices: { out: 'Delivery', in: 'Input', all: 'Both' } },
  ];
  openPauseForm(
    queue,
    { title: `Pause ${queueName(queue.name)} for a time, on all nodes`, verb: 'Pause', fields },
    refresh,
  );
}

/**
 * @param {Queue} queue
 * @param {() => void} refresh
 * @returns {Element}
 */
export function pauseButtons(queue, refresh) {
  const { name, pause, paused_in, paused_out } = queue;
  // These buttons do not change the pause of a topic or a shared limit that holds the queue back.
  const [input, output] = [
    pause.in || paused_in > 0,
    pause.out || (paused_out > 0 && pause.topic === null && pause.limit === null),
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
    if (!pause.may_resume && ['none', 'in'].includes(state)) return [];
    const attributes = { type: 'button', 'aria-pressed': String(state === current), 'data-state': state };
    const element = make('button', attributes, state === 'none' && current === 'none' ? 'Active' : verb);
    element.onclick = () =>
      state !== 'none' && pause.exempt.length > 0
        ? openPauseForm(queue, { title: text, verb, wish: { state } }, refresh)
        : question(text, verb, () => setPause(name, { state }, refresh));
    return element;
  });
  return make(
    'div',
    { class: 'actions', role: 'group', 'aria-label': 'Pause on all nodes' },
    make('span', { class: 'soft' }, 'On all nodes:'),
    ...buttons,
    button('Pause for…', 'pause-for', () => pauseFor(queue, refresh)),
  );
}
