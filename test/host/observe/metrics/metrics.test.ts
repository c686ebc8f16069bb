import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { StatusDocument } from '../../../../src/core/status/status.ts'
import type { PeerTraffic } from '../../../../src/host/net/mesh/wg.ts'
import { createMetrics } from '../../../../src/host/observe/metrics/metrics.ts'
import { formingStatus, readyStatus } from '../../api/fixtures.ts'

const metricsInput = (status: StatusDocument, traffic: readonly PeerTraffic[] = []) => ({
  version: '1.2.3',
  status,
  traffic,
})

it('if computing one Prometheus metric throws an error, the other metrics are still exported', async () => {
  const parts: string[] = []
  const broken = metricsInput({ ...readyStatus(), problems: null as never })
  const text = await createMetrics().text(broken, (part) => parts.push(part))
  expect(parts).toEqual(['metrics.problems'])
  expect(text).toContain('muster_ready 1')
  expect(text).toContain('muster_peer_alive{')
})

describe('Prometheus counters', () => {
  it('are created on first use, with or without labels', async () => {
    const metrics = createMetrics()
    metrics.count('message.refused')
    metrics.count('message.refused', { what: 'frame' })
    metrics.count('message.refused', { what: 'frame' })
    metrics.count('message.refused', { what: 'frame', from: 'a' })
    const text = await metrics.text(null)
    expect(text).toContain('# TYPE muster_message_refused_total counter')
    expect(text).toContain('muster_message_refused_total 1\n')
    expect(text).toContain('muster_message_refused_total{what="frame"} 2\n')
    expect(metrics.value('message.refused', { what: 'frame' })).toBe(2)
    expect(metrics.value('message.refused', { what: 'nothing' })).toBe(0)
  })

  it('group new metric names and label values under "other" once the cardinality limit is reached', async () => {
    const metrics = createMetrics()
    for (let n = 0; n < 10_000; n++) metrics.count('invented', { peer: `peer-${n}` })
    for (let n = 0; n < 10_000; n++) metrics.count(`invented.${n}`)
    const text = await metrics.text(null)
    expect(text.match(/^muster_invented_total\{/gm)?.length).toBe(65)
    expect(text).toContain('muster_invented_total{peer="other"} 9936\n')
    expect(text).toContain('muster_other_total 9489\n')
  })

  it('are still exported if two counter names, such as a.b and a-b, map to the same metric name', async () => {
    const metrics = createMetrics()
    metrics.count('a.b')
    metrics.count('a-b')
    expect(await metrics.text(null)).toContain('muster_a_b_total 1\n')
  })
})

describe('Prometheus gauges', () => {
  it('name no Job, because they are served without authentication', async () => {
    const problems = [
      { code: 'app.job-failed.shop/import', severity: 'warning', since: '', message: '', hint: '' } as const,
    ]
    const text = await createMetrics().text(metricsInput({ ...readyStatus(), problems }))
    expect(text).toContain('muster_problem{code="app.job-failed.NAME",severity="warning"} 1\n')
    expect(text).not.toContain('shop/import')
  })

  it('report readiness, leadership, and the numbers of machines and problems from the cluster status', async () => {
    const metrics = createMetrics()
    const ready = await metrics.text(metricsInput(readyStatus()))
    expect(ready).toContain('muster_ready 1\n')
    expect(ready).toContain('muster_leader 0\n')
    expect(ready).toContain('muster_plan_index 14\n')
    expect(ready).toContain('muster_nodes{role="server",alive="true"} 3\n')
    expect(ready).toContain('muster_nodes{role="agent",alive="true"} 1\n')
    expect(ready).toContain('muster_problems{severity="error"} 0\n')
    expect(ready).toMatch(/process_resident_memory_bytes \d{7,}/)
    const forming = await metrics.text(metricsInput(formingStatus()))
    expect(forming).toContain('muster_ready 0\n')
    expect(forming).toContain('muster_waiting_for 1\n')
    expect(forming).not.toContain('muster_plan_index')
  })
  it('report the reachability and mesh traffic of each peer', async () => {
    const status = readyStatus()
    const [, other = status.self] = status.nodes
    const traffic = [
      { id: nodeId(other.id), handshakeS: 1_700_000_000, receivedBytes: 4_096, sentBytes: 512 },
    ]
    const text = await createMetrics().text(metricsInput(status, traffic))
    expect(text).toContain('muster_build_info{version="1.2.3"} 1\n')
    expect(text).toContain('muster_node_info{node="rack-1",network="shop-12",role="server"} 1\n')
    expect(text).toContain('muster_peer_alive{node="rack-2",role="server"} 1\n')
    expect(text).not.toContain('muster_peer_alive{node="rack-1"')
    expect(text).toContain('muster_peer_direct{node="rack-4"} 0\n')
    expect(text).toContain('muster_peer_received_bytes_total{node="rack-2"} 4096\n')
    expect(text).toContain('muster_peer_last_handshake_timestamp_seconds{node="rack-2"} 1700000000\n')
    expect(text).not.toContain('muster_peer_sent_bytes_total{node="rack-3"')
  })

  it('report problems by code, and the progress of a rollout', async () => {
    const problem = { severity: 'error', since: '2026-01-02T03:04:05Z', message: 'm', hint: 'h' } as const
    const nodes = (['done', 'changing', 'waiting'] as const).map((state, at) => ({
      name: `rack-${at}`,
      role: 'server' as const,
      state,
      detail: null,
    }))
    const text = await createMetrics().text(
      metricsInput({
        ...readyStatus(),
        problems: [{ ...problem, code: 'mesh.range-overlap' }],
        rollout: {
          kind: 'os',
          number: 1,
          state: 'halted',
          reason: 'r',
          target: null,
          isBack: false,
          nodes,
        },
        otherRollouts: [
          {
            kind: 'distribution',
            number: 2,
            state: 'running',
            reason: null,
            target: null,
            isBack: false,
            nodes,
          },
        ],
      }),
    )
    expect(text).toContain('muster_rollout_state{kind="distribution",state="running"} 1\n')
    expect(text).toContain('muster_problem{code="mesh.range-overlap",severity="error"} 1\n')
    expect(text).toContain('muster_rollout_state{kind="os",state="halted"} 1\n')
    expect(text).toContain('muster_rollout_state{kind="os",state="running"} 0\n')
    expect(text).toContain('muster_rollout_machines{kind="os",state="done"} 1\n')
  })
})
