/** A harness for testing the oracles with correct cores and injected violations. */
import { expect } from 'vitest'
import { createCounters } from '../../sim/engine/counters.ts'
import type { World } from '../../sim/engine/world.ts'
import type { Machine } from '../../sim/machine/machine.ts'
import { createOracles } from '../../sim/oracles/all.ts'
import type { Oracles } from '../../sim/oracles/types.ts'
import type { NodeId } from '../../src/core/base/ids.ts'
import type { CommittedPlan, Plan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import { type Actor, formed, planIn, type TestWorld } from '../core/harness.ts'

export let violations: { readonly rule: number; readonly message: string }[] = []
export let oracles: Oracles
/** The machines that the oracles see. They are all connected to each other. */
export let machines: Machine[] = []
let now = 0
/** The last state that the oracles saw each machine write. */
let disks = new Map<NodeId, Durable>()

/** Resets the harness. Call it before each test. */
export function resetOracles(): void {
  disks = new Map()
  violations = []
  now = 0
  machines = []
  oracles = fresh()
}

/** Clears the violations found so far. */
export const clearViolations = (): void => {
  violations = []
}

export const setTime = (at: number): void => {
  now = at
}

/** Creates oracles for a world that expects three machines. */
function fresh(): Oracles {
  const world = {
    get now() {
      return now
    },
    get oracles() {
      return oracles
    },
    machines,
    machineOf: (id: string) => machines.find(({ keys }) => keys.id === id),
    network: { peersOf: (index: number) => [...machines.keys()].filter((i) => i !== index) },
    counters: createCounters(),
  } as unknown as World
  return createOracles(
    (rule, message) => violations.push({ rule, message }),
    new Set(),
    3,
    () => world,
  )
}

/** Builds only the parts of a machine that the oracles read. */
export const machineOf = (actor: Actor, durable: Durable | null = actor.disk): Machine =>
  ({
    keys: actor.keys,
    name: actor.name,
    index: 0,
    paused: false,
    awakeSince: 0,
    disk: { durable },
    state: actor.state,
    core: actor.core,
    clock: () => now,
    mesh: { muted: () => true, reportedProblems: [] },
    datastore: { data: null, reportedProblems: [] },
  }) as unknown as Machine

export const diskOf = (actor: Actor): Durable => {
  if (actor.disk === null) throw new Error(`${actor.name} has written nothing`)
  return actor.disk
}
export const recordWrite = (actor: Actor, changes: Partial<Durable>): void => {
  const durable = { ...(disks.get(actor.id) ?? diskOf(actor)), ...changes }
  disks.set(actor.id, durable)
  oracles.persisted(actor.id, durable)
}
export const recordSend = (actor: Actor, to: Actor, message: Message, durable = diskOf(actor)): void =>
  oracles.sent(machineOf(actor, durable), to.id, message)
export const expectViolation = (rule: number, words: string): void => {
  expect(violations.map((each) => each.rule)).toContain(rule)
  expect(violations.map((each) => each.message).join('\n')).toContain(words)
}

/** Forms a cluster, and reports its writes to the oracles. */
export async function observedCluster(count = 3): Promise<TestWorld> {
  const cluster = await formed({ count, cluster: { distribution: 'etcd' } })
  for (const actor of cluster.actors) recordWrite(actor, { genesis: null, certified: null })
  return cluster
}

/** Builds a certified plan, and records its signatures on the voters' disks. */
export function certify(
  cluster: TestWorld,
  changes: Partial<CommittedPlan> & { readonly plan: Plan },
): CommittedPlan {
  const base = planIn(cluster.actor(0))
  const certified: CommittedPlan = { ...base, ...changes }
  for (const actor of cluster.actors) {
    const { index, base: hash, plan } = certified
    recordWrite(actor, {
      genesis: diskOf(actor).genesis,
      voting: {
        ...diskOf(actor).voting,
        term: certified.term,
        vote: null,
        accepted: { term: certified.term, index, base: hash, plan, causes: [] },
      },
    })
  }
  violations = []
  return {
    ...certified,
    signatures: cluster.actors.map(({ id }) => ({ node: id, signature: new Uint8Array(16) })),
  }
}
