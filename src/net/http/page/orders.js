// What an operator can do to jobs and queues: each deed is asked about before it is done, in words that say what will happen.

import { ask, counted, el, fault, make, shown } from './words.js';

/** For each state its actions: operation, button, and consequence. */
const DEEDS = {
  waiting: [['end', 'Delete', 'This cannot be undone.']],
  working: [
    ['queue', 'Requeue', 'A job that a worker is still running may run twice.'],
    ['end', 'Cancel', 'Workers notice this when they extend their lease.'],
  ],
  retrying: [['queue', 'Retry', 'This skips the remaining backoff.'], ['end', 'Delete', 'This cannot be undone.']],
  delayed: [['queue', 'Run', 'This skips the remaining delay.'], ['end', 'Delete', 'This cannot be undone.']],
  dead: [['queue', 'Redrive', 'Dead letters return to their original queue.'], ['end', 'Delete', 'This cannot be undone.']],
};

/** Does it if the person says yes. `act` returns what to tell then. */
export function question(text, verb, act) {
  const yes = make('button', { type: 'button', class: 'yes' }, verb);
  const no = make('button', { type: 'button', autofocus: '' }, 'Back');
  const buttons = make('div', { class: 'actions' }, no, yes);
  no.addEventListener('click', () => el('question').close());
  yes.addEventListener('click', async () => {
    yes.disabled = true;
    try {
      tell(await act());
      el('question').close();
    } catch (error) {
      yes.disabled = false;
      buttons.after(fault(error));
    }
  });
  el('question').replaceChildren(make('p', {}, text), buttons);
  el('question').showModal();
}

let forgetting;
/** Says for a while what was done. */
export function tell(text) {
  clearTimeout(forgetting);
  el('told').textContent = text;
  forgetting = setTimeout(() => { el('told').textContent = ''; }, 15000);
}

/** Sets the double-submit cookie, which proves the origin behind a proxy that rewrites the Host header. */
function csrfToken() {
  const known = document.cookie.match(/(?:^|; )disque-csrf=([0-9a-f]{32})/)?.[1];
  const token = known ?? Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');
  document.cookie = `disque-csrf=${token}; SameSite=Strict`;
  return token;
}

/** Has the server do something. */
export async function post(path, wish) {
  const headers = { 'Content-Type': 'application/json', 'X-Disque-Action': csrfToken() };
  return ask(path, { method: 'POST', headers, signal: AbortSignal.timeout(90000), body: JSON.stringify(wish) });
}

/** Buttons that apply to the jobs of all `searches`, each a queue and a text. `suffix` ends their labels, `subject` names the jobs.
 * `may` has the operations that the user is allowed. */
export function orderButtons(state, searches, suffix, subject, after, may) {
  const buttons = (DEEDS[state] ?? []).filter(([order]) => may[order]).map(([order, verb, consequence]) => {
    const button = make('button', { type: 'button', 'data-order': order }, `${verb} ${suffix}`);
    button.onclick = () => question(`${verb} ${subject}? ${consequence}`, `${verb} ${suffix}`, async () => {
      let done = 0;
      try {
        for (const search of searches) done += (await post('api/order', { ...search, state, order })).jobs;
      } catch (error) {
        throw done === 0 ? error : new Error(`${error.message} (after ${counted(done, 'job')})`);
      }
      after();
      return `${verb}: ${counted(done, 'job')}.`;
    });
    return button;
  });
  return buttons.length === 0 ? [] : [make('div', { class: 'actions', role: 'group', 'aria-label': 'Actions' }, ...buttons)];
}

const PAUSES = [
  ['none', 'Resume', (name) => `Resume ${name} on all nodes?`],
  ['in', 'Pause input', (name) => `Pause the input of ${name} on all nodes? New jobs are refused. Workers still receive waiting jobs.`],
  ['out', 'Pause delivery', (name) => `Pause the delivery of ${name} on all nodes? Workers receive no jobs. New jobs are still accepted.`],
  ['all', 'Pause both', (name) => `Pause ${name} on all nodes? New jobs are refused, and workers receive none.`],
];

export function pauseButtons(queue, after) {
  const now = queue.paused_in > 0 ? (queue.paused_out > 0 ? 'all' : 'in') : queue.paused_out > 0 ? 'out' : 'none';
  const buttons = PAUSES.map(([state, verb, text]) => {
    const button = make('button', { type: 'button', 'aria-pressed': String(state === now), 'data-state': state }, state === 'none' && now === 'none' ? 'Active' : verb);
    button.onclick = () => question(text(shown(queue.name)), verb, async () => {
      await post('api/pause', { queue: queue.name, state });
      after();
      return `${shown(queue.name)}: ${verb.toLowerCase()}.`;
    });
    return button;
  });
  return make('div', { class: 'actions', role: 'group', 'aria-label': 'Pause on all nodes' }, make('span', { class: 'soft' }, 'On all nodes:'), ...buttons);
}
