// Loads a view that may need a long scan, without holding up the page or keeping the cluster busy.

import { ask } from './words.js';

/** In milliseconds: how long the page waits for an answer, and how long the request may take. */
const WAIT = 1000;
const TIMEOUT = 90000;
/** A slow request is repeated only after this multiple of its duration. */
const REST = 4;

/** Counts the actions, each of which outdates all answers. */
let actions = 0;

export function forgetAnswers() {
  actions += 1;
}

/**
 * Returns a function that loads a path. If the answer is late, it resolves to the previous one, or to `undefined`.
 * @returns {(path: string) => ReturnType<typeof ask>}
 */
export function slowView() {
  /** @type {{ key?: string, answer?: unknown, request?: Promise<void>, restUntil?: number }} */
  let latest = {};
  return async (path) => {
    const key = `${actions} ${path}`;
    const mine = (latest = latest.key === key ? latest : { key });
    const request = async () => {
      const began = Date.now();
      mine.answer = await ask(path, { signal: AbortSignal.timeout(TIMEOUT) });
      const duration = Date.now() - began;
      mine.restUntil = duration > WAIT ? Date.now() + REST * duration : 0;
    };
    // The scan would delay the requests of an action that is under way.
    const isResting = Date.now() < (mine.restUntil ?? 0) || document.querySelector('#question[open]') !== null;
    if (isResting) return mine.answer;
    mine.request ??= request().finally(() => delete mine.request);
    await Promise.race([mine.request, new Promise((resolve) => setTimeout(resolve, WAIT))]);
    return mine.answer;
  };
}
