// Playwright's `test`, with the checks that follow every test, and functions that read the dashboard.
/* global document, window */

import { test as base, expect } from '@playwright/test';

export { expect };

export const PHONE = { width: 390, height: 844 };
const JOB_ID = /D-[0-9a-f]{8}-.{24}-[0-9a-f]{4}/g;

export const test = base.extend({
  /** Each test gets a new tab in this context, because a new context opens a window, which takes longer than most tests. */
  sharedContext: [
    async ({ browser }, use) => {
      const context = await browser.newContext();
      // This tab keeps the window open.
      await context.newPage();
      await use(context);
      await context.close();
    },
    { scope: 'worker' },
  ],
  page: async ({ sharedContext, viewport, actionTimeout }, use) => {
    const page = await sharedContext.newPage();
    page.setDefaultTimeout(actionTimeout);
    await page.setViewportSize(viewport);
    await use(page);
    for (const tab of sharedContext.pages().slice(1)) await tab.close();
    await sharedContext.clearCookies();
    await sharedContext.setOffline(false);
  },
  /** The errors in the browser's console. A test fails on any that does not match `errors.expected`. */
  errors: [
    async ({ page }, use) => {
      const errors = { seen: [], expected: undefined };
      page.on('pageerror', (error) => errors.seen.push(error.stack));
      page.on('console', (message) => message.type() === 'error' && errors.seen.push(message.text()));
      await use(errors);
      expect(errors.seen.filter((text) => !errors.expected?.test(text))).toEqual([]);
      // A random ID can contain any of these words.
      const text = (await page.locator('body').innerText()).replace(JOB_ID, '');
      expect(text).not.toMatch(/NaN|undefined|null|\b\d{13}\b/);
      expect(await page.evaluate(() => window.hit), 'no markup of a job has run').toBeUndefined();
    },
    { auto: true },
  ],
});

export async function expectNoOverflow(page) {
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  expect(width, 'nothing is wider than the screen').toBeLessThanOrEqual(page.viewportSize().width);
}

/** Like `expect`, but calls `read` again until the assertion holds. */
export const eventually = (read, message) => expect.poll(read, { message, intervals: [20, 50, 100] });

/** Loads the dashboard, and waits until it has drawn its data. */
export async function open(page, url) {
  // A browser loads nothing if only the fragment differs.
  if (page.url() !== 'about:blank') await page.goto('about:blank');
  await page.goto(url);
  await page.locator('body[data-looked]').waitFor();
}

/** Waits until the dashboard has drawn another refresh. */
export async function nextRefresh(page) {
  await page.evaluate(() => delete document.body.dataset.looked);
  await page.locator('body[data-looked]').waitFor();
}

/** Follows a link within the dashboard. */
export const go = (page, hash) => page.goto(new URL(hash, page.url()).href);

export const click = (page, selector) => page.locator(selector).first().click();

/** Clicks a button, and answers its question with yes. */
export async function confirm(page, selector) {
  await click(page, selector);
  await click(page, '#question .yes');
}

/** Fills fields of the open form, submits it, and waits for the answer. Until then the page behind the form takes no input. */
export async function submit(page, values) {
  for (const [name, value] of Object.entries(values)) await page.locator(`#question [name=${name}]`).fill(value);
  await click(page, '#question .yes');
  await expect(page.locator('#question[open] .yes:disabled')).toHaveCount(0);
}

export const api = async (node, path) => (await fetch(`${node.url}api/${path}`)).json();

/** Waits until a node counts so many dead letters. */
export const deadLetters = (node, jobs) =>
  eventually(async () => (await api(node, 'queues')).totals.dead, 'dead letters').toBe(jobs);

export const logIn = (page, credentials) => page.setExtraHTTPHeaders({ Authorization: `Basic ${btoa(credentials)}` });

/** Waits until the elements' texts, joined by bars, are this string or match this pattern. */
export async function shows(page, selector, wanted) {
  const read = (selector) =>
    Array.from(document.querySelectorAll(selector), (each) => each.innerText.trim().replace(/\s+/g, ' ')).join(' | ');
  const texts = eventually(() => page.evaluate(read, selector), selector);
  await (typeof wanted === 'string' ? texts.toBe(wanted) : texts.toMatch(wanted));
}
