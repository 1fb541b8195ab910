// Finds the installed Chromium, so that Playwright need not download its own.

import { existsSync } from 'node:fs';
import { delimiter, resolve } from 'node:path';

import { chromium } from '@playwright/test';

const names = process.env.CHROMIUM ? [process.env.CHROMIUM] : ['chromium', 'chromium-browser', 'google-chrome'];
const folders = process.env.PATH.split(delimiter);
const executablePath = names.flatMap((name) => folders.map((folder) => resolve(folder, name))).find(existsSync);
if (executablePath === undefined) {
  console.error(`Chromium is missing (tried ${names.join(', ')}). Install it, or set CHROMIUM to its full path.`);
  process.exit(2);
}

export const launchOptions = {
  executablePath,
  args: [
    '--disable-gpu',
    '--disable-quic',
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
    '--no-first-run',
    '--no-proxy-server',
    // Browsers treat loopback addresses as secure. This name stands for an ordinary host on plain HTTP.
    '--host-resolver-rules=MAP dashboard.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  ],
};

export const launch = () => chromium.launch(launchOptions);
