// The forms that add a job, pause a queue for a time, and change a policy or a schedule.

import { post, tell } from './orders.js';
import { ask, counted, fault, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {Name} [value]
 * @property {string} [example]
 * @property {string[]} [help] Paragraphs below the field.
 * @property {'required' | 'fixed' | 'lines'} [kind]
 * @property {Record<string, string>} [choices] The values of a menu, with their texts.
 */
/** @typedef {{ name: Name, schedule: Name, tz: Name, queue: Name, body: Name, options: string }} Schedule */

/**
 * Returns whether a schedule belongs to a periodic task of the packages, whose workers keep it as their code declares it.
 * @param {Name} name
 * @returns {boolean}
 */
export const isOfTask = (name) => shown(name).startsWith('disque-task:');

/**
 * @param {Field} field
 * @returns {{ element: Element, read: () => Name }}
 */
function control({ name, label, value = '', example = '', help = [], kind, choices }) {
  if (choices) {
    const options = Object.entries(choices).map(([choice, text]) => make('option', { value: choice }, text));
    const menu = /** @type {HTMLSelectElement} */ (make('select', { name }, ...options));
    return { element: make('label', {}, label, menu), read: () => menu.value };
  }
  const attributes = { name, placeholder: example, autocomplete: 'off', spellcheck: 'false' };
  const input = /** @type {HTMLInputElement} */ (make(kind === 'lines' ? 'textarea' : 'input', attributes));
  input.value = value === '' ? '' : shown(value);
  input.required = kind === 'required';
  // Bytes that are not text are shown with escapes, which must not be stored.
  input.readOnly = kind === 'fixed' || typeof value !== 'string';
  // Browsers change line breaks, so a value that was not edited is sent as it came.
  const initial = input.value;
  return {
    element: make('label', {}, label, input, ...help.map((text) => make('small', {}, text))),
    read: () => (input.value === initial ? value : input.value),
  };
}

/**
 * Opens a form. It stays open, with the server's reason, if `submit` fails.
 * @param {string} title
 * @param {Field[]} fields
 * @param {string} verb
 * @param {(values: Record<string, Name>) => Promise<string>} submit Returns what to tell the user.
 */
function openForm(title, fields, verb, submit) {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('question'));
  const controls = fields.map(control);
  const yes = /** @type {HTMLButtonElement} */ (make('button', { type: 'submit', class: 'yes' }, verb));
  const no = make('button', { type: 'button' }, 'Back');
  const problem = make('div');
  const form = make(
    'form',
    {},
    make('h2', {}, title),
    ...controls.map(({ element }) => element),
    problem,
    make('div', { class: 'actions' }, no, yes),
  );
  no.addEventListener('click', () => dialog.close());
  form.addEventListener('submit', async (/** @type {Event} */ event) => {
    event.preventDefault();
    yes.disabled = true;
    try {
      tell(await submit(Object.fromEntries(fields.map(({ name }, at) => [name, controls[at].read()]))));
      dialog.close();
    } catch (error) {
      yes.disabled = false;
      problem.replaceChildren(fault(error));
    }
  });
  dialog.replaceChildren(form);
  dialog.showModal();
}

/**
 * @param {Name} queue
 * @param {() => void} refresh
 */
export function addJob(queue, refresh) {
  openForm(
    'Add a job',
    [
      { name: 'queue', label: 'Queue', value: queue, kind: 'required' },
      { name: 'body', label: 'Body', kind: 'lines' },
      { name: 'options', label: 'ADDJOB options', example: 'DELAY 10m ATTR user alice' },
    ],
    'Add',
    async (values) => {
      const { id, known, bound_queues: bound } = await post('api/add-job', values);
      refresh();
      const name = shown(values.queue);
      if (known) return `Nothing was added: job ${id} of ${name} has this key.`;
      if (bound === 0) return `Job ${id} matches no binding of the topic ${name}, and is dropped.`;
      return bound ? `Job ${id} goes to ${counted(bound, 'queue')} of the topic ${name}.` : `Job ${id} is in ${name}.`;
    },
  );
}

/**
 * @param {Name} queue
 * @param {() => void} refresh
 */
export function pauseFor(queue, refresh) {
  openForm(
    `Pause ${shown(queue)} for a time, on all nodes`,
    [
      { name: 'for', label: 'Duration', example: '30s, 10m or 2h', kind: 'required' },
      { name: 'state', label: 'What stops', choices: { out: 'Delivery', in: 'Input', all: 'Both' } },
    ],
    'Pause',
    async (values) => {
      await post('api/pause', { queue, ...values });
      refresh();
      return `${shown(queue)}: paused for at least ${shown(values.for)}. Resume ends it earlier.`;
    },
  );
}

/**
 * Converts a field's description from the manual to plain text.
 * @param {string} text
 * @returns {string}
 */
export const withoutMarkdown = (text) => text.replace(/\[(.*?)\]\(.*?\)/g, '$1').replace(/`(.*?)`/g, '“$1”');

/**
 * @param {Name} queue
 * @param {{ field: string, value: Name, help: string, unit: string, default: Name, ignored: boolean }} row
 * @param {() => void} refresh
 */
export function editPolicy(queue, row, refresh) {
  const { field, value } = row;
  const help = [withoutMarkdown(row.help), `Value: ${row.unit}. Default: ${shown(row.default)}.`];
  if (row.ignored) help.unshift('This field has no effect on a topic. Set it on the bound queues.');
  openForm(
    `Policy of ${shown(queue)}, on all nodes`,
    [{ name: 'value', label: field, value, help, kind: 'required' }],
    'Save',
    async (values) => {
      await post('api/set-policy', { queue, field, value: values.value });
      refresh();
      return `${shown(queue)}: ${field} is ${shown(values.value)}.`;
    },
  );
}

/**
 * @param {Schedule | null} schedule Null for a new one.
 * @param {() => void} refresh
 */
export function editSchedule(schedule, refresh) {
  openForm(
    schedule ? 'Edit the schedule' : 'Add a schedule',
    [
      {
        name: 'name',
        label: 'Name',
        value: schedule?.name,
        kind: schedule ? 'fixed' : 'required',
        help:
          schedule && isOfTask(schedule.name)
            ? ['A task declares this schedule. A running worker undoes changes within seconds, so change the code.']
            : [],
      },
      {
        name: 'schedule',
        label: 'When',
        value: schedule?.schedule,
        example: '0 3 * * * or EVERY 10m',
        kind: 'required',
      },
      { name: 'tz', label: 'Time zone', value: schedule?.tz, example: 'UTC' },
      { name: 'queue', label: 'Queue', value: schedule?.queue, kind: 'required' },
      { name: 'body', label: 'Body', value: schedule?.body, kind: 'lines' },
      { name: 'options', label: 'CRON SET options', value: schedule?.options, example: 'MISSED skip TTL 1h' },
    ],
    'Save',
    async (values) => {
      // CRON SET would replace it without a word.
      if (
        schedule === null &&
        (await ask('api/schedules')).schedules.some((/** @type {Schedule} */ { name }) => name === values.name)
      ) {
        throw new Error(`A schedule named ${shown(values.name)} exists already.`);
      }
      await post('api/set-schedule', values);
      refresh();
      return `${shown(values.name)}: saved.`;
    },
  );
}

/**
 * @param {string} text
 * @param {string} action
 * @param {() => void} onClick
 * @returns {Element}
 */
export function button(text, action, onClick) {
  const element = make('button', { type: 'button', 'data-action': action }, text);
  element.onclick = onClick;
  return element;
}
