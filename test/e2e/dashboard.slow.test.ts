import { createServer } from 'node:http'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { useDaemon } from '../cli/daemon.ts'
import { type ServedDashboard, serveDashboard } from '../cli/dashboard-client.ts'
import { NOW } from '../cli/run.ts'
import { eventually } from '../eventually.ts'
import { type Browser, expectToFit, startBrowser } from '../features/dashboard/browser.ts'
import { busyStatus, longHistory, MARKUP } from '../features/dashboard/busy.ts'
import { shopHealth, shopStatus, shopVolumes } from '../features/dashboard/shop.ts'
import { historyOfThree, node, readyStatus } from '../host/api/fixtures.ts'

const lab = useDaemon()
let page: ServedDashboard
let browser: Browser
beforeEach(async () => {
  lab().daemon.current = { ...busyStatus(), nodes: [node(0), node(1, { name: MARKUP })] }
  lab().daemon.history = longHistory
  await lab().start()
  page = await serveDashboard(['--socket', lab().socket])
  browser = await startBrowser()
})
afterEach(async () => {
  await browser?.close()
  await page?.stop()
})

const focused = () => browser.evaluate<string>('document.activeElement?.textContent ?? ""')
/** Moves the focus to the element using only the keyboard. */
const reach = async (name: string, times = 1) => {
  for (let found = 0; found < times;) {
    await browser.press('Tab')
    if ((await focused()) === name) found += 1
  }
}

describe('muster dashboard in a browser', () => {
  it('links to the apps, and sends the "allow-unchecked" option to the daemon if a user ticks that box when removing a machine', async () => {
    const { daemon } = lab()
    daemon.current = shopStatus()
    daemon.history = historyOfThree
    daemon.healthNow = shopHealth(NOW)
    daemon.localVolumes = () => ({ ok: true, ...shopVolumes(NOW) })
    await browser.open(page.address())
    await browser.waitForText('s3://shop-backups/muster')
    expect(await browser.evaluate('[...document.querySelectorAll("#apps a")].map((a) => a.href)')).toContain(
      'https://stock.shop.example/',
    )
    await expectToFit(browser, 'dashboard')
    await browser.click('remove', '#machines')
    await browser.waitForText('allow-unchecked')
    await browser.evaluate('document.querySelector("[name=allow-unchecked]").click()')
    await expectToFit(browser, 'node-remove')
    await browser.click('Continue')
    await browser.waitForText(/^done$/m)
    expect(daemon.orders).toMatchObject([{ command: { verb: 'remove' }, by: { allowUnchecked: true } }])
  })

  it('lets a user revoke a machine by keyboard with JavaScript disabled, and shows HTML in a machine name as plain text', async () => {
    await browser.withoutScripts()
    await browser.open(page.address())
    await browser.waitForText('Machines')
    expect(await browser.evaluate('document.images.length')).toBe(0)
    await reach('actions', 2)
    await browser.press('Enter')
    await reach('revoke')
    await browser.press('Enter')
    await browser.waitForText(`${MARKUP} is banned permanently, and from now on`)
    await reach('Change')
    await reach('')
    await browser.type(`he wrote ${MARKUP}`)
    await browser.press('Enter')
    await browser.waitForText(/^done$/m)
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'revoke', node: MARKUP }, by: { why: `he wrote ${MARKUP}` } },
    ])
  })

  it('updates live without moving the keyboard focus', async () => {
    await browser.open(page.address())
    await browser.waitForText('Machines')
    await reach('actions')
    await browser.press('Enter')
    await reach('remove')
    lab().daemon.current = { ...readyStatus(), nodes: [node(0, { stage: 'leaving' }), node(1)] }
    await browser.waitForText('leaving')
    expect(await focused()).toBe('remove')
  })

  it('keeps the scroll position, the selected hint and open details while the page changes around them', async () => {
    const { daemon } = lab()
    const problem = (code: string, hint: string) =>
      ({ code, severity: 'error', since: NOW.toISOString(), message: code, hint }) as const
    const selected = problem('disk.small', 'run `muster doctor --all`')
    daemon.current = { ...daemon.current, problems: [selected] }
    await browser.resize(360, 'light')
    await browser.open(page.address())
    await browser.waitForText('muster doctor --all')
    await browser.evaluate(`{
      document.querySelector('#history-older').open = true
      document.querySelector('#work a').focus()
      const command = [...document.querySelectorAll('#problems code')].at(-1)
      getSelection().selectAllChildren(command)
      document.querySelector('#history').scrollIntoView()
    }`)
    const position = () =>
      browser.evaluate<number>("Math.round(document.querySelector('#history').getBoundingClientRect().top)")
    const before = await position()

    const { act: lock } = daemon.current
    daemon.current = {
      ...daemon.current,
      act: lock && { ...lock, ageMs: 600_000 },
      problems: [problem('a.new', 'run `muster logs`'), selected],
    }
    await browser.waitForText('muster logs')
    expect(await browser.evaluate('getSelection().toString()')).toBe('muster doctor --all')
    expect(Math.abs((await position()) - before)).toBeLessThanOrEqual(1)
    expect(await browser.evaluate("document.querySelector('#history-older').open")).toBe(true)
    expect(await focused()).toBe('break the lock')
  })

  it('shows times in the viewer’s time zone, also after a refresh', async () => {
    await browser.setTimeZone('Asia/Tokyo')
    await browser.open(page.address())
    await browser.waitForText(/12:05 PM GMT\+9 number 11/)
    lab().daemon.current = { ...readyStatus(), nodes: [node(0, { stage: 'leaving' })] }
    await browser.waitForText(/leaving.*12:05 PM GMT\+9 number 11/s)
  })

  it.each(['with', 'without'])(
    'replaces its error page once the daemon is back, %s JavaScript',
    async (mode) => {
      if (mode === 'without') await browser.withoutScripts()
      await lab().stop()
      await browser.open(page.address())
      await browser.waitForText('This page cannot be shown')
      await expectToFit(browser, 'error')
      await lab().start()
      await browser.waitForText('Machines')
    },
  )

  it('shows a mistake beside its field, and lets the user correct it', async () => {
    await browser.open(page.address())
    await browser.click('replace', '#machines')
    await browser.waitForText('the new node')
    await browser.evaluate('document.querySelector("[name=new]").focus()')
    await browser.type('rakc-1')
    await browser.press('Enter')
    await browser.waitForText('did you mean rack-1?')
    await expectToFit(browser, 'mistake')
    expect(await browser.evaluate('[document.activeElement.name, document.activeElement.value]')).toEqual([
      'new',
      'rakc-1',
    ])

    await browser.evaluate('document.activeElement.select()')
    await browser.type('rack-1')
    await browser.press('Enter')
    await browser.waitForText('and rack-1 takes its name')
  })

  it.each([['light'], ['dark']] as const)('fits a phone screen in %s mode', async (scheme) => {
    await browser.resize(360, scheme)
    await browser.open(page.address())
    await browser.waitForText('Machines')
    await eventually(async () =>
      expect(await browser.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(360),
    )
    const heights = await browser.evaluate<number[]>(
      "[...document.querySelectorAll('.actions a, summary')].filter((each) => each.checkVisibility()).map((each) => each.offsetHeight)",
    )
    expect(Math.min(...heights)).toBe(44)
    const [red = 0] = await browser.evaluate<number[]>(
      'getComputedStyle(document.body).backgroundColor.match(/\\d+/g).map(Number)',
    )
    expect(red > 128).toBe(scheme === 'light')
  })

  it('runs no command if another website submits an exact copy of a dashboard form', async () => {
    await browser.open(page.address())
    await browser.waitForText('Machines')
    await browser.click('remove', '#machines')
    await browser.waitForText('leaves the cluster permanently')
    const form = await browser.evaluate<string>('document.querySelector("form").outerHTML')
    const home = new URL(page.address())
    const other = createServer((_, answer) => {
      const aimed = form.replace('action="', `action="${home.origin}`)
      answer.setHeader('content-type', 'text/html').end(`another site ${aimed}`)
    })
    const port = await listenOnLoopback(other)
    try {
      for (const host of ['127.0.0.1', 'localhost']) {
        await browser.open(`http://${host}:${port}/`)
        await browser.waitForText('another site')
        await browser.click('Continue')
        await eventually(async () => expect(await browser.evaluate('location.origin')).toBe(home.origin))
        await browser.waitForText(/Not signed in|Forbidden/)
      }
    } finally {
      other.close()
      other.closeAllConnections()
    }
    expect(lab().daemon.orders).toEqual([])
  })
})
