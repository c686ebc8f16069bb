/** A status fixture with many simultaneous problems and operations, and with HTML in its user-supplied text. */
import type { HistoryEntry, StatusDocument } from '../../../src/core/status/status.ts'
import { historyOfThree, node, readyStatus } from '../../host/api/fixtures.ts'

export const MARKUP = '<img src=x onerror="document.title=\'hacked\'">&amp;'

export const busyStatus = (): StatusDocument => ({
  ...readyStatus(),
  cluster: { ...readyStatus().cluster, state: 'degraded', leader: null },
  nodes: [
    node(0),
    node(1, { alive: false, lastSeenMs: 61_000 }),
    node(2),
    node(3, { role: 'agent', path: 'relayed' }),
  ],
  distribution: {
    kind: 'k3s',
    version: 'v1.33.10+k3s1',
    healthy: false,
    members: [
      { name: 'rack-1', voter: true, healthy: true },
      { name: 'rack-2', voter: true, healthy: false },
      { name: 'rack-3', voter: false, healthy: true },
    ],
  },
  act: { kind: 'reboot', node: 'rack-3', attempt: 1, ageMs: 65_000, by: null },
  rollout: {
    kind: 'os',
    number: 3,
    state: 'halted',
    reason: `rack-2 failed its checks: ${MARKUP}`,
    target: '2.1.0',
    isBack: false,
    nodes: [
      { name: 'rack-1', role: 'server', state: 'done', detail: null },
      { name: 'rack-2', role: 'server', state: 'failed', detail: MARKUP },
      { name: 'rack-3', role: 'server', state: 'changing', detail: 'it reboots' },
      { name: 'rack-4', role: 'agent', state: 'waiting', detail: null },
    ],
  },
  waitingFor: ['rack-2 to answer (since 2026-01-02T03:04:05.678Z)'],
  problems: [
    {
      code: 'datastore.quorum',
      severity: 'error',
      since: '2026-01-02T03:04:05.678Z',
      message: `two servers are silent ${MARKUP}`,
      hint: 'switch them on',
    },
  ],
})

export const longHistory = (): HistoryEntry[] => [
  ...historyOfThree(),
  ...Array.from({ length: 12 }, (_, at) => ({
    index: at + 3,
    term: 2,
    at: '2026-01-02T03:05:00.000Z',
    cause: 'approved',
    node: null,
    text: `number ${at} was approved, by anna@desk: ${MARKUP}`,
    by: { who: 'anna@desk', where: 'rack-1', why: MARKUP },
  })),
]
