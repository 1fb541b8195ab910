// Forms, and those that add a job and change a policy or a schedule.

import { post, tell } from './orders.js';
import { queueName, queueShownAs } from './tables.js';
import { ask, coded, count, counted, fault, length, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {Name} [value]
 * @property {string} [example]
 * @property {string[]} [help] Paragraphs below the field.
 * @property {'required' | 'name' | 'queue' | 'fixed' | 'lines'} [kind] A name or a queue is required too.
 * @property {Record<string, string>} [choices] The values of a menu, with their texts.
 */
/** @typedef {{ name: Name, schedule: Name, tz: Name, queue: Name, body: Name, options: string }} Schedule */

/**
 * Returns whether a schedule belongs to a periodic task of the packages, whose workers keep it as their code declares it.
 * @param {Name} name
 * @returns {boolean}
 */
export const isOfTask = (name) => shown(name).startsWith('disque-task:');

const START_AGAIN = 'Go back, and edit it again.';
/** The most bytes of a field. The server's limit for a form leaves room for JSON to escape each of them. */
const MAX_BYTES = 128 * 1024;

/**
 * Returns the value that a typed text stands for, or throws. All forms read their fields with this.
 * @param {Field} field
 * @param {string} typed
 * @returns {string}
 */
function checked({ label, kind }, typed) {
  if (length(typed) > MAX_BYTES)
    throw new Error(`${label} has ${count(length(typed))} bytes, and a form takes ${count(MAX_BYTES)}. Use a client.`);
  if (kind === 'lines') return typed;
  const text = kind === 'queue' ? queueShownAs(typed.trim()) : typed.trim();
  if (kind !== undefined && text === '') throw new Error(`${label} is empty.`);
  if ((kind === 'name' || kind === 'queue') && /\p{C}/u.test(text))
    throw new Error(`${label} has an invisible character. Type it instead of pasting it.`);
  if (kind === 'queue' && /[*/]$/.test(text))
    throw new Error(`${text} is a prefix of many queues. Enter the whole name of one.`);
  return text;
}

/**
 * @param {Field} field
 * @returns {{ element: Element, read: () => Name }}
 */
function control(field) {
  const { name, label, value = '', example = '', help = [], kind, choices } = field;
  if (choices) {
    const options = Object.entries(choices).map(([choice, text]) => make('option', { value: choice }, text));
    const menu = /** @type {HTMLSelectElement} */ (make('select', { name }, ...options));
    return { element: make('label', {}, label, menu), read: () => menu.value };
  }
  const attributes = { name, placeholder: example, autocomplete: 'off', spellcheck: 'false' };
  const input = /** @type {HTMLInputElement} */ (make(kind === 'lines' ? 'textarea' : 'input', attributes));
  input.value = value === '' ? '' : shown(value);
  input.required = kind === 'required' || kind === 'name' || kind === 'queue';
  // Bytes that are not text are shown with escapes, which must not be stored.
  input.readOnly = kind === 'fixed' || typeof value !== 'string';
  // Browsers change line breaks, so a value that was not edited is sent as it came.
  const initial = input.value;
  return {
    element: make('label', {}, label, input, ...help.map((text) => make('small', {}, text))),
    read: () => (input.value === initial ? value : checked(field, input.value)),
  };
}

/**
 * Opens a form. It stays open, with the server's reason, if `submit` fails.
 * @param {string} title
 * @param {Field[]} fields
 * @param {string} verb
 * @param {(values: Record<string, Name>) => Promise<string>} submit Returns what to tell the user.
 */
export function openForm(title, fields, verb, submit) {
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

/** Options with which a job cannot get a generated key. */
const KEY_OPTIONS = /(^|\s)(DEDUP|WINDOW|REPLACE)(\s|$)/i;

/**
 * @param {Name} queue A queue, or a prefix that the user completes.
 * @param {boolean} hasRc1Member Such a node takes no replica of a job with a key.
 * @param {() => void} refresh
 */
export function addJob(queue, hasRc1Member, refresh) {
  const prefix = typeof queue === 'string' && queue.endsWith('*') ? queue.slice(0, -1) : undefined;
  const help = prefix?.endsWith('/') ? [`Append the key of a partition in quotes, as in ${prefix}"a.b".`] : [];
  /** The key of each job that the form has sent. As in the packages, it keeps a resend from adding a second job. */
  const keys = new Map();
  openForm(
    'Add a job',
    [
      { name: 'queue', label: 'Queue', value: prefix ?? queue, help, kind: 'queue' },
      { name: 'body', label: 'Body', kind: 'lines' },
      { name: 'options', label: 'ADDJOB options', example: 'DELAY 10m ATTR user alice' },
    ],
    'Add',
    async (values) => {
      if (values.queue === prefix)
        throw new Error(`${prefix} is a prefix of many queues. Enter the whole name of one.`);
      const [job, name, hasOwnKey] = [
        JSON.stringify(values),
        queueName(values.queue),
        KEY_OPTIONS.test(String(values.options)),
      ];
      if (!keys.has(job)) keys.set(job, `disque-resend:${crypto.getRandomValues(new Uint32Array(3)).join('-')}`);
      const options = hasOwnKey || hasRc1Member ? values.options : `DEDUP ${keys.get(job)} WINDOW 1h ${values.options}`;
      const { id, known, bound_queues: bound } = await post('api/add-job', { ...values, options });
      refresh();
      if (known && !hasOwnKey) return `The earlier attempt has added job ${id} to ${name}. It was not added again.`;
      if (known) return `Nothing was added: job ${id} of ${name} has this key.`;
      if (bound === 0) return `Job ${id} matches no binding of the topic ${name}, so no queue gets it.`;
      if (bound) return `Job ${id} goes to ${counted(bound, 'queue')} of the topic ${name}.`;
      return `Job ${id} is in ${name}${(await dropsNewJobs(values.queue)) ? ', unless that was full and has dropped it' : ''}.`;
    },
  );
}

/**
 * Returns whether the queue confirms and drops a job while it is full. Returns false if its policy cannot be read.
 * @param {Name} queue
 * @returns {Promise<boolean>}
 */
const dropsNewJobs = async (queue) => (await currentPolicy(queue, 'overflow').catch(() => {}))?.value === 'drop-newest';

/**
 * Converts a field's description from the manual to plain text.
 * @param {string} text
 * @returns {string}
 */
export const withoutMarkdown = (text) => text.replace(/\[(.*?)\]\(.*?\)/g, '$1').replace(/`(.*?)`/g, '“$1”');

/**
 * @param {Name} queue
 * @param {string} field
 * @returns {Promise<import('./policy.js').PolicyField | undefined>}
 */
async function currentPolicy(queue, field) {
  /** @type {{ fields: import('./policy.js').PolicyField[] }} */
  const { fields } = await ask(`api/policy?name=${coded(queue)}`);
  return fields.find((row) => row.field === field);
}

/**
 * Sets a field, or removes it if `value` is null, unless it is no longer as the page has shown it. Describes the value that
 * then applies.
 * @param {Name} queue
 * @param {import('./policy.js').PolicyField} original
 * @param {Name | null} value
 * @param {() => void} refresh
 * @returns {Promise<string>}
 */
export async function setPolicy(queue, { field, ...original }, value, refresh) {
  const current = (await currentPolicy(queue, field).finally(refresh)) ?? original;
  if (coded(current.value) !== coded(original.value) || coded(current.source) !== coded(original.source))
    throw new Error(
      `Nothing was saved: ${field} has been changed to ${shown(current.value)} meanwhile. ${START_AGAIN}`,
    );
  await post('api/set-policy', { queue, field, value });
  refresh();
  return `The ${field} of ${queueName(queue)} is now ${shown((await currentPolicy(queue, field))?.value ?? '')}.`;
}

/**
 * @param {Name} queue
 * @param {import('./policy.js').PolicyField} row
 * @param {() => void} refresh
 */
export function editPolicy(queue, row, refresh) {
  const { field, value } = row;
  const help = [withoutMarkdown(row.help), `Value: ${row.unit}. Default: ${shown(row.default)}.`];
  if (row.ignored) help.unshift('This field has no effect on a topic. Set it on the bound queues.');
  // The value of a timed or local pause is not that of the field, so saving it would make the pause last on all nodes.
  const isOtherPause = shown(row.source).startsWith('paused ');
  if (isOtherPause)
    help.unshift('This pause is timed, or applies to one node. Another value has no end, and applies to all.');
  openForm(
    `Policy of ${queueName(queue)}, on all nodes`,
    [
      {
        name: 'value',
        label: field,
        value,
        help,
        kind: ['dead-queue', 'limit'].includes(field) ? 'queue' : 'required',
      },
    ],
    'Save',
    async (values) =>
      isOtherPause && shown(values.value).toLowerCase() === value
        ? 'Nothing was changed.'
        : setPolicy(queue, row, values.value, refresh),
  );
}

/**
 * Throws unless the server still has the schedule that the form began with. CRON SET would replace any other.
 * @param {Name} name
 * @param {Schedule | null} original
 * @returns {Promise<void>}
 */
async function checkUnchanged(name, original) {
  /** @type {{ schedules: Schedule[] }} */
  const { schedules } = await ask('api/schedules');
  const current = schedules.find((each) => coded(each.name) === coded(name));
  /** @type {(schedule: Schedule) => string} */
  const definition = ({ schedule, tz, queue, body, options }) => JSON.stringify([schedule, tz, queue, body, options]);
  if (original === null) {
    if (current) throw new Error(`A schedule named ${shown(name)} exists already.`);
  } else if (current === undefined) {
    throw new Error('Nothing was saved: this schedule has been deleted meanwhile.');
  } else if (definition(current) !== definition(original)) {
    throw new Error(`Nothing was saved: this schedule has been changed meanwhile. ${START_AGAIN}`);
  }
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
        kind: schedule ? 'fixed' : 'name',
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
      { name: 'queue', label: 'Queue', value: schedule?.queue, kind: 'queue' },
      { name: 'body', label: 'Body', value: schedule?.body, kind: 'lines' },
      { name: 'options', label: 'CRON SET options', value: schedule?.options, example: 'MISSED skip TTL 1h' },
    ],
    'Save',
    async (values) => {
      await checkUnchanged(values.name, schedule).finally(refresh);
      await post('api/set-schedule', values);
      refresh();
      return `The schedule ${shown(values.name)} is saved.`;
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
