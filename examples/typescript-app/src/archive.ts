// Stores invoices as files. A real application would use its database.

import { mkdir, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

const directory = () => process.env.INVOICES ?? 'invoices';

export async function open(): Promise<void> {
  await mkdir(directory(), { recursive: true });
}

/** Saving the same invoice again replaces it, so a job that runs twice does no harm. */
export async function save(name: string, text: string, signal: AbortSignal): Promise<void> {
  await writeFile(join(directory(), `${name}.txt`), text, { signal });
}

export async function deleteOlderThan(time: Date): Promise<void> {
  for (const name of await readdir(directory())) {
    const path = join(directory(), name);
    if ((await stat(path)).mtime < time) await rm(path, { force: true });
  }
}
