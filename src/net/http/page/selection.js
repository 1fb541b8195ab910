// Multi-select in the job list.

import { make } from './words.js';

/** @type {Set<string>} */
const selected = new Set();
/** The IDs in the list, in order. @type {string[]} */
let listed = [];
/** Where a Shift-click range starts. */
let anchor = '';
/** Whether the user has selected jobs. It stays true if a refresh removes them, so that the buttons keep their meaning. */
let hasChosen = false;
let onChange = () => {};

const selectAll = () => /** @type {HTMLInputElement} */ (document.getElementById('select-all'));

/** @returns {string[]} */
export const ids = () => listed.filter((id) => selected.has(id));

/** @returns {boolean} */
export const isActive = () => hasChosen;

export function clear() {
  selected.clear();
  hasChosen = false;
  anchor = '';
}

/**
 * Follows a refresh. A job that has left the list is deselected, so that no action applies to a job that is not shown.
 * @param {string[]} current
 */
export function setListed(current) {
  listed = current;
  for (const id of selected) if (!listed.includes(id)) selected.delete(id);
  updateCheckboxes();
}

function updateCheckboxes() {
  for (const box of document.querySelectorAll('input')) {
    if (box.dataset.job !== undefined) box.checked = selected.has(box.dataset.job);
  }
  selectAll().checked = selected.size > 0 && selected.size === listed.length;
  selectAll().indeterminate = selected.size > 0 && selected.size < listed.length;
}

/**
 * @param {string[]} jobs
 * @param {boolean} isSelected
 */
function set(jobs, isSelected) {
  for (const id of jobs) selected[isSelected ? 'add' : 'delete'](id);
  hasChosen = selected.size > 0;
  updateCheckboxes();
  onChange();
}

/**
 * @param {string} id
 * @returns {Element}
 */
export function checkbox(id) {
  const box = /** @type {HTMLInputElement} */ (
    make('input', { type: 'checkbox', 'data-job': id, 'aria-label': `Select job ${id}` })
  );
  box.onclick = (event) => {
    const [here, start] = [listed.indexOf(id), event.shiftKey ? listed.indexOf(anchor) : -1];
    anchor = id;
    set(start < 0 ? [id] : listed.slice(Math.min(here, start), Math.max(here, start) + 1), !selected.has(id));
  };
  return make('label', { class: 'select' }, box);
}

/** @param {() => void} changed */
export function begin(changed) {
  onChange = changed;
  selectAll().addEventListener('click', () => set(listed, selectAll().checked));
  document.getElementById('select-none')?.addEventListener('click', () => set(listed, false));
}
