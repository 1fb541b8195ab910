// What the lists show: queue, state, conditions and page. The address holds all but the page, so it can be shared.

import { stateName } from './states.js';
import { ask, coded, decoded, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/** @typedef {{ find?: Name, where?: Name, error?: Name, group?: Name }} Conditions */

export const PAGE_SIZE = 50;
export const MAX_PAGE_SIZE = 500;
/** In milliseconds: how long a search may take, and the pause in typing after which it starts. */
const TIMEOUT = 15000;
const TYPING_PAUSE = 400;

/** The conditions, and the words that introduce each in a sentence. */
const CONDITIONS = /** @type {const} */ ([
  ['find', 'matching'],
  ['where', 'where'],
  ['error', 'failing with'],
  ['group', 'in group'],
]);

export const view = {
  /** Percent-encoded, or null for all queues. @type {string | null} */
  queue: null,
  state: 'waiting',
  /** @type {Conditions} */
  conditions: {},
  order: '',
  limit: PAGE_SIZE,
  /** For each earlier page: where it ended, and how many jobs it had. @type {{ after: string, jobs: number }[]} */
  pages: [],
};

/**
 * Finds a job ID in a text, such as a line of a worker's log, and returns it in standard base64.
 * @param {string} text
 * @returns {string | undefined}
 */
export function jobIdIn(text) {
  const [, start, middle, end] = text.match(/(D-[0-9a-f]{8}-)([\w+/-]{24})(-[0-9a-f]{4})/) ?? [];
  return middle && start + middle.replaceAll('-', '+').replaceAll('_', '/') + end;
}

/** @type {(conditions: Conditions) => string[]} */
const parameters = (conditions) =>
  CONDITIONS.flatMap(([name]) => (conditions[name] ? [`${name}=${coded(conditions[name])}`] : []));

/**
 * Returns the address of a list.
 * @param {string | null} queue Percent-encoded.
 * @param {string} state
 * @param {Conditions} [conditions]
 * @returns {string}
 */
export function addressOfList(queue, state, conditions = {}) {
  const parts = queue === null ? [] : [`queue=${queue}`];
  if (state !== 'waiting' || queue === null) parts.push(`state=${stateName(state)}`);
  return `#${[...parts, ...parameters(conditions)].join('&')}`;
}

/**
 * Returns the address of a view other than a job list. It has the typed conditions, so that they outlast a change of tabs.
 * @param {...string} parts
 * @returns {string}
 */
export function addressOfView(...parts) {
  const { find, where } = view.conditions;
  return `#${[...(view.queue === null ? [] : [`queue=${view.queue}`]), ...parts, ...parameters({ find, where })].join('&')}`;
}

/** @type {(state: string) => string} */
export const defaultOrder = (state) => (state === 'done' ? 'latest' : '');

/** @returns {string} */
export const currentAddress = () =>
  addressOfList(view.queue, view.state, view.conditions) +
  (view.order === defaultOrder(view.state) ? '' : `&order=${view.order}`);

/** @returns {string} The search text, which all lists share. */
export const text = () => (view.conditions.find ? shown(view.conditions.find) : '');

/**
 * @param {Record<string, string | undefined>} address Its parts, percent-encoded.
 * @returns {Conditions}
 */
export const conditionsOf = (address) =>
  Object.fromEntries(CONDITIONS.flatMap(([name]) => (address[name] ? [[name, decoded(address[name])]] : [])));

/** @returns {string | undefined} The ID that the search text contains. */
export const searchedId = () => (view.conditions.find ? jobIdIn(shown(view.conditions.find)) : undefined);

/** @returns {string} The conditions as the end of a sentence. */
export const described = () =>
  CONDITIONS.map(([name, words]) => (view.conditions[name] ? ` ${words} “${shown(view.conditions[name])}”` : '')).join(
    '',
  );

/** @returns {string} The parameters that select the jobs of the list. */
export function query() {
  const conditions = parameters({ ...view.conditions, find: searchedId() ?? view.conditions.find });
  return [`state=${view.state}`, ...conditions, ...(view.queue === null ? [] : [`queue=${view.queue}`])].join('&');
}

let running = new AbortController();

/** Aborts the running search. That closes its connection, so the server abandons it too. */
export function cancel() {
  running.abort();
  running = new AbortController();
}

/**
 * Calls `apply` when the user pauses while typing into a field, or presses Enter. A copied text often has spaces around it,
 * which `apply` does not get.
 * @param {HTMLInputElement} field
 * @param {(text: string) => void} apply
 */
export function onTyped(field, apply) {
  /** @type {{ text: string, timer: ReturnType<typeof setTimeout> } | undefined} */
  let pending;
  const flush = () => {
    clearTimeout(pending?.timer);
    // A link may have replaced the text meanwhile.
    if (pending?.text === field.value) apply(field.value.trim());
    pending = undefined;
  };
  field.addEventListener('input', () => {
    cancel();
    clearTimeout(pending?.timer);
    pending = { text: field.value, timer: setTimeout(flush, TYPING_PAUSE) };
  });
  field.addEventListener('keydown', (event) => {
    if (event.key === 'Enter') flush();
  });
  field.addEventListener('blur', flush);
}

/**
 * Requests the current page. A search that the server refuses, such as a malformed filter or the ID of a job whose nodes
 * do not answer, is a result with a `refusal`.
 * @returns {Promise<object>}
 */
export async function load() {
  // Priorities order the jobs within one queue.
  const order = view.order || (view.state === 'waiting' && view.queue !== null ? 'priority' : '');
  const parts = [query(), `limit=${view.limit}`, `order=${order}`];
  parts.push(...view.pages.slice(-1).map(({ after }) => `after=${coded(after)}`));
  try {
    const signal = AbortSignal.any([running.signal, AbortSignal.timeout(TIMEOUT)]);
    return await ask(`api/jobs?${parts.join('&')}`, { signal });
  } catch (error) {
    if (error instanceof Error && (error.cause === 400 || (error.cause === 503 && searchedId())))
      return { matches: 0, jobs: [], refusal: error };
    throw error;
  }
}
