// What a person does with the web page, in a real browser, behind nginx under a sub-path.
//
// The first server has the queues <img…> (one job, whose body is markup), raw\xff, plain-000 … plain-149, and orders with
// jobs in all states; the second has the password sekret.

import assert from 'node:assert/strict'
import { startNode, startProxy, stopAll } from './support/servers.js'
import { PHONE, click, eventually, expect, expectNoOverflow, go, logIn, open, shows, test } from './support/test.js'

const markup = '<script>window.hit = 1</script><b onclick="window.hit=1">b</b>'
let url, guarded, jobId
test.beforeAll(async () => {
  const node = await startNode()
  const { run } = node
  await run('ADDJOB', '<img src=x onerror="window.hit=1">', markup, 0)
  await run('ADDJOB', Buffer.from('raw\xff', 'latin1'), Buffer.from([0, 0xfe]), 0)
  await run('ADDJOB plain-149 first 0 RETRY 3000')
  await run('GETJOB FROM plain-149')
  for (const [number, fate] of [...Array(3).fill('DELAY 1h REASON tired'), 'DEAD', 'DEAD', ''].entries()) {
    const id = await run(`ADDJOB orders order-${number} 0 RETRY 3000`)
    await run('GETJOB FROM orders')
    if (fate !== '') await run(`NACK ${id} ${fate}`)
  }
  await run('ADDJOBS orders 0 DELAY 3600 BODIES late-1 late-2')
  for (let n = 0; n < 150; n += 1) jobId = await run(`ADDJOB plain-${String(n).padStart(3, '0')} {"n":${n}} 0`)
  // The server caches its list of queues.
  await eventually(async () => (await (await fetch(`${node.url}api/queues`)).json()).totals.waiting).toBe(152)
  url = await startProxy(node, 'dashboard.test')
  guarded = await startProxy(await startNode('--requirepass', 'sekret'), 'dashboard.test')
})
test.afterAll(stopAll)

const rows = (page) => page.locator('#queues tbody td.name a').allInnerTexts()
const bodies = (page) => page.locator('#jobs .row > .mono').allInnerTexts()

test('the page shows queues and nodes, and asks nobody else for anything', async ({ page }) => {
  const asked = []
  page.on('request', (request) => asked.push(request.url()))
  await open(page, url)
  await shows(page, '#about', /^1 node · version \d/)
  assert.equal((await rows(page)).length, 100)
  await shows(page, '#shown', '100 of 153 queues')
  await click(page, '#tabs a[href="#nodes"]')
  await expect(page.locator('#nodes tbody tr')).toBeVisible()
  const elsewhere = asked.filter((asked) => !asked.startsWith(url) && !asked.startsWith('data:'))
  assert.deepEqual(elsewhere, [])
})

test('names and bodies that are markup are shown as text', async ({ page }) => {
  await open(page, `${url}#queue=${encodeURIComponent('<img src=x onerror="window.hit=1">')}`)
  await expect(page.locator('#jobs .row')).toHaveCount(1)
  assert.deepEqual(await bodies(page), [markup])
  await click(page, '#jobs .row')
  await expect(page.locator('#detail')).toBeVisible()
  await shows(page, '#detail pre', markup)
  assert.equal(await page.evaluate(() => document.querySelectorAll("#detail b, #jobs b, #detail script, img").length), 0)
  assert.equal(await page.evaluate(() => window.hit), undefined)
})

test('the policy keeps injected scripts and styles from working', async ({ page, errors }) => {
  errors.expected = /Content Security Policy/
  await open(page, url)
  await page.evaluate((guarded) => {
    const script = document.createElement('script'); script.textContent = 'window.hit = 2'; document.body.append(script)
    const far = document.createElement('script'); far.src = `${guarded}x.js`; document.body.append(far)
    const box = document.createElement('div'); box.innerHTML = `<img src="${guarded}x.png" onerror="window.hit = 3">`; document.body.append(box)
  }, guarded)
  await eventually(() => errors.seen.join()).toContain('Content Security Policy')
  const refused = (guarded) => new Promise((resolve) => {
    document.addEventListener('securitypolicyviolation', (event) => event.effectiveDirective === 'connect-src' && resolve(true))
    fetch(guarded).then(() => resolve(false), () => {})
  })
  assert.equal(await page.evaluate(refused, guarded), true)
  assert.equal(await page.evaluate(() => window.hit), undefined)
})

test('queues are sorted by the jobs that workers have, which lead to them', async ({ page }) => {
  await open(page, url)
  await click(page, '[data-sort=working]')
  await shows(page, '#queues tr:nth-child(2) td.name a', 'plain-149')
  await click(page, '#queues tbody a[href="#queue=plain-149&state=running"]')
  await expect(page.locator('#jobs .row')).toHaveCount(1)
  await shows(page, '#jobs-title', 'plain-149')
  assert.deepEqual(await bodies(page), ['first'])
  await shows(page, '#jobs .when', /^running for .*, lease ends in /)
})

test('all of it works by keys: find, choose, look, close', async ({ page }) => {
  await open(page, url)
  await page.keyboard.press('/')
  await page.keyboard.insertText('plain-14')
  await expect(page.locator('#queues tbody tr')).toHaveCount(10)
  await shows(page, '#shown', '10 queues with “plain-14” of 153')
  await page.keyboard.press('ArrowDown')
  await page.keyboard.press('ArrowDown')
  const second = (await rows(page))[1]
  await page.keyboard.press('Enter')
  await shows(page, '#jobs-title', second)
  await expect(page.locator('#jobs .row')).toHaveCount(1)
  await page.keyboard.press('ArrowDown')
  await page.keyboard.press('Enter')
  await expect(page.locator('#detail')).toBeVisible()
  await shows(page, '#detail-title', `Job in ${second}`)
  await page.keyboard.press('Escape')
  await expect(page.locator('#detail')).toBeHidden()
  await shows(page, '#jobs-title', second)
})

test('a list of jobs has an address that shows the same to a colleague', async ({ page }) => {
  await open(page, `${url}#state=waiting`)
  await expect(page.locator('#jobs .row')).toHaveCount(50)
  await page.keyboard.press('/')
  await page.keyboard.insertText('"n":12')
  await expect(page.locator('#jobs .row')).toHaveCount(11)
  const colleague = await page.context().newPage()
  await open(colleague, page.url())
  await expect(colleague.locator('#jobs .row')).toHaveCount(11)
  assert.deepEqual(await bodies(colleague), await bodies(page))
})

test('a queue is paused and opened again', async ({ page }) => {
  await open(page, `${url}#queue=plain-007`)
  const pressed = page.locator('#queue-facts [aria-pressed=true]')
  await expect(pressed).toHaveAttribute('data-state', 'none')
  await click(page, '#queue-facts [data-state=in]')
  await shows(page, '#question p', /^Pause the input of plain-007 on all nodes/)
  await click(page, '#question .yes')
  await expect(pressed).toHaveAttribute('data-state', 'in')
  assert.equal((await page.evaluate(() => fetch("api/queue?name=plain-007").then((answer) => answer.json()))).queue.paused_in, 1)
  await click(page, '#queue-facts [data-state=none]')
  await click(page, '#question .yes')
  await expect(pressed).toHaveAttribute('data-state', 'none')
})

/** Answers the question that a button asks, which must say this. */
async function sayYes(page, button, question) {
  await click(page, button)
  await expect(page.locator('#question')).toBeVisible()
  await shows(page, '#question p', question)
  await click(page, '#question .yes')
  await expect(page.locator('#question')).toBeHidden()
  return page.locator('#told').innerText()
}
const jobsOf = async (page, state, number) => {
  await go(page, `#queue=orders&state=${state}`)
  await shows(page, '#tabs [aria-current]', new RegExp(`^${state}`, 'i'))
  await expect(page.locator('#jobs .row')).toHaveCount(number)
}

test('an operator retries, sends back, runs, deletes and cancels, and is asked before', async ({ page }) => {
  await open(page, url)
  await jobsOf(page, 'retrying', 3)
  await click(page, '#orders [data-order=end]')
  await expect(page.locator('#question')).toBeVisible()
  await page.keyboard.press('Escape')
  await expect(page.locator('#question')).toBeHidden()
  const three = 'Retry 3 retrying jobs of orders? This skips the remaining backoff.'
  assert.equal(await sayYes(page, '#orders [data-order=queue]', three), 'Retry: 3 jobs.')
  await jobsOf(page, 'waiting', 3)
  await jobsOf(page, 'delayed', 2)
  await click(page, '#jobs .row')
  const one = 'Run this job? This skips the remaining delay.'
  assert.equal(await sayYes(page, '#detail [data-order=queue]', one), 'Run: 1 job.')
  await jobsOf(page, 'delayed', 1)
  await jobsOf(page, 'failed', 2)
  const dead = 'Redrive 2 failed jobs of orders? Dead letters return to their original queue.'
  assert.equal(await sayYes(page, '#orders [data-order=queue]', dead), 'Redrive: 2 jobs.')
  await jobsOf(page, 'running', 1)
  const working = 'Cancel 1 running job of orders? Workers notice this when they extend their lease.'
  assert.equal(await sayYes(page, '#orders [data-order=end]', working), 'Cancel: 1 job.')
  await jobsOf(page, 'waiting', 6)
  assert.equal(await sayYes(page, '#orders [data-order=end]', 'Delete 6 waiting jobs of orders? This cannot be undone.'), 'Delete: 6 jobs.')
  await jobsOf(page, 'waiting', 0)
})

test('a reload shows the plots that the server has kept', async ({ page }) => {
  await open(page, url)
  await expect(page.locator('#numbers polyline').nth(2)).toBeAttached()
  await open(page, `${url}#queue=plain-149`)
  await expect(page.locator('#queue-charts polyline').nth(2)).toBeAttached()
})

test('a job is found by its ID, and a wrong ID is told', async ({ page, errors }) => {
  errors.expected = /status of 400/
  await open(page, url)
  await page.keyboard.press('/')
  await page.keyboard.insertText(jobId)
  await page.keyboard.press('Enter')
  await expect(page.locator('#detail pre')).toBeVisible()
  await shows(page, '#detail .id', new RegExp(jobId.replace(/[+/]/g, '.')))
  await expect(page.locator('#detail')).toContainText(/Expires\s*never/)
  await go(page, '#job=D-nothing')
  await expect(page.locator('#detail [role=alert]')).toBeVisible()
  await shows(page, '#detail [role=alert]', /not the ID of a job/)
  // Half of all IDs have a `+` or a `/`, which an address has in this form.
  await go(page, `#job=%44${encodeURIComponent(jobId.slice(1))}`)
  await expect(page.locator('#detail pre')).toBeVisible()
})

test('bytes that are no text are shown as bytes, and lead to their queue', async ({ page }) => {
  await open(page, url)
  await page.keyboard.press('/')
  await page.keyboard.insertText('raw')
  await expect(page.locator('#queues tbody tr')).toHaveCount(1)
  assert.deepEqual(await rows(page), ['raw\\xff'])
  await click(page, '#queues td.name a')
  await expect(page.locator('#jobs .row')).toHaveCount(1)
  assert.deepEqual(await bodies(page), ['\\x00\\xfe'])
})

test('on a phone nothing is wider than the screen', async ({ page }) => {
  await page.setViewportSize(PHONE)
  for (const hash of ['#', '#state=waiting', '#queue=plain-007', '#nodes', `#job=${encodeURIComponent(jobId)}`]) {
    await open(page, url + hash)
    if (hash.startsWith('#job')) await expect(page.locator('#detail')).toBeVisible()
    await expectNoOverflow(page)
  }
})

test('light and dark follow the system, or what was chosen', async ({ page }) => {
  await page.emulateMedia({ colorScheme: 'dark' })
  await open(page, url)
  const paper = () => getComputedStyle(document.body).backgroundColor
  const dark = await page.evaluate(paper)
  await page.keyboard.press('t')
  const light = await page.evaluate(paper)
  assert.notEqual(light, dark)
  await page.keyboard.press('t')
  assert.equal(await page.evaluate(paper), dark)
  await page.keyboard.press('t')
  await shows(page, '#theme', 'Theme: system')
  await expectNoOverflow(page)
})

test('a server that is gone is told, and what is known stays', async ({ page, errors }) => {
  errors.expected = /ERR_INTERNET_DISCONNECTED/
  await open(page, url)
  await page.context().setOffline(true)
  await expect(page.locator('#state')).toHaveClass('late')
  assert.equal((await rows(page)).length, 100)
})

test('with a password the page is for those who have it', async ({ page }) => {
  const stranger = await page.context().newPage()
  // Some builds of Chromium show the response, and others fail because they cannot ask for a password.
  const refusal = await stranger.goto(guarded).then((response) => `status ${response.status()}`, (error) => error.message)
  assert.match(refusal, /status 401|ERR_INVALID_AUTH_CREDENTIALS/)
  await stranger.close()
  await logIn(page, 'anybody:sekret')
  await open(page, guarded)
  await shows(page, '#shown', '0 queues')
})
