/** A k3s cluster with A/B slots, one of whose agents is powered off, and the operations that an owner runs in it. */
import type { KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { Command, CommandAnswer } from '../../../src/core/plan/commands.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import { nameOf, type Plan } from '../../../src/core/plan/plan.ts'
import { ROLLOUT_KINDS, rolloutOf } from '../../../src/core/plan/rollout.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, runCommand, statusIn } from '../harness.ts'
import {
  agentsIn,
  k3sSlotCluster,
  OLD,
  powerOn,
  reconcileAllUntil,
  type SlotWorld,
  target,
} from '../os-harness.ts'
import { commandHost } from './command-host.ts'

export interface Site {
  readonly world: SlotWorld
  readonly absent: Actor
  readonly absentName: string
  /** The commands that each machine has begun, in order. */
  readonly ran: Map<Actor, string[]>
  /** The commands that fail on every machine. */
  readonly failing: Set<string>
  /** The machines whose k3s reports something other than success. */
  readonly k3sFacts: Map<Actor, Partial<ObservedDistributionState>>
  plan(): Plan
  status(): StatusDocument
  send(command: Command): CommandAnswer
  until(isTrue: () => boolean): void
  /** Runs the cluster until every rollout has only machines left that are off. */
  settle(): void
  /** Sends a command that must be accepted, and lets the cluster settle. */
  complete(command: Command): void
  bringBack(agent?: Actor): void
}

export async function siteWithAbsentAgent(count = 4, version: string | null = 'v1.30.0+k3s1'): Promise<Site> {
  return siteOf(await k3sSlotCluster(count, version, OLD, { servers: 3 }))
}

export function siteOf(world: SlotWorld): Site {
  const absent = defined(agentsIn(world)[0])
  const ran = new Map(world.actors.map((actor): [Actor, string[]] => [actor, []]))
  const failing = new Set<string>()
  const k3sFacts = new Map<Actor, Partial<ObservedDistributionState>>()
  const runHost = commandHost(
    world,
    (actor, { words }) => ran.get(actor)?.push(words.join(' ')),
    (_, { words }) => (failing.has(words.join(' ')) ? 'exit code 1' : null),
  )
  const plan = (): Plan =>
    world.actors.map(planIn).reduce((newest, one) => (one.index > newest.index ? one : newest)).plan
  const isOn = (id: string): boolean => world.actors.some((actor) => actor.id === id && actor.isOn)
  const hasWork = (): boolean => {
    const { act, datastore, errand } = plan()
    const left = [
      ...ROLLOUT_KINDS.flatMap((kind) => rolloutOf(plan(), kind)?.left ?? []),
      ...(errand?.queued ?? []).flatMap((queued) => queued.left),
    ]
    return act !== null || datastore.members.length < 3 || left.some(isOn)
  }
  const site: Site = {
    world,
    absent,
    absentName: nameOf(plan(), absent.id),
    ran,
    failing,
    k3sFacts,
    plan,
    status: () => statusIn(world, leaderOf(world)),
    send: (command) => runCommand(world, leaderOf(world), command),
    until: (isTrue) =>
      reconcileAllUntil(
        world,
        () => {
          for (const actor of world.actors) runHost(actor)
          return isTrue()
        },
        (actor) => k3sFacts.get(actor) ?? {},
      ),
    settle() {
      site.until(() => !hasWork())
      world.pass(3_000)
    },
    complete(command) {
      const { ok, message } = site.send(command)
      if (!ok) throw new Error(`${command.verb} was refused: ${message}`)
      site.settle()
    },
    bringBack: (agent = absent) => powerOn(world, agent),
  }
  site.until(() => world.actors.every((actor) => actor.state.distribution.ready))
  world.switchOff(absent)
  world.pass(30_000)
  return site
}

export const changeK3s = (site: Site, changes: Partial<KubernetesSettings>): Command => ({
  verb: 'config',
  settings: { k3s: { ...defined(site.plan().settings.k3s), ...changes } },
  acceptDowntime: false,
})

export const addArgument = (site: Site, argument: string): Command => {
  const { agent } = defined(site.plan().settings.k3s)
  return changeK3s(site, { agent: { ...agent, args: [...agent.args, argument] } })
}

export const upgradeK3s = (site: Site, minor: number): Command =>
  changeK3s(site, { version: `v1.${minor}.0+k3s1` })

export const upgradeOs = (image: string, canary = 0): Command => ({
  verb: 'upgrade',
  target: target(image),
  policy: { ...DEFAULT_ROLLOUT_POLICY, canary },
})

export const runAll = (name: string): Extract<Command, { verb: 'run-all' }> => ({
  verb: 'run-all',
  words: [name],
  reboots: false,
  drains: false,
  timeoutMs: 600_000,
  acceptDowntime: false,
})

export const ROTATE: Command = { verb: 'rotate', acceptDowntime: false }

export const restore = (site: Site): Command => ({
  verb: 'restore',
  node: leaderOf(site.world).id,
  backup: site.plan().era,
})
