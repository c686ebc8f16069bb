import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterEach, describe, expect, it } from 'vitest'
import { CHROMIUM_FLAGS } from '../../../lab/machines/chromium.ts'
import { freePort } from '../../../lab/machines/free-port.ts'
import { startDashboardServer } from '../../../src/features/dashboard/server.ts'
import { serveDashboard } from '../../cli/dashboard-client.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { FakeDaemon, readyStatus } from '../../host/api/fixtures.ts'
import { startBrowser } from './browser.ts'
import { busyStatus, MARKUP } from './busy.ts'

const closing: (() => unknown)[] = []
afterEach(async () => {
  for (const close of closing.splice(0)) await close()
})

/** Returns the dashboard's DOM in Chromium after this much virtual time. */
async function domAfter(port: number, afterMs: number): Promise<string> {
  const profile = mkdtempSync(join(tmpdir(), 'muster-browser-'))
  closing.push(() => rmSync(profile, { recursive: true, force: true }))
  const { stdout } = await execa('chromium', [
    ...CHROMIUM_FLAGS,
    `--user-data-dir=${profile}`,
    `--virtual-time-budget=${afterMs}`,
    '--dump-dom',
    `http://127.0.0.1:${port}/`,
  ])
  return stdout
}

async function serve(daemon: FakeDaemon): Promise<number> {
  const port = await freePort()
  const page = startDashboardServer({ view: daemon, port, listen: ['127.0.0.1'], log: () => undefined })
  closing.push(page.close)
  return port
}

describe('in a real browser, the dashboard', () => {
  it('shows the cluster’s name and state in the page title, and displays user-supplied HTML as plain text', async () => {
    const status = busyStatus()
    const port = await serve(
      new FakeDaemon({ ...status, distribution: { ...status.distribution, version: MARKUP } }),
    )
    const shown = await domAfter(port, 500)
    expect(shown).toContain('<title>shop-12 (degraded)</title>')
    expect(shown).toContain('&lt;img src=x')
  })

  it('shows a change of the cluster’s status without a page reload', async () => {
    const daemon = new FakeDaemon(busyStatus())
    const { status } = daemon
    let asked = 0
    // Only the first answer shows a cluster with problems.
    daemon.status = () => {
      asked += 1
      return asked === 1 ? status.call(daemon) : readyStatus()
    }
    const shown = await domAfter(await serve(daemon), 5_000)
    expect(shown).toContain('<title>shop-12 (formed)</title>')
    expect(shown).toMatch(/id="problems".*?<p>None\.<\/p>/s)
    expect(shown).toMatch(/id="offline"[^>]*hidden/)
  })
})

it('in a real browser, the dashboard shows "this key is not authorized" after the user’s operator key is removed from the cluster', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'muster-laptop-'))
  const { type, newKey } = laptop(directory)
  const key = await newKey('me.pem')
  const members = { depot: await startMember(), kiosk: await startMember(), shop: await startMember() }
  for (const [name, { address, authorize }] of Object.entries(members)) {
    authorize({ operators: [key.id] })
    await type(['context', 'add', name, address, '--key', key.file, '--yes'])
  }
  await type(['context', 'use', 'shop'])
  await members.kiosk.stop()
  const { daemon, authorize } = members.shop
  const why = 'its image cannot be pulled from the registry; '.repeat(6)
  daemon.healthNow = {
    ...daemon.healthNow,
    apps: [{ kind: 'Deployment', namespace: 'shop', name: 'till', ready: 0, wanted: 1, why }],
  }
  const dashboard = await serveDashboard([], type)
  const browser = await startBrowser()
  closing.push(browser.close, dashboard.stop, () => rmSync(directory, { recursive: true }))
  await browser.resize(1_100, 'light')
  await browser.open(dashboard.address())
  await browser.waitForText(/kiosk.*not up: shop\/till.*depot/s)
  expect(await browser.evaluate("document.querySelector('thead').offsetHeight")).toBeLessThan(48)
  await browser.click('shop')
  await browser.waitForText('History')
  authorize({})
  await browser.waitForText('out of date: this key is not authorized')
})
