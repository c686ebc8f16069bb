/**
 * Derives Prometheus metrics from the cluster status and the mesh traffic. The `node` label names the machine that a
 * metric describes, while Prometheus' `instance` label names the machine that was scraped.
 */

import { Counter, Gauge, type Registry } from 'prom-client'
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
  problems: (registry, { status }) => exposeProblems(registry, status),
  rollouts: (registry, { status }) => exposeRollouts(registry, status),
  nodes: (registry, { status, traffic }) => exposeNodes(registry, status, traffic),
  features(registry, { gauges }) {
    for (const featureGauge of gauges?.() ?? []) addGauge(registry, ...featureGauge)
  },
}

function exposeCluster(registry: Registry, { version, status }: StateMetrics): void {
  const { cluster, self, distribution } = status

  const labelledGauge = <Name extends string>(name: string, help: string, labelNames: readonly Name[]) =>
    new Gauge({ name, help, labelNames, registers: [registry] })

  labelledGauge('muster_build_info', 'Release of this daemon', ['version']).set({ version }, 1)
  labelledGauge('muster_node_info', 'This machine', ['node', 'network', 'role']).set(
    { node: self.name, network: cluster.network, role: self.role },
    1,
  )

  addGauge(registry, 'muster_ready', 'Whether this node is ready', Number(self.stage === 'ready'))
  addGauge(registry, 'muster_leader', 'Whether this node is the leader', Number(cluster.leader === self.id))
  addGauge(registry, 'muster_has_leader', 'Whether this node knows a leader', Number(cluster.leader !== null))
  addGauge(registry, 'muster_expect', 'Machines expected at bootstrap', cluster.expect)
  addGauge(registry, 'muster_term', 'Term of the leader', cluster.term)
  if (cluster.planIndex !== null) {
    addGauge(registry, 'muster_plan_index', 'Index of the plan', cluster.planIndex)
  }

  const stateGauge = labelledGauge(
    'muster_cluster_state',
    '1 for the state of the cluster, 0 for all others',
    ['state'],
  )
  for (const name of CLUSTER_STATES) stateGauge.set({ state: name }, Number(cluster.state === name))

  addGauge(
    registry,
    'muster_distribution_healthy',
    'Whether the datastore is healthy',
    Number(distribution.healthy),
  )
  const memberHealth = labelledGauge(
    'muster_datastore_member_healthy',
    'Whether a member of the datastore is healthy',
    ['node', 'voter'],
  )
  for (const { name, voter, healthy } of distribution.members) {
    memberHealth.set({ node: name, voter: String(voter) }, Number(healthy))
  }

  // `act` is the disruption lock.
  addGauge(registry, 'muster_act', 'Whether a disruption lock is held', Number(status.act !== null))
  addGauge(
    registry,
    'muster_act_age_seconds',
    'How long the disruption lock has been held',
    (status.act?.ageMs ?? 0) / 1_000,
  )
  addGauge(
    registry,
    'muster_waiting_for',
    'How many things this node is waiting for',
    status.waitingFor.length,
  )
}

function exposeProblems(registry: Registry, { problems }: StatusDocument): void {
  const problemCounts = new Gauge({
    name: 'muster_problems',
    help: 'Problems in this machine’s status document',
    labelNames: ['severity'],
    registers: [registry],
  })
  for (const severity of SEVERITIES) {
    problemCounts.set({ severity }, problems.filter((problem) => problem.severity === severity).length)
  }

  const problemGauge = new Gauge({
    name: 'muster_problem',
    help: '1 for each problem in this machine’s status document',
    labelNames: ['code', 'severity'],
    registers: [registry],
  })
  for (const { code, severity } of problems) problemGauge.set({ code, severity }, 1)
}

function exposeRollouts(
  registry: Registry,
  { rollout, beside: osRollout, otherRollouts = [] }: StatusDocument,
): void {
  const stateGauge = new Gauge({
    name: 'muster_rollout_state',
    help: '1 for the state of the last rollout of its kind, 0 for all others',
    labelNames: ['kind', 'state'],
    registers: [registry],
  })
  const machineCounts = new Gauge({
    name: 'muster_rollout_machines',
    help: 'Machines of the last rollout of its kind, by their state',
    labelNames: ['kind', 'state'],
    registers: [registry],
  })

  // The active command overwrites the queued ones, because it is listed before them.
  for (const displayedRollout of [rollout, osRollout, ...otherRollouts].toReversed()) {
    if (displayedRollout === null) continue
    const kind = rolloutKind(displayedRollout)
    for (const name of ROLLOUT_STATES) {
      stateGauge.set({ kind, state: name }, Number(displayedRollout.state === name))
    }
    for (const name of MACHINE_STATES) {
      machineCounts.set(
        { kind, state: name },
        displayedRollout.nodes.filter((node) => node.state === name).length,
      )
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

function exposeNodes(
  registry: Registry,
  { nodes, self }: StatusDocument,
  traffic: readonly PeerTraffic[],
): void {
  const nodeCounts = new Gauge({
    name: 'muster_nodes',
    help: 'Known nodes',
    labelNames: ['role', 'alive'],
    registers: [registry],
  })
  for (const node of nodes) nodeCounts.inc({ role: node.role, alive: String(node.alive) })

  const peerOptions = { labelNames: ['node'], registers: [registry] }
  const alive = new Gauge({
    ...peerOptions,
    name: 'muster_peer_alive',
    help: 'Whether another machine is alive',
    labelNames: ['node', 'role'],
  })
  const direct = new Gauge({
    ...peerOptions,
    name: 'muster_peer_direct',
    help: 'Whether the mesh has a direct path to the peer, not a relayed one',
  })
  const handshake = new Gauge({
    ...peerOptions,
    name: 'muster_peer_last_handshake_timestamp_seconds',
    help: 'Time of the last WireGuard handshake with the peer',
  })
  const received = new Counter({
    ...peerOptions,
    name: 'muster_peer_received_bytes_total',
    help: 'Bytes received from the peer through the mesh',
  })
  const sent = new Counter({
    ...peerOptions,
    name: 'muster_peer_sent_bytes_total',
    help: 'Bytes sent to the peer through the mesh',
  })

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

export function addGauge(registry: Registry, name: string, help: string, value: number): void {
  new Gauge({ name, help, registers: [registry] }).set(value)
}
