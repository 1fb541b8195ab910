#!/usr/bin/env node
// Takes the pictures of the web page for the manual:
//
//   utils/page/screenshots.mjs [path of disque-server [directory for the pictures]]
//
// Needs Chromium, pngquant and `tests/page/run --install`. Starts servers of its own on free ports, gives them a load, and
// stops them. Takes six minutes, in which the charts fill.

import { execFileSync, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createConnection, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { launch } from '../../tests/page/support/chromium.js'

const root = join(dirname(fileURLToPath(import.meta.url)), '../..')
const program = process.argv[2] ?? join(root, 'target/release/disque-server')
const pictures = process.argv[3] ?? join(root, 'docs/images')
const work = mkdtempSync(join(tmpdir(), 'disque-pictures-'))
const servers = []
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

const freePort = () => new Promise((resolve) => {
  const listener = createServer().listen(0, '127.0.0.1', () => {
    const { port } = listener.address()
    listener.close(() => (port <= 55535 ? resolve(port) : resolve(freePort())))
  })
})

class Server {
  static async start(...args) {
    const server = new Server()
    server.port = await freePort()
    server.httpPort = await freePort()
    server.url = `http://127.0.0.1:${server.httpPort}/`
    const dir = join(work, String(server.port))
    mkdirSync(dir)
    server.child = spawn(program, ['--port', server.port, '--bind', '127.0.0.1', '--dir', dir, '--http-port', server.httpPort,
      '--http-page', 'yes', '--cluster-node-timeout', '1000', ...args].map(String), { stdio: ['ignore', 'pipe', 'inherit'] })
    await new Promise((resolve) => server.child.stdout.on('data', (data) => String(data).includes('ready to accept') && resolve()))
    servers.push(server)
    return server
  }

  /** Runs commands, given as lists of words, and waits until there is a reply for each; returns the replies as text. */
  async run(...commands) {
    const socket = createConnection(this.port, '127.0.0.1')
    const wire = commands.map((words) => `*${words.length}\r\n` + words.map((word) => `$${Buffer.byteLength(String(word))}\r\n${word}\r\n`).join(''))
    socket.end(wire.join(''))
    let replies = ''
    for await (const data of socket) replies += data
    return replies
  }
}

/** For so many rounds a worker works on a job. */
const WORK = 8

/** Adds, takes and acknowledges jobs, ten times a second, until it is stopped. Every queue has its own tide. */
function load(nodes, queues) {
  let time = 0
  let on = true
  const taken = [] // IDs of jobs, those of each GETJOB together
  const running = (async () => {
    while (on) {
      time += 1
      for (const [at, { name, into, out, swing }] of queues.entries()) {
        const tide = 1 + swing * Math.sin(time / 90 + at)
        const add = Array.from({ length: Math.round(into * tide) }, () => ['ADDJOB', name, JSON.stringify({ to: `user-${time}@example.com`, template: 'welcome', n: time }), 0, 'REPLICATE', 1])
        const take = Math.round(out)
        const node = nodes[0]
        if (add.length > 0) await node.run(...add)
        const got = take > 0 ? await node.run(['GETJOB', 'NOHANG', 'COUNT', take, 'FROM', name]) : ''
        taken.push(got.match(/D-[0-9a-f]{8}-[^-]{24}-[0-9a-f]{4}/g) ?? [])
        const done = taken.length > WORK * queues.length ? taken.shift() : []
        if (done.length > 0) await node.run(['ACKJOB', ...done])
      }
      await pause(50)
    }
  })()
  return async () => { on = false; await running }
}

/** Errors in the form in which the Python worker sends them. */
const STACK_TRACE = `ValueError: there is no template named goodbye
Traceback (most recent call last):
  File "tasks.py", line 21, in newsletter
    text = render(template, to)
  File "templates.py", line 9, in render
    raise ValueError(f"there is no template named {name}")`
const LIBRARY_TRACE = `IntegrityError: null value in column "currency" violates not-null constraint
Traceback (most recent call last):
  File "/srv/shop/tasks.py", line 48, in price
    save_prices(catalog, prices)
  File "/srv/shop/prices.py", line 112, in save_prices
    session.commit()
${[['orm/session', 2032, 'commit'], ['orm/session', 4345, 'flush'], ['orm/unitofwork', 466, 'execute'], ['engine/base', 1416, 'execute'], ['engine/default', 941, 'do_execute']]
    .map(([file, line, name]) => `  File "/srv/venv/lib/python3.13/site-packages/sqlalchemy/${file}.py", line ${line}, in ${name}`).join('\n')}
sqlalchemy.exc.IntegrityError: null value in column "currency" violates not-null constraint`

/** Workflows in the shape of a diamond that fail at one step, with their callbacks as the packages add them. */
async function diamonds(node) {
  for (let catalog = 1; catalog <= 10; catalog += 1) {
    const add = async (queue, ...members) => {
      const body = members.length === 0 ? JSON.stringify({ catalog }) : JSON.stringify({ $after: members, $body: { catalog } })
      const after = members.length === 0 ? [] : ['AFTER', members.length, ...members.map(([, id]) => id), 'IFSUCCEEDED']
      return [queue, (await node.run(['ADDJOB', queue, body, 0, 'KEEP', '1h', 'REPLICATE', 1, ...after])).match(/D-\S+/)[0]]
    }
    const end = async ([queue, id], reason) => {
      while (!(await node.run(['GETJOB', 'NOHANG', 'FROM', queue])).includes(id)) await pause(50)
      await node.run(reason === undefined ? ['ACKJOB', id] : ['NACK', id, 'DEAD', 'REASON', reason])
    }
    const download = await add('download')
    const [price, stock] = [await add('price', download), await add('stock', download)]
    const merge = await add('merge', price, stock)
    await add('publish', merge)
    for (const step of [[download], [stock], [price, LIBRARY_TRACE]]) await end(...step)
  }
}

/** Adds the two jobs of docs/tutorial.md, and ends them as its Python worker does. */
async function tutorial(node) {
  const add = async (job) => (await node.run(['ADDJOB', 'invoice', JSON.stringify(job), 0, 'MAXDELIVERIES', 3])).match(/D-\S+/)[0]
  const take = () => node.run(['GETJOB', 'NOHANG', 'FROM', 'invoice'])
  const good = await add({ order: 17, country: 'de' })
  await take()
  await node.run(['ACKJOB', good])
  const bad = await add({ order: 18, country: 'at' })
  for (let attempt = 1; attempt <= 3; attempt += 1) {
    while (!(await take()).includes(bad)) await pause(50)
    await node.run(['NACK', bad, 'REASON', 'ValueError: no tax rate for at'])
  }
}

/** Jobs that failed, that were given up, and that wait for their time. */
async function trouble(node) {
  const mail = (n) => JSON.stringify({ to: `user-${n}@example.com`, template: n % 5 === 0 ? 'goodbye' : 'welcome', n })
  const ids = async (...commands) => (await node.run(...commands)).match(/D-[0-9a-f]{8}-[^-]{24}-[0-9a-f]{4}/g) ?? []
  const failing = Array.from({ length: 22 }, (_, n) => ['ADDJOB', 'newsletter', mail(n), 0, 'RETRY', 600, 'ATTR', 'tenant', n % 2 ? 'acme' : 'globex'])
  await node.run(...failing)
  for (const reason of ['TimeoutError: the template service did not answer', 'ConnectionRefusedError: [Errno 111] Connection refused']) {
    const tried = await ids(['GETJOB', 'NOHANG', 'COUNT', 22, 'FROM', 'newsletter'])
    await node.run(...tried.map((id) => ['NACK', id, 'DELAY', 0, 'REASON', reason]))
    await pause(20000)
  }
  const taken = await ids(['GETJOB', 'NOHANG', 'COUNT', 22, 'FROM', 'newsletter'])
  for (const [n, id] of taken.entries()) {
    if (n % 3 === 0) await node.run(['NACK', id, 'DEAD', 'REASON', STACK_TRACE])
    else if (n % 3 === 1) await node.run(['NACK', id, 'DELAY', 400 + 9 * n, 'REASON', 'SMTPServerDisconnected: Connection unexpectedly closed'])
  }
  const refunds = await ids(...[17, 18, 23].map((order) => ['ADDJOB', 'refunds', JSON.stringify({ order }), 0]))
  await node.run(['GETJOB', 'NOHANG', 'COUNT', 3, 'FROM', 'refunds'])
  await node.run(...[17, 18, 23].map((order, n) => ['NACK', refunds[n], 'DEAD', 'REASON', `LookupError: order ${order} not found`]))
  await node.run(...Array.from({ length: 9 }, (_, n) => ['ADDJOB', 'invoices', mail(n), 0, 'DELAY', 600 + 300 * n]))
}

/** Named connections that stay: they wait for a job, or have got one. */
function workers(nodes, queues) {
  return queues.map((queue, n) => {
    const socket = createConnection(nodes[n % nodes.length].port, '127.0.0.1').on('error', () => {}).unref()
    socket.write(`CLIENT SETNAME ${queue}-${n + 1}\r\nGETJOB FROM ${queue}\r\n`)
    return socket
  })
}

const browser = await launch()
async function picture(name, tab) {
  const png = execFileSync('pngquant', ['--nofs', '--strip', '-'], { input: await tab.screenshot() })
  writeFileSync(join(pictures, `${name}.png`), png)
  console.log(`${name}.png: ${png.length} bytes`)
  await tab.close()
}
/** Opens a page, and lets it look twice, so that it knows rates. */
async function show(url, hash, { scheme = 'light', ...viewport }) {
  const tab = await browser.newPage({ viewport, colorScheme: scheme })
  await tab.goto(url + hash)
  await tab.locator('body[data-looked]').waitFor()
  await tab.locator('.range').first().selectOption({ index: 0 }, { force: true })
  await pause(2600)
  return tab
}
const phone = { width: 390, height: 844 }

try {
  mkdirSync(pictures, { recursive: true })

  const lone = await Server.start()
  await tutorial(lone)
  await picture('page-tutorial', await show(lone.url, '#queue=invoice&state=failed', { width: 1200, height: 670 }))

  const nodes = []
  while (nodes.length < 3) nodes.push(await Server.start('--maxmemory', '64mb'))
  for (const node of nodes.slice(1)) await nodes[0].run(['CLUSTER', 'MEET', '127.0.0.1', node.port])
  const queues = [
    { name: 'emails', into: 12, out: 11, swing: 0.9 },
    { name: 'thumbnails', into: 6, out: 6, swing: 0.8 },
    { name: 'invoices', into: 3, out: 3, swing: 0.5 },
    { name: 'search index', into: 9, out: 8, swing: 0.3 },
    { name: 'reports:nightly', into: 1, out: 0, swing: 0 },
    { name: 'webhooks', into: 5, out: 5, swing: 1 },
    { name: 'orders', into: 1, out: 0, swing: 0.6 },
  ]
  await nodes[0].run(['QBIND', 'orders', 'invoices'], ['QBIND', 'orders', 'audit', 'WHERE', 'total > 100'], ['QCONF', 'SET', 'invoices', 'retry', '2m', 'max-deliveries', 5])
  const stop = load(nodes, queues)
  await pause(3000)
  await trouble(nodes[1])
  await diamonds(nodes[1])
  await nodes[0].run(['PAUSE', 'reports:nightly', 'out', 'BCAST'])
  await pause(260000)
  workers(nodes, ['emails', 'emails', 'invoices', 'audit', 'exports', 'exports'])
  const url = nodes[0].url
  const size = { width: 1200, height: 800 }
  await picture('page-light', await show(url, '', size))
  const retrying = await show(url, '#state=retrying', { ...size, height: 620, scheme: 'dark' })
  for (const row of [1, 2, 3]) await retrying.locator('#jobs input').nth(row).check()
  await picture('page-retrying', retrying)
  await picture('page-failures', await show(url, '#failures', { ...size, height: 480 }))
  await picture('page-workers', await show(url, '#workers', { ...size, height: 480 }))
  await picture('page-phone', await show(url, '', phone))
  const job = await show(url, '#queue=price&state=failed', { ...size, height: 1040 })
  await job.locator('#jobs .row').first().click()
  await job.locator('#alike button').waitFor()
  await job.locator('.graph').waitFor()
  await picture('page-job', job)
  await stop()
} finally {
  await browser.close()
  for (const { child } of servers) child.kill('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
