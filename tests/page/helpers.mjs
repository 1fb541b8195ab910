// What the browser tests have in common: reading the page, clicking, and running commands.

import assert from 'node:assert/strict';

/** An expression for the elements that match a selector. */
export const all = (selector) => `Array.from(document.querySelectorAll(${JSON.stringify(selector)}))`;

/** An expression for their texts, joined by bars. */
export const texts = (selector) =>
  `${all(selector)}.map((element) => element.innerText.trim().replace(/\\s+/g, ' ')).join(' | ')`;

/** Returns functions that act on the tab that `current` returns. */
export const helpersFor = (current) => ({
  /** Waits until the elements' texts, joined by bars, are this string or match this pattern. */
  shows: (selector, wanted) =>
    current().until(
      typeof wanted === 'string'
        ? `${texts(selector)} === ${JSON.stringify(wanted)}`
        : `${wanted}.test(${texts(selector)})`,
    ),
  click: (selector) => current().until(`${all(selector)}.slice(0, 1).some((element) => !element.click())`),
  go: (hash) => current().value(`location.hash = ${JSON.stringify(hash)}`),
});

/** Runs a command on a node that has `http-commands`. */
export async function runAt(url, words) {
  const answer = await fetch(url, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(words),
  });
  const { result, error } = await answer.json();
  assert.equal(error, undefined);
  return result;
}
