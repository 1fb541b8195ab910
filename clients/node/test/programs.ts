// Uses of the declarations that must keep compiling. types.test.js compiles this file; nothing runs it.

import { type Disque, type Job, Worker } from '../src/index.js';

// A test double with the members of the first release.
export const double: Job = {
  id: 'D-1',
  queue: 'q',
  body: Buffer.from('x'),
  text: 'x',
  nacks: 0,
  additionalDeliveries: 0,
  attempt: 1,
  token: 0,
  attributes: {},
  json: () => ({}),
  ack: async () => 1,
  nack: async () => 1,
  working: async (options?: { lease?: number }) => options?.lease ?? 0,
};
export const fetchDouble: Pick<Disque, 'fetch'> = { fetch: async () => [double] };
export const callHandler = (handler: Parameters<Worker['handle']>[1]) => handler(double);
export const callHook = (hook: Parameters<Worker['around']>[0]) => hook(double, async () => {});

// An application's own members with the names that were added later.
export interface TrackedJob extends Job {
  progress: number;
}
export function attach(job: Job, signal: AbortSignal) {
  job.signal = signal;
}

// A handler that uses the later members without checking for them.
export function handler(job: Job): AbortSignal {
  job.progress('half');
  job.signal.throwIfAborted();
  return job.signal;
}

export class LoggingWorker extends Worker {
  override handle(queues: string | string[], handler: (job: Job) => unknown): this {
    return super.handle(queues, handler);
  }

  override around(hook: (job: Job, next: () => Promise<unknown>) => unknown): this {
    return super.around(hook);
  }
}

new Worker().handle('a', handler).handle('b', (job) => {
  job.signal.addEventListener('abort', (event) => event.type);
  // @ts-expect-error Progress is text.
  job.progress(1);
  return job satisfies { signal: AbortSignal };
});

export async function limits(disque: Disque): Promise<[number, boolean | undefined]> {
  await disque.setPolicy('llm/gold', { rate: '5/30s', weight: 3 });
  await disque.chargeLimit('llm', -300);
  return [await disque.takeLimit('llm', { cost: 900, within: 2000 }), (await disque.limit('llm'))?.queues[0].waiting];
}
