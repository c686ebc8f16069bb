/**
 * Simulates apps without disruption budgets, Kubernetes' scheduler and its API. Pods go to random machines, so all
 * replicas of an app can be on one machine.
 */

import type { DegradedApps } from '../../src/core/rollouts/state.ts'
import { degradedWorkloads } from '../../src/core/status/apps/disruption.ts'
import { type Observation, WorkloadIndex } from '../../src/core/status/apps/workloads.ts'
import { mayRebalance, NOT_SPREADING, spreadApps } from '../../src/features/placement/core/spreading.ts'
import { CORDONED_ANNOTATION } from '../../src/host/distribution/kubernetes/nodes/drain.ts'
import { podSchema } from '../../src/host/distribution/kubernetes/schemas.ts'
import { appNodeSchema, toAppPod, workloadSchema } from '../../src/host/observe/health/workload-schemas.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { AppPlan, Pods, SimulatedPod, World } from '../engine/world.ts'
import type { Machine } from './machine.ts'

const NEVER = Number.POSITIVE_INFINITY
const TICK_MS = 1_000
/** How long a machine is off before its pods are replaced. */
const FAILOVER_MS = 60_000
/** How long Kubernetes takes to notice that a machine is off. */
const NODE_GRACE_MS = 50_000
const deploymentSchema = workloadSchema('Deployment')

export class SimulatedPods implements Pods {
  all: readonly SimulatedPod[] = []
  readonly cordoned = new Set<Machine>()
  readonly stalled = new Set<Machine>()
  readonly #world: World
  readonly #apps: readonly AppPlan[]
  readonly #random: Random
  readonly #powered = new Set<Machine>()
  #created = 0
  #spreading = NOT_SPREADING

  constructor(world: World, apps: readonly AppPlan[]) {
    this.#world = world
    this.#apps = apps
    this.#random = randomFrom(world.seed, 'pods')
    world.at(TICK_MS, () => this.#tick())
  }

  isReady(pod: SimulatedPod): boolean {
    return this.#world.now >= pod.readyAt
  }

  #nodes(): Machine[] {
    const members = this.#world.oracles.plans.newest()?.plan.members ?? []
    return [...this.#powered].filter(({ keys }) => members.some(({ id }) => id === keys.id))
  }

  setPower(machine: Machine, isOn: boolean): void {
    if (isOn === this.#powered.has(machine)) return
    if (isOn) this.#powered.add(machine)
    else this.#powered.delete(machine)
    const { now } = this.#world
    for (const pod of this.all.filter((each) => each.machine === machine)) {
      pod.seemsReadyUntil = this.isReady(pod) ? now + NODE_GRACE_MS : 0
      pod.readyAt = isOn ? now + pod.app.startMs : NEVER
      pod.placelessAt = now
    }
  }

  replace(pod: SimulatedPod, origin: SimulatedPod['origin']): void {
    this.all = this.all.filter((each) => each !== pod)
    this.#create(pod.app, origin)
  }

  observe<T>(servers: readonly Machine[], policy: (index: WorkloadIndex) => T): Observation<T> {
    if (!servers.some((server) => server.datastore.isReady() && !this.stalled.has(server)))
      return { state: 'unknown', reason: 'the API does not answer' }
    const { now } = this.#world
    const workloads = this.#apps.map(({ name, replicas }) =>
      deploymentSchema.parse({
        metadata: { namespace: 'sim', name },
        spec: { replicas },
        status: { observedGeneration: 1 },
      }),
    )
    const pods = this.all.map((pod) => toAppPod(podSchema.parse(this.#podObject(pod))))
    const nodes = this.#world.machines.map((node) => ({
      ...appNodeSchema.parse(this.#nodeObject(node)),
      renewedAt: null,
    }))
    const placement = { pods, nodes, volumes: [], evictions: [] }
    const read = { readAt: now, workloads, services: [], ingresses: [], classes: [], placement }
    const lost = this.#world.machines
      .filter((machine) => !this.#powered.has(machine))
      .map(({ name }) => ({ name, role: 'agent', alive: false, lastSeenMs: null }) as const)
    return { state: 'known', value: policy(new WorkloadIndex(read, lost, now)) }
  }

  #podObject(pod: SimulatedPod): object {
    const { uid, app, machine, createdAt } = pod
    const ownerReferences = [{ kind: 'ReplicaSet', name: `${app.name}-1`, controller: true }]
    const seemsReady = this.isReady(pod) || this.#world.now < pod.seemsReadyUntil
    const creationTimestamp = new Date(createdAt).toISOString()
    return {
      metadata: { namespace: 'sim', name: uid, uid, creationTimestamp, ownerReferences },
      spec: { nodeName: machine?.name },
      status: {
        conditions: [condition('Ready', seemsReady), condition('PodScheduled', machine !== null)],
      },
    }
  }

  #nodeObject(machine: Machine): object {
    return {
      metadata: { name: machine.name, annotations: { [CORDONED_ANNOTATION]: '' } },
      spec: { unschedulable: this.cordoned.has(machine) },
      status: { conditions: [condition('Ready', this.#powered.has(machine))] },
    }
  }

  #create(app: AppPlan, origin: SimulatedPod['origin'], wanted?: number): void {
    this.#created += 1
    const uid = `${app.name}-${this.#created}`
    const pod: SimulatedPod = {
      uid,
      app,
      origin,
      createdAt: this.#world.now,
      machine: null,
      readyAt: NEVER,
      placelessAt: 0,
      seemsReadyUntil: 0,
    }
    this.all = [...this.all, pod]
    this.#schedule(pod, wanted)
  }

  #schedule(pod: SimulatedPod, wanted?: number): void {
    const { now } = this.#world
    const open = this.#nodes().filter((node) => !this.cordoned.has(node))
    if (open.length === 0) {
      pod.placelessAt = now
      return
    }
    pod.machine = open.find(({ index }) => index === wanted) ?? this.#random.pick(open)
    pod.readyAt = pod.origin === 'deployment' ? now : now + pod.app.startMs
  }

  #rebalance(): void {
    const { machines, counters, now } = this.#world
    const leader = machines.find(({ state, keys }) => state?.replication.leader === keys.id)
    if (leader?.state == null || !mayRebalance(leader.core.statusOf(leader.state, leader.clock()))) {
      this.#spreading = NOT_SPREADING
      return
    }
    const next = this.observe([leader], (index) => spreadApps(this.#spreading, index, now))
    if (next.state !== 'known') return
    this.#spreading = next.value.state
    const evicted = next.value.actions.find(({ kind }) => kind === 'evict')?.pod
    const pod = this.all.find(({ uid, app }) => uid === evicted?.uid && app.isRebalanced)
    if (pod === undefined) return
    counters.add('pods rebalanced')
    this.replace(pod, 'eviction')
  }

  #tick(): void {
    const { now } = this.#world
    if (this.all.length === 0 && this.#nodes().some(({ datastore }) => datastore.isReady()))
      for (const app of this.#apps)
        for (let i = 0; i < app.replicas; i++) this.#create(app, 'deployment', app.on?.[i])
    for (const machine of this.cordoned) if (hasEndedStep(machine)) this.cordoned.delete(machine)
    for (const pod of this.all) {
      if (pod.machine === null) this.#schedule(pod)
      else if (pod.readyAt === NEVER && now - pod.placelessAt >= FAILOVER_MS) this.replace(pod, 'failover')
    }
    if (this.#apps.some(({ isRebalanced }) => isRebalanced)) this.#rebalance()
    this.#world.at(now + TICK_MS, () => this.#tick())
  }
}

export function lackingApps({ pods }: World, leader: Machine): Observation<DegradedApps> {
  if (pods === null) return { state: 'known', value: { short: [], starting: [], rebuilding: [] } }
  return pods.observe([leader], (index) => ({ ...degradedWorkloads(index), rebuilding: [] }))
}

const condition = (type: string, isTrue: boolean): object => ({ type, status: isTrue ? 'True' : 'False' })

function hasEndedStep({ state, keys }: Machine): boolean {
  const plan = state?.durable.certified?.plan
  return (
    plan !== undefined && plan.act?.node !== keys.id && !plan.os?.under.some(({ node }) => node === keys.id)
  )
}
