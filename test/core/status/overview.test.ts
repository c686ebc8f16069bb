import { describe, expect, it } from 'vitest'
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import { buildOverview } from '../../../src/core/status/overview/overview.ts'
import { problemsToReport } from '../../../src/core/status/overview/problems.ts'
import type { StatusDocument, StatusProblem, StatusRollout } from '../../../src/core/status/status.ts'
import { node, readyStatus } from '../../host/api/fixtures.ts'

const NOW = new Date('2026-01-02T03:04:05Z')

const problem = (code: string, severity: StatusProblem['severity'] = 'warning'): StatusProblem => ({
  code,
  severity,
  since: NOW.toISOString(),
  message: 'it fails',
  hint: 'repair it',
})

/** Returns the health of all four machines, with extra fields by the machine's index. */
const healthWith = (
  reports: Record<number, Partial<ClusterHealth['machines'][number]>> = {},
): ClusterHealth => ({
  apiVersion: 'muster/v1',
  machines: readyStatus().nodes.map(({ id }, index) => ({
    id,
    load: 0,
    memory: 0,
    disks: [],
    ...reports[index],
  })),
  apps: null,
  backup: null,
})

const overviewOf = (changes: Partial<StatusDocument>, health = healthWith()) =>
  buildOverview({ ...readyStatus(), ...changes }, health, NOW)

describe('the problems of other machines', () => {
  it('are shown once, with the names of all machines that have them', () => {
    const problems = [problem('disk.small')]
    const health = healthWith({ 1: { problems }, 2: { problems } })
    expect(overviewOf({}, health).problems).toMatchObject([
      { message: 'rack-2, rack-3: it fails', hint: 'on rack-2, rack-3: repair it' },
    ])
    expect(overviewOf({ problems }, health).problems).toMatchObject([
      { message: 'it fails (also on rack-2, rack-3)', hint: 'repair it' },
    ])
  })

  it.for(['genesis.conflict', 'era.conflict', 'node.cloned.rack-4'])(
    'include %s, which a member detects only if it hears from the other side',
    (code) => {
      const report = problemsToReport({ ...readyStatus(), problems: [problem(code, 'error')] })
      expect(overviewOf({}, healthWith({ 1: report })).verdict.tone).toBe('bad')
    },
  )

  it('include set-aside data, but no other notes', () => {
    const problems = [problem('volume.set-aside.1', 'info'), problem('volume.unscheduled', 'info')]
    const health = healthWith({ 1: problemsToReport({ ...readyStatus(), problems }) })

    expect(overviewOf({}, health).problems).toMatchObject([{ code: 'volume.set-aside.1', tone: 'plain' }])
  })

  it('do not repeat a shared problem that this machine sees too', () => {
    const shared = problem('app.refused.shop', 'error')
    const health = healthWith({ 1: { problems: [{ ...shared, message: 'it failed a moment ago' }] } })
    expect(overviewOf({ problems: [shared] }, health).problems).toMatchObject([shared])
  })

  it('exclude the cached reports of this machine and of unreachable machines', () => {
    const problems = [problem('disk.small')]
    const nodes = [node(0), node(1, { alive: false })]
    expect(overviewOf({ nodes }, healthWith({ 0: { problems }, 1: { problems } })).problems).toEqual([])
  })

  it('replace node.stopped, which stays if the machine does not report its error', () => {
    const problems = [problem('node.stopped.rack-2')]
    const health = healthWith({ 1: { problems: [problem('mesh.no-wg', 'error')] } })
    expect(overviewOf({ problems }, health).problems).toMatchObject([{ code: 'mesh.no-wg' }])
    expect(
      overviewOf({ problems }, healthWith({ 1: { problems: [problem('disk.filling')] } })),
    ).toMatchObject({
      verdict: { tone: 'bad' },
      problems: [{ code: 'node.stopped.rack-2' }, { code: 'disk.filling' }],
    })
  })

  it('include the backup problems of other machines', () => {
    const health = {
      ...healthWith(),
      backupProblems: [{ ...problem('backup.not-copied.bucket'), node: node(1).id }],
    }
    expect(overviewOf({}, health)).toMatchObject({
      verdict: { tone: 'bad', text: 'Data is at risk.' },
      problems: [{ message: 'rack-2: it fails' }],
    })
  })

  it('are reported worst first, so that many warnings crowd out neither an error nor a backup problem', () => {
    const warnings = Array.from({ length: 20 }, (_, index) => problem(`volume.failed.${index}`))
    const problems = [...warnings, problem('store.failed', 'error'), problem('backup.too-old')]
    const report = problemsToReport({ ...readyStatus(), problems })
    expect(report.problems).toHaveLength(8)
    expect(report.problems[0]).toMatchObject({ code: 'store.failed' })
    expect(report.backupProblems).toMatchObject([{ code: 'backup.too-old' }])
  })
})

describe('a server that is down while it holds the lock for a reboot', () => {
  const rebooting = (lastSeenMs: number, kind = 'reboot'): Partial<StatusDocument> => ({
    cluster: { ...readyStatus().cluster, state: 'degraded' },
    nodes: [node(0), node(1), node(2, { alive: false, lastSeenMs })],
    act: { kind, node: 'rack-3', attempt: 1, ageMs: 3_600_000, by: null },
    problems: [problem('node.silent.rack-3')],
  })

  it('is no failure', () => {
    expect(overviewOf(rebooting(60_000))).toMatchObject({
      verdict: { tone: 'good', text: 'The cluster works. A planned restart is under way on rack-3.' },
      problems: [],
      restarting: ['rack-3'],
    })
  })

  it('is a failure after ten minutes, or if its lock restarts nothing', () => {
    const failure = { verdict: { tone: 'bad', text: 'rack-3 does not answer.' }, restarting: [] }
    expect(overviewOf(rebooting(600_000))).toMatchObject(failure)
    expect(overviewOf(rebooting(60_000, 'join'))).toMatchObject(failure)
  })

  it('does not excuse a lost quorum', () => {
    expect(
      overviewOf({ ...rebooting(60_000), problems: [problem('leader.none', 'error')] }).verdict.tone,
    ).toBe('bad')
  })
})

describe('running work', () => {
  const rollout = (state: StatusRollout['state'], stepState: 'changing' | 'waiting'): StatusRollout => ({
    kind: 'os',
    number: 1,
    state,
    reason: null,
    target: 'v2',
    isBack: false,
    nodes: [
      { name: 'rack-1', role: 'server', state: 'done', detail: null },
      { name: 'rack-2', role: 'server', state: stepState, detail: 'waits for shop/db' },
    ],
  })

  it.for(['changing', 'waiting'] as const)(
    'includes a rollout with what its %s machine waits for',
    (stepState) => {
      expect(overviewOf({ rollout: rollout('running', stepState) }).work).toMatchObject([
        { kind: 'rollout', text: 'to v2, running: 1 of 2 done', waitsFor: ['rack-2 waits for shop/db'] },
      ])
    },
  )

  it('excludes a finished rollout', () => {
    expect(overviewOf({ rollout: rollout('done', 'waiting') }).work).toEqual([])
  })

  it('includes a drain with what the machine and the backup server wait for', () => {
    const { id } = node(3)
    const health = healthWith({
      1: { departures: [{ node: id, text: 'muster is copying shop/db' }] },
      3: { departures: [{ node: id, text: 'the drain has ended' }] },
    })
    expect(overviewOf({}, health).work).toMatchObject([
      { kind: 'drain', node: { id }, waitsFor: ['muster is copying shop/db', 'the drain has ended'] },
    ])
  })
})
