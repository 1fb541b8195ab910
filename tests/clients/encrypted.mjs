// node-redis and ioredis over TLS, at a server that demands a certificate and a password.

import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { HOST, MEGABYTE, PASSWORD, Suite, equal } from './harness.mjs'

const require = createRequire(import.meta.url)
const file = name => readFileSync(`${process.env.DISQUE_CERTIFICATES}/${name}`)
const files = { ca: file('authority.crt'), cert: file('client.crt'), key: file('client.key') }
const url = `rediss://:${PASSWORD}@${HOST}:${process.env.DISQUE_TLS_PORT}`
const suite = new Suite('TLS in Node')

async function doJob(run) {
  const [queue, body] = [suite.queue(), 'x'.repeat(MEGABYTE)]
  const id = await run('ADDJOB', queue, body, '0')
  equal(await run('GETJOB', 'FROM', queue), [[queue, id, body]])
  equal(await run('ACKJOB', id), 1)
}

for (const name of ['redis4', 'redis5', 'redis6']) {
  await suite.case(`node-${name} does a large job`, async () => {
    const client = await require(name).createClient({ url, socket: { tls: true, ...files } }).connect()
    await doJob((...words) => client.sendCommand(words))
  })
}
for (const name of ['ioredis5', 'ioredis6']) {
  await suite.case(`${name} does a large job`, async () => {
    const client = new (require(name).Redis)(url, { tls: files })
    await doJob((...words) => client.call(...words))
  })
}
suite.end()
