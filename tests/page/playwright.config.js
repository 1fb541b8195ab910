import { defineConfig } from '@playwright/test';

import { launchOptions } from './support/chromium.js';

// Only a failing test waits for a timeout, so they are long enough for a busy machine.
const WAIT = 30_000;

export default defineConfig({
  testMatch: '*.mjs',
  outputDir: '../../target/page',
  reporter: 'list',
  forbidOnly: Boolean(process.env.CI),
  // The tests spend much of their time waiting for the dashboard's next refresh.
  workers: 2,
  timeout: (process.env.DISQUE_TESTS === 'full' ? 20 : 5) * WAIT,
  expect: { timeout: WAIT },
  use: {
    launchOptions,
    actionTimeout: WAIT,
    viewport: { width: 1200, height: 860 },
    screenshot: process.env.SCREENSHOTS ? 'on' : 'only-on-failure',
  },
});
