// What a person does with the web page, in a real browser. tests/server/page.rs starts the servers and calls
//
//   node --experimental-websocket test.mjs BROWSER URL URL-WITH-PASSWORD JOB-ID
//
// The first server has the queues <img…> (one job, whose body is markup), raw\xff, plain-000 … plain-149, and orders with
// jobs in all states; the second has the password sekret.

import assert from 'node:assert/strict'
import { start } from './browser.mjs'

const [program, url, guarded, jobId] = process.argv.slice(2)
const browser = await start(program)
let failed = 0
async function test(name, body) {
  try {
    await body()
    console.log(`ok ${name}`)
  } catch (error) {
    failed += 1
    console.log(`not ok ${name}\n${error.stack}`)
  }
  await browser.closeTabs()
}
const text = (tab, selector) => tab.value(`document.querySelector(${JSON.stringify(selector)}).innerText`)
const rows = (tab) => tab.value('Array.from(document.querySelectorAll("#queues tbody td.name a"), (name) => name.innerText)')
const bodies = (tab) => tab.value('Array.from(document.querySelectorAll("#jobs .row > .mono"), (body) => body.innerText)')
const click = (tab, selector) => tab.value(`document.querySelector(${JSON.stringify(selector)}).click()`)

await test('the page shows queues and nodes, and asks nobody else for anything', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  assert.match(await text(tab, '#about'), /^1 node · version \d/)
  assert.equal((await rows(tab)).length, 100)
  assert.equal(await text(tab, '#shown'), '100 of 153 queues')
  await click(tab, '#tabs a[href="#nodes"]')
  await tab.until('document.querySelectorAll("#nodes tbody tr").length === 1 && !document.querySelector("#nodes-view").hidden')
  assert.deepEqual(tab.complaints, [])
  const elsewhere = tab.asked.filter((asked) => !asked.startsWith(url) && !asked.startsWith('data:'))
  assert.deepEqual(elsewhere, [])
})

await test('names and bodies that are markup are shown as text', async () => {
  const tab = await browser.tab()
  await tab.open(`${url}#queue=${encodeURIComponent('<img src=x onerror="window.hit=1">')}`)
  await tab.until('document.querySelectorAll("#jobs .row").length === 1')
  const markup = '<script>window.hit = 1</script><b onclick="window.hit=1">b</b>'
  assert.deepEqual(await bodies(tab), [markup])
  await click(tab, '#jobs .row')
  await tab.until('document.querySelector("#detail").open')
  assert.equal(await text(tab, '#detail pre'), markup)
  assert.equal(await tab.value('document.querySelectorAll("#detail b, #jobs b, #detail script, img").length'), 0)
  assert.equal(await tab.value('window.hit'), undefined)
})

await test('the policy keeps injected scripts and styles from working', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.value(`{
    const script = document.createElement('script'); script.textContent = 'window.hit = 2'; document.body.append(script);
    const far = document.createElement('script'); far.src = '${guarded}x.js'; document.body.append(far);
    const box = document.createElement('div'); box.innerHTML = '<img src="${guarded}x.png" onerror="window.hit = 3">'; document.body.append(box);
  }`)
  await tab.until('document.querySelectorAll("script").length >= 3')
  assert.equal(await tab.value('window.hit'), undefined)
  assert.ok(tab.complaints.some((text) => text.includes('Content Security Policy')), tab.complaints.join('\n'))
  const refused = `new Promise((resolve) => {
    document.addEventListener('securitypolicyviolation', (event) => event.effectiveDirective === 'connect-src' && resolve(true));
    fetch('${guarded}').then(() => resolve(false), () => {});
  })`
  assert.equal(await tab.value(refused), true)
})

await test('queues are sorted by the jobs that workers have, which lead to them', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await click(tab, '[data-sort=working]')
  await tab.until('document.querySelector("#queues tr:nth-child(2) td.name a").innerText === "plain-149"')
  await click(tab, '#queues tbody a[href="#queue=plain-149&state=working"]')
  await tab.until('document.querySelectorAll("#jobs .row").length === 1')
  assert.equal(await text(tab, '#jobs-title'), 'plain-149')
  assert.deepEqual(await bodies(tab), ['first'])
  assert.match(await text(tab, '#jobs .when'), / left$/)
})

await test('all of it works by keys: find, choose, look, close', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.press('/')
  await tab.type('plain-14')
  await tab.until('document.querySelectorAll("#queues tbody tr").length === 10')
  assert.equal(await text(tab, '#shown'), '10 queues with “plain-14” of 153')
  await tab.press('ArrowDown')
  await tab.press('ArrowDown')
  const second = (await rows(tab))[1]
  await tab.press('Enter')
  await tab.until(`document.querySelector("#jobs-title").innerText === ${JSON.stringify(second)} && document.querySelectorAll("#jobs .row").length === 1`)
  await tab.press('ArrowDown')
  await tab.press('Enter')
  await tab.until('document.querySelector("#detail").open')
  assert.equal(await text(tab, '#detail-title'), `Job in ${second}`)
  await tab.press('Escape')
  await tab.until('!document.querySelector("#detail").open')
  assert.equal(await text(tab, '#jobs-title'), second)
})

await test('a list of jobs has an address that shows the same to a colleague', async () => {
  const tab = await browser.tab()
  await tab.open(`${url}#state=waiting`)
  await tab.until('document.querySelectorAll("#jobs .row").length === 50')
  await tab.press('/')
  await tab.type('"n":12')
  await tab.until('document.querySelectorAll("#jobs .row").length === 11')
  const address = await tab.value('location.href')
  const colleague = await browser.tab()
  await colleague.open(address)
  await colleague.until('document.querySelectorAll("#jobs .row").length === 11')
  assert.deepEqual(await bodies(colleague), await bodies(tab))
})

await test('a queue is paused and opened again', async () => {
  const tab = await browser.tab()
  await tab.open(`${url}#queue=plain-007`)
  const pressed = 'document.querySelector("#queue-facts [aria-pressed=true]")?.dataset.state'
  await tab.until(`${pressed} === 'none'`)
  await click(tab, '#queue-facts [data-state=in]')
  assert.match(await text(tab, '#question p'), /^Pause the input of plain-007 on all nodes/)
  await click(tab, '#question .yes')
  await tab.until(`${pressed} === 'in'`)
  assert.equal((await tab.value('fetch("api/queue?name=plain-007").then((answer) => answer.json())')).queue.paused_in, 1)
  await click(tab, '#queue-facts [data-state=none]')
  await click(tab, '#question .yes')
  await tab.until(`${pressed} === 'none'`)
  assert.deepEqual(tab.complaints, [])
})

/** Answers the question that a button asks, which must say this. */
async function sayYes(tab, button, question) {
  await tab.until(`document.querySelector(${JSON.stringify(button)}) !== null`)
  await click(tab, button)
  await tab.until('document.querySelector("#question").open')
  assert.equal(await text(tab, '#question p'), question)
  await click(tab, '#question .yes')
  await tab.until('!document.querySelector("#question").open')
  return text(tab, '#told')
}
const jobsOf = async (tab, state, number) => {
  await tab.value(`location.hash = '#queue=orders&state=${state}'`)
  await tab.until(`document.querySelector('#tabs [aria-current]').innerText.toLowerCase().startsWith('${state}') && document.querySelectorAll('#jobs .row').length === ${number}`)
}

await test('an operator retries, sends back, runs, deletes and cancels, and is asked before', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await jobsOf(tab, 'retrying', 3)
  await click(tab, '#orders [data-order=end]')
  await tab.until('document.querySelector("#question").open')
  await tab.press('Escape')
  await tab.until('!document.querySelector("#question").open')
  const three = 'Retry 3 retrying jobs of orders? This skips the remaining backoff.'
  assert.equal(await sayYes(tab, '#orders [data-order=queue]', three), 'Retry: 3 jobs.')
  await jobsOf(tab, 'waiting', 3)
  await jobsOf(tab, 'delayed', 2)
  await click(tab, '#jobs .row')
  const one = 'Run this job? This skips the remaining delay.'
  assert.equal(await sayYes(tab, '#detail [data-order=queue]', one), 'Run: 1 job.')
  await jobsOf(tab, 'delayed', 1)
  await jobsOf(tab, 'dead', 2)
  const dead = 'Redrive 2 dead jobs of orders? Dead letters return to their original queue.'
  assert.equal(await sayYes(tab, '#orders [data-order=queue]', dead), 'Redrive: 2 jobs.')
  await jobsOf(tab, 'working', 1)
  const working = 'Cancel 1 working job of orders? Workers notice this when they extend their lease.'
  assert.equal(await sayYes(tab, '#orders [data-order=end]', working), 'Cancel: 1 job.')
  await jobsOf(tab, 'waiting', 6)
  assert.equal(await sayYes(tab, '#orders [data-order=end]', 'Delete 6 waiting jobs of orders? This cannot be undone.'), 'Delete: 6 jobs.')
  await jobsOf(tab, 'waiting', 0)
  assert.deepEqual(tab.complaints, [])
})

await test('a reload shows the plots that the server has kept', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.until('document.querySelectorAll("#numbers polyline").length >= 3')
  await tab.open(`${url}#queue=plain-149`)
  await tab.until('document.querySelectorAll("#queue-charts polyline").length >= 3')
})

await test('a job is found by its ID, and a wrong ID is told', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.press('/')
  await tab.type(jobId)
  await tab.press('Enter')
  await tab.until('document.querySelector("#detail pre") !== null')
  assert.match(await text(tab, '#detail .id'), new RegExp(jobId.replace(/[+/]/g, '.')))
  await tab.value('location.hash = "#job=D-nothing"')
  await tab.until('document.querySelector("#detail [role=alert]") !== null')
  assert.match(await text(tab, '#detail [role=alert]'), /not the ID of a job/)
  // Half of all IDs have a `+` or a `/`, which an address has in this form.
  await tab.value(`location.hash = "#job=%44${encodeURIComponent(jobId.slice(1))}"`)
  await tab.until('document.querySelector("#detail pre") !== null')
})

await test('bytes that are no text are shown as bytes, and lead to their queue', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.press('/')
  await tab.type('raw')
  await tab.until('document.querySelectorAll("#queues tbody tr").length === 1')
  assert.deepEqual(await rows(tab), ['raw\\xff'])
  await click(tab, '#queues td.name a')
  await tab.until('document.querySelectorAll("#jobs .row").length === 1')
  assert.deepEqual(await bodies(tab), ['\\x00\\xfe'])
})

await test('on a phone nothing is wider than the screen', async () => {
  const tab = await browser.tab({ width: 390, height: 844 })
  for (const hash of ['#', '#state=waiting', '#queue=plain-007', '#nodes', `#job=${encodeURIComponent(jobId)}`]) {
    await tab.open(url + hash)
    const [wide, screen] = await tab.value('[document.documentElement.scrollWidth, innerWidth]')
    assert.ok(wide <= screen, `${hash}: ${wide} of ${screen} pixels`)
  }
})

await test('light and dark follow the system, or what was chosen', async () => {
  const tab = await browser.tab({ scheme: 'dark' })
  await tab.open(url)
  const paper = 'getComputedStyle(document.body).backgroundColor'
  const dark = await tab.value(paper)
  await tab.press('t')
  const light = await tab.value(paper)
  assert.notEqual(light, dark)
  await tab.press('t')
  assert.equal(await tab.value(paper), dark)
  await tab.press('t')
  assert.equal(await text(tab, '#theme'), 'Theme: system')
})

await test('a server that is gone is told, and what is known stays', async () => {
  const tab = await browser.tab()
  await tab.open(url)
  await tab.send('Network.emulateNetworkConditions', { offline: true, latency: 0, downloadThroughput: -1, uploadThroughput: -1 })
  await tab.until('document.querySelector("#state").className === "late"')
  assert.equal((await rows(tab)).length, 100)
})

await test('with a password the page is for those who have it', async () => {
  const tab = await browser.tab()
  await tab.send('Page.navigate', { url: guarded })
  await tab.until('document.body !== null && document.readyState === "complete"')
  assert.equal(await tab.value('document.querySelector("#queues")'), null)
  const authorization = 'Basic ' + Buffer.from('anybody:sekret').toString('base64')
  const known = await browser.tab({ headers: { Authorization: authorization } })
  await known.open(guarded)
  assert.equal(await text(known, '#shown'), '0 queues')
})

await browser.stop()
process.exitCode = failed === 0 ? 0 : 1
