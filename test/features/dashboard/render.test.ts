import { html } from 'hono/html'
import { describe, expect, it } from 'vitest'
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import type { StatusRollout } from '../../../src/core/status/status.ts'
import { actionLinks } from '../../../src/features/dashboard/cli/action-links.ts'
import { renderDashboard } from '../../../src/features/dashboard/render.ts'
import { defined } from '../../defined.ts'
import { formingStatus, historyOfThree, node, readyStatus } from '../../host/api/fixtures.ts'
import { healthOf, STOCK, TILL_DOWN } from '../../host/observe/health/fixtures.ts'
import { busyStatus, longHistory, MARKUP } from './busy.ts'
import { shopHealth, shopStatus, shopVolumes } from './shop.ts'

const ACTIONS = actionLinks('', {
  status: readyStatus(),
  token: '',
  listLink: html``,
  readOnlyReason: null,
  canBackUp: true,
  runs: [],
})
const NOW = new Date('2026-01-02T03:06:05.678Z')
const page = async (
  status = readyStatus(),
  history = historyOfThree(),
  health: ClusterHealth | null = null,
) => String(await renderDashboard({ status, health, history }, NOW))
/** Returns the visible text of a section. */
const words = (text: string, id: string) =>
  (new RegExp(`id="${id}".*?</(?:section|header)>`, 's').exec(text)?.[0] ?? '')
    .replace(/^[^>]*>/, '')
    .replaceAll(/<[^>]+>/g, ' ')
    .replaceAll(/\s+/g, ' ')
    .trim()

describe('the dashboard', () => {
  it('still shows its other sections if rendering one section throws an exception', async () => {
    const parts: string[] = []
    const status = { ...readyStatus(), waitingFor: null as never }
    const shown = {
      status,
      health: null,
      history: historyOfThree(),
      onBug: (part: string) => parts.push(part),
    }
    const text = String(await renderDashboard(shown, NOW))
    expect(parts).toEqual(['page.work'])
    expect(words(text, 'work')).toContain('bug in muster')
    expect(words(text, 'machines')).toBe(words(await page(), 'machines'))
  })

  it('shows the cluster’s state, the number of live machines and the leader at the top of the page', async () => {
    expect(words(await page(), 'head')).toBe(
      'shop-12 formed The cluster works. There is no health report from rack-2, rack-3, rack-4 yet. 4 of 4 machines alive rack-2 is the leader. Reported by rack-1, which is ready.',
    )
    expect(words(await page(busyStatus()), 'head')).toMatch(
      /degraded rack-2 does not answer\. See \d problems? 3 of 4 machines alive No leader is reachable/,
    )
    expect(words(await page(formingStatus()), 'head')).toContain('2 of 3 machines were found')
  })

  it('shows every problem with its hint and duration', async () => {
    expect(words(await page(busyStatus()), 'problems')).toMatch(
      /two servers are silent .* for 2 min.*switch them on/,
    )
    expect(words(await page(), 'problems')).toBe('Problems None.')
  })

  it('collapses informational notes, and does not list them as problems', async () => {
    const info = { code: 'config.differs', severity: 'info', since: '2026-01-02T03:04:05Z' } as const
    const problems = [{ ...info, message: 'a file differs', hint: '' }]
    const text = await page({ ...readyStatus(), problems })
    expect(text).toMatch(/<section id="problems"[^>]* hidden>/)
    expect(text).toMatch(/<details id="notes-all"><summary>1 note<\/summary>.*a file differs/s)
  })

  it('hides its section for operations in progress, such as rollouts, if the cluster is idle', async () => {
    expect(await page()).toContain('<section id="work" aria-label="In progress" hidden>')
    const busy = await page(busyStatus())
    expect(busy).toContain('<section id="work" aria-label="In progress">')
    expect(words(busy, 'work')).toContain('rollout to 2.1.0, halted (rack-2 failed its checks')
    expect(words(busy, 'work')).toContain('waiting for rack-2 to answer, for 2 min')
  })

  it('announces the end of the last rollout, be it of an image or of settings', async () => {
    const running = defined(busyStatus().rollout)
    const nodes = running.nodes.map((each) => ({ ...each, state: 'done' as const }))
    const status = { ...readyStatus(), rollout: { ...running, state: 'done' as const, nodes } }
    expect(words(await page(status), 'work')).toBe(
      'The last rollout (2.1.0) has ended: 4 of 4 machines done.',
    )
    expect(await page(status)).toContain('<section id="work" aria-label="In progress">')

    const rolled = {
      ...defined(historyOfThree().at(-1)),
      cause: 'rolled',
      text: 'the cluster has the new settings everywhere',
    }
    expect(words(await page(status, [rolled]), 'work')).toContain(
      'has ended: the cluster has the new settings',
    )
    expect(words(await page(busyStatus(), [rolled]), 'work')).not.toContain('has ended')
  })

  it('shows nothing in red while a server reboots under the disruption lock', async () => {
    const { nodes, distribution, ...ready } = readyStatus()
    const members = [{ name: 'rack-3', voter: true, healthy: false }]
    const down = {
      ...ready,
      nodes: nodes.with(2, node(2, { alive: false, lastSeenMs: 20_000 })),
      distribution: { ...distribution, members },
    }
    const red = /class="[^"]*(bad|unreachable)"/
    expect(await page(down)).toMatch(red)

    const planned = await page({ ...down, act: busyStatus().act })
    expect(planned).not.toMatch(red)
    expect(words(planned, 'machines')).toContain('rack-3 server restarting as planned')
  })

  it('labels times as UTC, for a browser without JavaScript', async () => {
    expect(words(await page(), 'history')).toContain('2026-01-02 03:04 UTC')
  })

  it('shows a drain that a command elsewhere has started, with what it waits for and how to cancel it', async () => {
    const health = healthOf()
    const departures = [{ node: node(3).id, text: 'the drain waits for shop/till' }]
    const machines = health.machines.map((machine) => ({ ...machine, departures }))
    const shown = { status: readyStatus(), health: { ...health, machines }, history: [] }
    expect(words(String(await renderDashboard(shown, NOW, ACTIONS)), 'work')).toMatch(
      /rack-4: drain the drain waits for shop\/till .*cancel/,
    )
  })

  it('shows every visitor how many apps are up, but shows the apps’ names only to authenticated users', async () => {
    const shown = { status: readyStatus(), health: healthOf(TILL_DOWN, STOCK), history: [] }
    const all = String(await renderDashboard(shown, NOW))
    expect(words(all, 'head')).toContain(
      '1 of 2 apps is not up. 4 of 4 machines alive 1 of 2 apps up 3 h ago last backup',
    )
    expect(all).not.toMatch(/till|stock/)
    const own = String(await renderDashboard(shown, NOW, ACTIONS))
    expect(words(own, 'head')).toContain('1 of 2 apps is not up: till.')
    expect(words(own, 'apps')).toContain(
      'till down shop, 0 of 1 ready cannot get its image stock up shop, 1 of 1 ready',
    )
  })

  it('lists deferred rollouts, and names the settings in the link that rolls them back', async () => {
    const rollout: StatusRollout = {
      kind: 'distribution',
      number: 7,
      state: 'running',
      reason: null,
      target: null,
      isBack: false,
      isDeferred: true,
      nodes: [{ name: 'rack-4', role: 'agent', state: 'waiting', detail: null }],
    }
    const command: StatusRollout = { ...rollout, kind: 'os', target: 'update', command: 'update' }
    const status = { ...readyStatus(), rollout, otherRollouts: [command] }
    const text = String(await renderDashboard({ status, health: null, history: [] }, NOW, ACTIONS))
    expect(words(text, 'work')).toContain('rollout of update, deferred for unreachable agents: 0 of 1 done')
    expect(text).toContain('do/rollout-rollback?settings=on')
  })

  it('reveals apps’ single points of failure and unresponsive Ingresses only to authenticated users', async () => {
    const remarks = {
      unanswered: ['the Ingress shop/till'],
      risks: ['rack-2 alone runs shop/stock'],
      volumes: 2,
    }
    const shown = { status: readyStatus(), health: { ...healthOf(STOCK), remarks }, history: [] }
    const all = String(await renderDashboard(shown, NOW))
    expect(words(all, 'head')).toMatch(/apps may not answer from outside.* 2 volumes not in the backup/)
    expect(all).not.toMatch(/till|stock/)
    const own = String(await renderDashboard(shown, NOW, ACTIONS))
    expect(words(own, 'apps')).toContain(
      'no answer the Ingress shop/till at risk rack-2 alone runs shop/stock',
    )
  })

  it.each([
    'javascript:alert(1)//http://a/',
    'http://bank.example@other.example/',
    'http://*.shop.example/',
    'http://shop.example/api(/|$)',
    `http://shop.example/"${MARKUP}`,
    '192.0.2.10:5432/TCP',
  ])('does not link to the app endpoint `%s`, because it is not a plain HTTP URL', async (endpoint) => {
    const health = healthOf({ ...STOCK, endpoints: [endpoint, 'https://shop.example/a'] })
    const text = String(await renderDashboard({ status: readyStatus(), health, history: [] }, NOW, ACTIONS))
    expect(/id="apps".*?<\/section>/s.exec(text)?.[0].match(/href="[^"]*"|<img|<code/g)).toEqual([
      '<code',
      'href="https://shop.example/a"',
    ])
  })

  it('shows the age of each volume’s off-site backup, but only to authenticated users', async () => {
    const shown = { status: shopStatus(), health: shopHealth(NOW), volumes: shopVolumes(NOW), history: [] }
    const text = words(String(await renderDashboard(shown, NOW, ACTIONS)), 'volumes')
    expect(text).toContain('shop/stock on rack-1 12 min ago 72 min ago s3://shop-backups/muster')
    expect(text).toContain('shop/till on rack-1 12 min ago never')
    expect(text).toContain('shop/orders on rack-1 12 min ago incomplete')
    expect(text).toContain('scheduled backups are off never never')
    expect(text).toContain('not by muster unknown')
    expect(String(await renderDashboard(shown, NOW))).not.toMatch(/stock|shop\.example|s3:|5432/)
  })

  it('shows the backups of a volume that awaits disaster recovery as unknown', async () => {
    const listing = shopVolumes(NOW)
    const waiting = listing.volumes.map((volume) => ({ ...volume, backup: null, isAwaitingRestore: true }))
    const shown = {
      status: shopStatus(),
      health: null,
      volumes: { ...listing, volumes: waiting },
      history: [],
    }
    const text = words(String(await renderDashboard(shown, NOW, ACTIONS)), 'volumes')
    expect(text).toContain('shop/till on rack-1 unknown unknown')
  })

  it('shows the state of apps and volumes as unknown if no health data is available', async () => {
    const text = String(
      await renderDashboard({ status: shopStatus(), health: null, history: [] }, NOW, ACTIONS),
    )
    for (const id of ['apps', 'volumes']) {
      expect(text).toContain(`aria-labelledby="${id}-title">`)
      expect(words(text, id)).toContain('is unknown')
    }
  })

  it('shows each machine’s CPU, memory and disk usage, or "usage unknown" if there is no data', async () => {
    const text = words(await page(readyStatus(), [], healthOf()), 'machines')
    expect(text).toMatch(
      /rack-1 server ready 20 % 50 % 97 % \/var 10.86.0.1 rack-2 server, leader ready usage unknown/,
    )
  })

  it('escapes HTML markup that appears in the cluster’s status or history', async () => {
    const text = await page(busyStatus(), longHistory())
    expect(text).not.toContain('<img')
    expect(
      text.split(MARKUP.replaceAll('&', '&amp;').replaceAll('<', '&lt;').slice(0, 8)).length,
    ).toBeGreaterThan(10)
  })

  it('omits the mesh diagram for a large cluster, but lists all machines', async () => {
    const nodes = Array.from({ length: 300 }, (_, at) => node(at))
    const text = await page({ ...readyStatus(), nodes })
    expect(text).not.toContain('<svg')
    expect(text.match(/<th scope="row">/g)).toHaveLength(300)
    expect(await page()).toContain('aria-label="rack-1 has a direct path to 2 of 3 other machines"')
  })
})
