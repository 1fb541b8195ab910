// The states of jobs. People see the names that a task's `status()` has. The server's lists have older names for three.

/** @type {Record<string, string>} */
const NAMES = { working: 'running', dead: 'failed', done: 'ended' };

/** The lists in the order of the tabs. */
export const LISTS = ['waiting', 'working', 'retrying', 'delayed', 'dead', 'done'];

/** @type {(state: string) => string} */
export const stateName = (state) => NAMES[state] ?? state;

/** @type {(state: string) => string} */
export const stateHeading = (state) => stateName(state).replace(/^./, (letter) => letter.toUpperCase());

/**
 * Returns the list that an address names, by either name.
 * @type {(name: string | undefined) => string}
 */
export const listNamed = (name) => LISTS.find((state) => [state, stateName(state)].includes(name ?? '')) ?? 'waiting';
