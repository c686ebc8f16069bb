/**
 * Derives Prometheus metrics from the cluster status and the mesh traffic. The `node` label names the machine that a
 * metric describes, while Prometheus' `instance` label names the machine that was scraped.
 */

import { Counter, Gauge, type Registry } from 'prom-client'
import { publicCode } from '../../../core/base/problem.ts'
import { SEVERITIES } from '../../../core/base/problem-kind.ts'
import { rolloutKind, type StatusDocument, type StatusRollout } from '../../../core/status/status.ts'
import type { PeerTraffic } from '../../net/mesh/wg.ts'

export interface StateMetrics {
  readonly version: string
  readonly status: StatusDocument
  readonly traffic: readonly PeerTraffic[]
  gauges?(): readonly FeatureGauge[]
}

export type FeatureGauge = readonly [name: string, help: string, value: number]

const CLUSTER_STATES: readonly StatusDocument['cluster']['state'][] = [
  'discovering',
  'founding',
  'formed',
  'degraded',
  'conflict',
]

export const STATE_METRICS: Readonly<Record<string, (registry: Registry, state: StateMetrics) => void>> = {
  cluster: exposeCluster,
  problems: exposeProblems,
  rollouts: exposeRollouts,
  nodes: exposeNodes,
  features(registry, { gauges }) {
    for (const [name, help, value] of gauges?.() ?? []) metricFactory(Gauge, registry)(name, help).set(value)
  },
}

function exposeCluster(registry: Registry, { version, status }: StateMetrics): void {
  const { cluster, self, distribution, act: lock, waitingFor } = status
  const gauge = metricFactory(Gauge, registry)
  const add = (name: string, help: string, value: number | boolean): void =>
    gauge(name, help).set(Number(value))

  gauge('muster_build_info', 'Release of this daemon', 'version').set({ version }, 1)
  gauge('muster_node_info', 'This machine', 'node', 'network', 'role')
    .labels(self.name, cluster.network, self.role)
    .set(1)

  add('muster_ready', 'Whether this node is ready', self.stage === 'ready')
  add('muster_leader', 'Whether this node is the leader', cluster.leader === self.id)
  add('muster_has_leader', 'Whether this node knows a leader', cluster.leader !== null)
  add('muster_expect', 'Machines expected at bootstrap', cluster.expect)
  add('muster_term', 'Term of the leader', cluster.term)
  if (cluster.planIndex !== null) add('muster_plan_index', 'Index of the plan', cluster.planIndex)

  const stateGauge = gauge(
    'muster_cluster_state',
    '1 for the state of the cluster, 0 for all others',
    'state',
  )
  for (const state of CLUSTER_STATES) stateGauge.set({ state }, Number(cluster.state === state))

  add('muster_distribution_healthy', 'Whether the datastore is healthy', distribution.healthy)
  const memberHealth = gauge(
    'muster_datastore_member_healthy',
    'Whether a member of the datastore is healthy',
    'node',
    'voter',
  )
  for (const { name, voter, healthy } of distribution.members) {
    memberHealth.labels(name, String(voter)).set(Number(healthy))
  }

  add('muster_act', 'Whether a disruption lock is held', lock !== null)
  add('muster_act_age_seconds', 'How long the disruption lock has been held', (lock?.ageMs ?? 0) / 1_000)
  add('muster_waiting_for', 'How many things this node is waiting for', waitingFor.length)
}

/** Each machine exposes only the problems that it detects itself, so that an alerting rule fires once. */
function exposeProblems(registry: Registry, { status }: StateMetrics): void {
  const gauge = metricFactory(Gauge, registry)
  const counts = gauge('muster_problems', 'Problems that this machine has detected', 'severity')
  const byCode = gauge(
    'muster_problem',
    '1 for each problem that this machine has detected',
    'code',
    'severity',
  )

  for (const severity of SEVERITIES) counts.set({ severity }, 0)
  for (const { code, severity } of status.problems) {
    counts.inc({ severity })
    byCode.set({ code: publicCode({ code }), severity }, 1)
  }
}

function exposeRollouts(registry: Registry, { status }: StateMetrics): void {
  const gauge = metricFactory(Gauge, registry)
  const stateGauge = gauge(
    'muster_rollout_state',
    '1 for the state of the last rollout of its kind, 0 for all others',
    'kind',
    'state',
  )
  const machineCounts = gauge(
    'muster_rollout_machines',
    'Machines of the last rollout of its kind, by their state',
    'kind',
    'state',
  )

  // The active command overwrites the queued ones, because it is listed before them.
  for (const rollout of [status.rollout, status.beside, ...(status.otherRollouts ?? [])].toReversed()) {
    if (rollout === null) continue
    const kind = rolloutKind(rollout)
    for (const state of ROLLOUT_STATES) stateGauge.set({ kind, state }, Number(rollout.state === state))
    for (const state of MACHINE_STATES) {
      machineCounts.set({ kind, state }, rollout.nodes.filter((node) => node.state === state).length)
    }
  }
}

const ROLLOUT_STATES: readonly StatusRollout['state'][] = ['running', 'paused', 'halted', 'aborted', 'done']
const MACHINE_STATES: readonly StatusRollout['nodes'][number]['state'][] = [
  'waiting',
  'changing',
  'done',
  'failed',
  'skipped',
]

function exposeNodes(registry: Registry, { status: { nodes, self }, traffic }: StateMetrics): void {
  const gauge = metricFactory(Gauge, registry)
  const counter = metricFactory(Counter, registry)
  const nodeCounts = gauge('muster_nodes', 'Known nodes', 'role', 'alive')
  for (const node of nodes) nodeCounts.inc({ role: node.role, alive: String(node.alive) })

  const alive = gauge('muster_peer_alive', 'Whether another machine is alive', 'node', 'role')
  const direct = gauge(
    'muster_peer_direct',
    'Whether the mesh has a direct path to the peer, not a relayed one',
    'node',
  )
  const handshake = gauge(
    'muster_peer_last_handshake_timestamp_seconds',
    'Time of the last WireGuard handshake with the peer',
    'node',
  )
  const received = counter(
    'muster_peer_received_bytes_total',
    'Bytes received from the peer through the mesh',
    'node',
  )
  const sent = counter('muster_peer_sent_bytes_total', 'Bytes sent to the peer through the mesh', 'node')

  const trafficById = new Map(traffic.map((peerTraffic) => [String(peerTraffic.id), peerTraffic]))
  for (const { id, name: node, role, alive: isAlive, path } of nodes) {
    if (id === self.id) continue
    alive.set({ node, role }, Number(isAlive))
    direct.set({ node }, Number(path === 'direct'))
    const peerTraffic = trafficById.get(id)
    if (peerTraffic === undefined) continue
    if (peerTraffic.handshakeS !== null) handshake.set({ node }, peerTraffic.handshakeS)
    received.inc({ node }, peerTraffic.receivedBytes)
    sent.inc({ node }, peerTraffic.sentBytes)
  }
}

/** Returns a function that registers a gauge or a counter. */
export const metricFactory =
  <Metric>(
    MetricType: new (options: {
      name: string
      help: string
      labelNames: string[]
      registers: Registry[]
    }) => Metric,
    registry: Registry,
  ) =>
  (name: string, help: string, ...labelNames: string[]): Metric =>
    new MetricType({ name, help, labelNames, registers: [registry] })
