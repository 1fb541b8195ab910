// The web server. It starts billing runs, and reports on them.

import { type IncomingMessage, createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';

import { z } from 'zod';

import { closeRun, invoiceSchema, startRun, worker } from './tasks.js';

const requestSchema = z.array(invoiceSchema.extend({ dueAt: z.coerce.date() }).strict()).max(10_000);

async function answer(request: IncomingMessage): Promise<[status: number, body: unknown]> {
  if (request.method === 'POST' && request.url === '/runs') {
    const { id } = await startRun(requestSchema.parse(JSON.parse(await text(request))));
    return [202, { url: `/runs/${id}` }];
  }
  const id = /^\/runs\/([\w+/-]+)$/.exec(request.url ?? '')?.[1];
  if (request.method !== 'GET' || !id) return [404, { error: 'not found' }];
  const run = closeRun.handle(id);
  const { state } = await run.status();
  return [state === 'unknown' ? 404 : 200, { state, summary: state === 'succeeded' ? await run.result() : undefined }];
}

function answerError(error: unknown): [status: number, body: unknown] {
  if (error instanceof z.ZodError) return [400, { error: z.prettifyError(error) }];
  if (error instanceof SyntaxError) return [400, { error: error.message }];
  console.error(error);
  return [503, { error: 'try again later' }];
}

const server = createServer(async (request, response) => {
  const [status, body] = await answer(request).catch(answerError);
  response.writeHead(status, { 'content-type': 'application/json' }).end(`${JSON.stringify(body)}\n`);
});
server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});
process.once('SIGTERM', () => server.close(() => worker.disque.close()));
