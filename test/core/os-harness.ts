/** A test cluster whose machines have fake A/B slots and carry out OS actions immediately. */

import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { isRefusal } from '../../src/core/plan/changes/refusal.ts'
import { controlRollout, type RolloutControlCommand } from '../../src/core/plan/changes/rollout-control.ts'
import type { Command, CommandAnswer } from '../../src/core/plan/commands.ts'
import {
  DEFAULT_ROLLOUT_POLICY,
  type ObservedOsState,
  type OsRelease,
  type OsRollout,
  type OsSpec,
  type RolloutPolicy,
} from '../../src/core/plan/os.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import { defined } from '../defined.ts'
import {
  type Actor,
  formed,
  leaderOf,
  planIn,
  sendCommand,
  type TestWorld,
  type WorldOptions,
} from './harness.ts'
import { reconcile as reconcileK3s } from './k3s-harness.ts'

export const OLD = 'good-0'

export const target = (digest: string): OsRelease => ({
  version: digest,
  images: [{ digest, arch: null, size: 1, source: `oci:${digest}`, signature: null }],
})

interface Slots {
  facts: ObservedOsState
  armed: { readonly attempt: number; readonly digest: string } | null
  /** The image that boots if no trial boot is armed. */
  next: ObservedOsState['booted']
  /** The default image before the last confirmation. */
  former: ObservedOsState['booted']
  done: string
}

export interface SlotWorld extends TestWorld {
  readonly slots: ReadonlyMap<Actor, Slots>
  /** Images that fail their trial boot, with the reason. */
  readonly bad: Map<string, string>
  /** Machines that cannot be drained, with the reason. */
  readonly undrainable: Map<Actor, string>
  /** Machines that ignore an order to reboot. */
  readonly ignoresReboot: Set<Actor>
  /** Machines that keep failing to arm a trial boot, with the reason. */
  readonly failing: Map<Actor, string>
  /** Makes every machine carry out its most recently requested OS action. */
  reconcile(): void
  reconcileUntil(isTrue: () => boolean): void
  readonly boots: Actor[]
}

const FACTS: ObservedOsState = {
  engine: 'test',
  booted: { slot: 'active', digest: OLD, version: OLD },
  staged: null,
  isReversible: false,
  fetched: null,
  isInWindow: true,
  drained: null,
  armed: null,
  armedVersion: null,
  trial: null,
  isOrdered: true,
  isLeaving: false,
  trialForMs: 0,
  failedCheck: null,
  fallback: null,
  problem: null,
}

export const osOrderOf = (actor: Actor): OsSpec | null =>
  actor.effects.findLast((effect) => effect.kind === 'os')?.spec ?? null

/** Forms a cluster with A/B slots. `first` is the digest of the running image, or null if it is unknown. */
export async function slotCluster(options: WorldOptions, first: string | null = OLD): Promise<SlotWorld> {
  const world = await formed({ ...options, claim: (i) => ({ name: `host-${i}`, ...options.claim?.(i) }) })
  world.until(() =>
    world.actors.every((actor) => !actor.isOn || planIn(actor).plan.members.length === options.count),
  )
  const next = { slot: 'active', digest: first, version: first }
  const slots = new Map<Actor, Slots>(
    world.actors.map((actor) => [
      actor,
      { facts: { ...FACTS, booted: next }, armed: null, next, former: next, done: '' },
    ]),
  )
  const bad = new Map<string, string>()
  const undrainable = new Map<Actor, string>()
  const ignoresReboot = new Set<Actor>()
  const failing = new Map<Actor, string>()
  const boots: Actor[] = []

  const tell = (actor: Actor, changes: Partial<ObservedOsState>): void => {
    const slot = slots.get(actor)
    if (slot === undefined) throw new RangeError(`${actor.name} has no slots`)
    slot.facts = { ...slot.facts, ...changes }
    if (actor.isOn) world.dispatch(actor, { kind: 'os', observed: slot.facts })
  }

  const reboot = (actor: Actor, slot: Slots): void => {
    boots.push(actor)
    world.switchOff(actor)
    world.pass(20_000)
    const { armed } = slot
    slot.armed = null
    const error = armed === null ? undefined : bad.get(armed.digest)
    const tried = armed !== null && error === undefined ? armed.digest : null
    slot.facts = {
      ...slot.facts,
      booted: tried === null ? slot.next : { slot: 'active', digest: tried, version: tried },
      isReversible: false,
      drained: null,
      armed: null,
      trial: armed !== null && error === undefined ? armed.attempt : null,
      fallback:
        armed !== null && error !== undefined
          ? { attempt: armed.attempt, reason: error }
          : slot.facts.fallback,
    }
    actor.effects.length = 0
    world.switchOn(actor)
    tell(actor, {})
  }

  const workOf = (actor: Actor): void => {
    const slot = slots.get(actor)
    const order = osOrderOf(actor)
    if (slot === undefined || order === null || !actor.isOn) return
    const { step, number, target: wanted } = order
    const done = `${number} ${JSON.stringify(step)}`
    if (slot.done === done) return
    slot.done = done
    switch (step.kind) {
      case 'stage':
        slot.armed = null
        tell(actor, { staged: number, drained: null, armed: null })
        return
      case 'drain': {
        const why = undrainable.get(actor)
        if (why !== undefined) {
          tell(actor, { fallback: { attempt: step.attempt, reason: why } })
          return
        }
        const error = failing.get(actor)
        if (error !== undefined) {
          slot.done = ''
          tell(actor, { problem: error })
          return
        }
        if (wanted === null) slot.next = slot.former
        else slot.armed = { attempt: step.attempt, digest: wanted.images[0]?.digest ?? '' }
        tell(actor, { drained: step.attempt, armed: slot.armed?.attempt ?? null, problem: null })
        return
      }
      case 'reboot':
        if (!ignoresReboot.has(actor)) reboot(actor, slot)
        return
      case 'confirm':
        slot.former = slot.next
        slot.next = slot.facts.booted
        tell(actor, { trial: null, fallback: null, isReversible: true })
        return
      case 'rollback':
        bad.set(slot.facts.booted.digest ?? '', step.reason)
        slot.armed = { attempt: step.attempt, digest: slot.facts.booted.digest ?? '' }
        reboot(actor, slot)
        return
      case 'rest':
        if (slot.armed === null) return
        slot.armed = null
        tell(actor, { drained: null, armed: null })
        return
      case 'refuse':
        slot.armed = null
        tell(actor, {
          ...{ drained: null, armed: null, armedVersion: null },
          fallback: { attempt: step.attempt, reason: step.reason },
        })
        return
      case 'disown':
      case 'wait':
        return
    }
  }

  const slotWorld: SlotWorld = {
    ...world,
    get now() {
      return world.now
    },
    set now(now) {
      world.now = now
    },
    get drop() {
      return world.drop
    },
    set drop(drop) {
      world.drop = drop
    },
    slots,
    bad,
    undrainable,
    ignoresReboot,
    failing,
    boots,
    reconcile: () => {
      for (const actor of world.actors) workOf(actor)
    },
    reconcileUntil: (isTrue) => {
      for (let i = 0; !isTrue(); i++) {
        if (i > 4_000) throw new Error('waited in vain')
        slotWorld.reconcile()
        world.pass(500)
      }
    },
  }
  for (const actor of world.actors) tell(actor, {})
  world.pass(12_000)
  return slotWorld
}

/** Runs a command, and returns 'ok' or the reason for the refusal. */
export function command(world: TestWorld, server: Actor, given: Command): string {
  const { ok, message } = answerTo(world, server, given)
  return ok ? 'ok' : message
}

export function answerTo(world: TestWorld, server: Actor, given: Command): CommandAnswer {
  const answer = sendCommand(world, server, given)
  world.pass(3_000)
  return defined(answer())
}

export const upgrade = (
  world: TestWorld,
  server: Actor,
  digest: string,
  policy: Partial<RolloutPolicy> = {},
): string =>
  command(world, server, {
    verb: 'upgrade',
    target: target(digest),
    policy: { ...DEFAULT_ROLLOUT_POLICY, ...policy },
  })

/** Forms a k3s cluster with A/B slots. If `version` is null, the OS image determines the k3s version. */
export async function k3sSlotCluster(
  count: number,
  version: string | null = 'v1.30.0+k3s1',
  first: string | null = OLD,
  settings: { readonly address?: string; readonly servers?: 3 } = {},
): Promise<SlotWorld> {
  const cluster = {
    ...settings,
    distribution: 'k3s',
    k3s: { ...defaultKubernetesSettings(), version },
  } as const
  const world = await slotCluster({ count, cluster }, first)
  reconcileAllUntil(world, () => {
    const { act, datastore } = planIn(world.actor(0)).plan
    return datastore.members.length === 3 && act === null
  })
  return world
}

/** Runs the fake OS and k3s until the condition holds. For `except`, see {@link reconcileK3s}. */
export function reconcileAllUntil(
  world: SlotWorld,
  isTrue: () => boolean,
  except?: Parameters<typeof reconcileK3s>[1],
): void {
  for (let i = 0; !isTrue(); i++) {
    if (i > 2_000) throw new Error('waited in vain')
    world.reconcile()
    reconcileK3s(world, except)
    world.pass(500)
  }
}

/** Returns the rollout after an operator's command, or the reason for the refusal. */
export function rolloutAfter(
  plan: Plan,
  to: RolloutControlCommand,
  limits: Partial<RolloutPolicy> = {},
  restoresSnapshot = false,
): OsRollout | string {
  const changes = controlRollout(plan, {
    to,
    kind: 'os',
    limits,
    ...(restoresSnapshot && { restoreSnapshot: true }),
  })
  if (isRefusal(changes)) return changes.refused
  if (changes.os == null) throw new Error('it changes no rollout of an image')
  return changes.os
}

/** Changes what a machine's host reports about its slots. */
export function reportSlots(world: SlotWorld, actor: Actor, changes: Partial<ObservedOsState>): void {
  const slot = defined(world.slots.get(actor))
  slot.facts = { ...slot.facts, ...changes }
  world.dispatch(actor, { kind: 'os', observed: slot.facts })
}

export const serversIn = (world: TestWorld): Actor[] =>
  world.actors.filter(({ id }) => planIn(leaderOf(world)).plan.voters.includes(id))

export const agentsIn = (world: TestWorld): Actor[] =>
  world.actors.filter((actor) => !serversIn(world).includes(actor))

export const osIn = (world: SlotWorld) => planIn(leaderOf(world)).plan.os

export const bootedBy = (world: SlotWorld, actor: Actor): string | null | undefined =>
  world.slots.get(actor)?.facts.booted.digest

export const isOver = (world: SlotWorld): boolean => {
  const leader = world.actors.find(({ isOn, state }) => isOn && state.replication.leadership !== null)
  if (leader === undefined) return false
  const { plan } = planIn(leader)
  return plan.os !== null && plan.members.every(({ id }) => plan.os?.moved.includes(id))
}

/** Forms a cluster, and starts an upgrade to the image good-1. */
export async function upgrading(options: WorldOptions, policy?: Partial<RolloutPolicy>): Promise<SlotWorld> {
  const world = await slotCluster(options)
  upgrade(world, leaderOf(world), 'good-1', policy)
  return world
}

/** Returns three servers, one of which has just started a trial boot. */
export async function inTrialBoot(
  policy?: Partial<RolloutPolicy>,
): Promise<{ world: SlotWorld; server: Actor }> {
  const world = await upgrading({ count: 3 }, policy)
  world.reconcileUntil(() => world.boots.length === 1)
  return { world, server: defined(world.boots[0]) }
}

export function powerOn(world: SlotWorld, actor: Actor): void {
  world.switchOn(actor)
  reportSlots(world, actor, {})
}
