import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterEach, describe, expect, it } from 'vitest'
import { CHROMIUM_FLAGS } from '../../../lab/machines/chromium.ts'
import { freePort } from '../../../lab/machines/free-port.ts'
import { startDashboardServer } from '../../../src/features/dashboard/server.ts'
import { FakeDaemon, readyStatus } from '../../host/api/fixtures.ts'
import { busyStatus } from './busy.ts'

const closing: (() => unknown)[] = []
afterEach(async () => {
  for (const close of closing.splice(0)) await close()
})

/** Returns the dashboard's DOM in Chromium after this much virtual time. */
async function lookAt(port: number, afterMs: number): Promise<string> {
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
  it('renders, and escapes user-supplied HTML', async () => {
    const port = await serve(new FakeDaemon(busyStatus()))
    const shown = await lookAt(port, 500)
    expect(shown).toContain('<title>shop-12 (degraded)</title>')
    expect(shown).toContain('&lt;img src=x')
  })

  it('updates without a page reload', async () => {
    const daemon = new FakeDaemon(busyStatus())
    const { status } = daemon
    let asked = 0
    // Only the first answer shows a cluster with problems.
    daemon.status = () => {
      asked += 1
      return asked === 1 ? status.call(daemon) : readyStatus()
    }
    const shown = await lookAt(await serve(daemon), 5_000)
    expect(shown).toContain('<title>shop-12 (formed)</title>')
    expect(shown).toMatch(/id="problems".*?<p>None\.<\/p>/s)
    expect(shown).toMatch(/id="offline"[^>]*hidden/)
  })
})
