import { expect, it } from 'vitest'
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import { buildOverview } from '../../../src/core/status/overview/overview.ts'
import { publicHealth, publicStatus } from '../../../src/features/dashboard/core/public-view.ts'
import { renderDashboard } from '../../../src/features/dashboard/render.ts'
import { node, readyStatus } from '../../host/api/fixtures.ts'

const text = 'hunter2'
const REPORT = { severity: 'error', since: '2026-01-01T00:00:00.000Z', message: text, hint: text } as const
const app = { kind: 'Deployment', namespace: text, name: text, ready: 1, wanted: 1, why: text } as const
const dns = { ...app, namespace: 'kube-system', name: 'coredns', ready: 0 }
const HEALTH: ClusterHealth = {
  apiVersion: 'muster/v1',
  machines: [
    {
      id: 'a',
      load: 1,
      memory: 0.5,
      disks: [],
      problems: [{ ...REPORT, code: text }],
      departures: [{ node: 'a', text }],
      heavyPods: { cpu: { pod: text, amount: 1 } },
    },
  ],
  apps: [{ ...app, endpoints: [text] }, dns],
  backup: null,
  backupProblems: [{ ...REPORT, code: `volume.late.${text}`, node: 'a' }],
  remarks: {
    unanswered: [text],
    risks: [text],
    pressures: [text],
    oomKills: [text],
    volumes: 2,
    saved: { count: 1, oldest: [{ claim: text, at: 1_000 }] },
    protection: {
      count: 1,
      onOtherServer: 1,
      offSite: 0,
      weakest: [{ claim: text, otherServer: null, offSiteAt: null }],
    },
  },
}

it('the health report for the unauthenticated dashboard has no message, and names no app or volume', () => {
  expect(JSON.stringify(publicHealth(HEALTH, readyStatus()))).not.toContain(text)
})

it('the allowed fields of the health report are enough for the unauthenticated dashboard', () => {
  const pageOf = (health: ClusterHealth) =>
    renderDashboard({ status: readyStatus(), health, history: [] }, new Date(60_000))
  const machines = HEALTH.machines.map((machine) => ({ ...machine, problems: [] }))
  const health = { ...HEALTH, machines, backupProblems: [] }
  expect(pageOf(publicHealth(health, readyStatus()))).toEqual(pageOf(health))
})

it.for(['app.job-failed', 'app.cronjob-failing'])('the problem %s names no workload in public', (topic) => {
  const since = new Date(0).toISOString()
  const problem = {
    code: `${topic}.shop/${text}`,
    severity: 'warning',
    since,
    message: text,
    hint: text,
  } as const
  const status = { ...readyStatus(), problems: [problem] }
  const machines = [{ id: node(1).id, load: 0, memory: 0, disks: [], problems: [problem] }]
  const shown = [publicStatus(status), publicHealth({ ...HEALTH, machines }, status)] as const

  expect(JSON.stringify(shown)).not.toContain(text)
  const { problems } = buildOverview(...shown, new Date(0))
  expect(problems.filter(({ code }) => code.startsWith(topic))).toHaveLength(1)
})

it('another machine’s problem keeps a code that has no name in it', () => {
  const problems = [{ ...REPORT, code: 'k3s.not-ready' }]
  const machines = [{ id: 'a', load: 0, memory: 0, disks: [], problems }]
  expect(publicHealth({ ...HEALTH, machines }, readyStatus()).machines[0]?.problems).toMatchObject([
    { code: 'k3s.not-ready' },
  ])
})
