/** Tests format levels by running the real core of the previous release alongside this one. */
import { describe, expect, test } from 'vitest'
import * as z from 'zod'
import { PREVIOUS_RELEASE } from '../../lab/machines/released.ts'
import { type Core, CURRENT_CORE, coreOf, PREVIOUS_COMMIT } from '../../sim/engine/releases.ts'
import { encode } from '../../src/core/base/codec.ts'
import { nodeId } from '../../src/core/base/ids.ts'
import { FIELD_LEVELS, MAX_FORMAT_LEVEL, requiredFormatLevel } from '../../src/core/base/levels.ts'
import { effectiveHeartbeatInterval } from '../../src/core/kubernetes/etcd-heartbeat.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { factoryResetIdOf, RESET_ID_UNKNOWN } from '../../src/core/membership/factory-reset.ts'
import { settingsOf } from '../../src/core/old-formats/plan.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import { HISTORY_MAX, RECENT_COMMANDS_MAX } from '../../src/core/plan/plan.ts'
import { decodeMessage } from '../../src/core/protocol.ts'
import {
  type Actor,
  createWorld,
  followersOf,
  formed,
  genesisIn,
  isFormed,
  leaderOf,
  logged,
  planIn,
  runCommand,
  sendCommand,
  sent,
  statusIn,
  type TestWorld,
} from './harness.ts'
import { agentsOf, configure, orderOf, reconcile, running } from './k3s-harness.ts'
import { type SlotWorld, slotCluster, upgrade } from './os-harness.ts'

const AT_LEVEL_15 = coreOf('level-15')
const TOO_OLD = coreOf('too-old')
const RAISE = { verb: 'raise', level: MAX_FORMAT_LEVEL } as const
const LEVEL_16_SETTINGS = { failoverAfterMs: 20_000, operators: [nodeId('boss')], readers: [nodeId('guest')] }
const planOf = (world: TestWorld) => planIn(leaderOf(world)).plan

function resultOf(
  world: TestWorld,
  command: Command,
  why: string | null = null,
  at = leaderOf(world),
): string {
  const { ok, message } = runCommand(world, at, command, { why })
  return ok ? 'ok' : message
}

function install(world: TestWorld, actors: readonly Actor[], core: Core = CURRENT_CORE): void {
  for (const actor of actors) {
    world.switchOff(actor)
    actor.core = core
    world.switchOn(actor)
    reconcile(world)
    world.pass(10_000)
  }
}

const releaseProblemsOn = (world: TestWorld, actor: Actor) =>
  statusIn(world, actor).problems.filter(({ message }) => message.includes('is too old'))

describe('a new cluster', () => {
  test('starts at the newest format level, although its genesis keeps the first level', async () => {
    const world = await running({ count: 3, cluster: LEVEL_16_SETTINGS })
    expect(planOf(world)).toMatchObject({ level: MAX_FORMAT_LEVEL, settings: LEVEL_16_SETTINGS })
    expect(sent(leaderOf(world), 'offer')[0]?.causes.map(({ what }) => what.kind)).toEqual(['level', 'lead'])
    expect(requiredFormatLevel('settings', genesisIn(world.actor(0)).genesis.settings)).toBe(15)
  })

  test('admits a machine whose muster release is too old only after muster is updated on that machine', async () => {
    const world = await formed({
      count: 2,
      expect: 1,
      off: (i) => i === 1,
      core: (i) => (i === 1 ? TOO_OLD : CURRENT_CORE),
    })
    const [server, old] = [world.actor(0), world.actor(1)]
    world.switchOn(old)
    world.pass(60_000)
    expect(genesisIn(old).id).toBe(genesisIn(server).id)
    expect(releaseProblemsOn(world, server)).toMatchObject([
      { hint: expect.stringContaining('host-1 to 0.10.0') },
    ])
    expect(releaseProblemsOn(world, old)).toMatchObject([{ hint: expect.stringContaining('to 0.10.0') }])
    expect(resultOf(world, { verb: 'approve', node: old.id, as: 'agent' })).toContain('its muster is too old')
    install(world, [old])
    expect(planOf(world).members).toHaveLength(2)
    for (const actor of world.actors) expect(releaseProblemsOn(world, actor)).toEqual([])
  })

  test('forms only once if enough machines of this release and of a too old release start together', async () => {
    const world = await createWorld({ count: 6, expect: 3, core: (i) => (i < 3 ? TOO_OLD : CURRENT_CORE) })
    world.until(() => world.actors.every(({ disk }) => disk?.genesis != null))
    expect(new Set(world.actors.map((actor) => genesisIn(actor).id)).size).toBe(1)
    expect(world.actors.slice(3).flatMap((actor) => sent(actor, 'prepare'))).toEqual([])

    install(world, world.actors.slice(0, 3))
    world.until(() => planOf(world).members.length === 6)
  })
})

test('a new cluster gets its format level and settings after a power cut before its first entry, while a member stays off', async () => {
  const backups = { volumeBackupsMs: 3_600_000 }
  const world = await createWorld({ count: 3, cluster: backups, off: () => true })
  world.drop = (_from, _to, { kind }) => kind === 'poll'
  for (const actor of world.actors) world.switchOn(actor)
  world.until(() => world.actors.every(({ disk }) => disk?.genesis != null))
  for (const actor of world.actors) {
    expect(actor.disk).toMatchObject({ certified: { index: 0 }, voting: { accepted: null } })
    world.switchOff(actor)
  }

  world.drop = () => false
  for (const actor of world.actors.slice(0, 2)) world.switchOn(actor)
  world.until(() => isFormed(world))
  expect(planOf(world)).toMatchObject({ level: MAX_FORMAT_LEVEL, settings: backups })
})

describe('the leader of a cluster with an older format level', () => {
  const reportNoSlots = (world: TestWorld, actors = world.actors): void => {
    for (const actor of actors) world.dispatch(actor, { kind: 'os', observed: null })
    world.pass(30_000)
  }

  test('raises the level while other members still run the previous release, which follows', async () => {
    const world = await formed({ count: 3, core: () => AT_LEVEL_15 })
    install(world, world.actors)
    const leader = leaderOf(world)
    install(world, followersOf(world), coreOf('previous'))
    reportNoSlots(world)

    expect(leaderOf(world)).toBe(leader)
    for (const actor of world.actors) expect(planIn(actor).plan).toMatchObject({ level: 19, raisedFrom: 15 })
    expect(planOf(world).history.at(-1)).toMatchObject({ cause: 'raised', by: { who: 'muster' } })
  })

  test('waits for a member that has not looked at its slots, that is off, or that is too old', async () => {
    const world = await formed({ count: 4, core: () => coreOf('level-18') })
    install(world, world.actors)
    const [agent = world.actor(0)] = agentsOf(world)
    const servers = world.actors.filter((actor) => actor !== agent)
    reportNoSlots(world, servers)
    expect(planOf(world).level).toBe(18)

    world.switchOff(agent)
    world.pass(60_000)
    expect(planOf(world).level).toBe(18)

    install(world, [agent], TOO_OLD)
    reportNoSlots(world)
    expect(planOf(world).level).toBe(18)
    expect(resultOf(world, RAISE)).toContain(`on ${agent.claim.name} is too old for format level 19`)

    install(world, [agent])
    reportNoSlots(world)
    expect(planOf(world).level).toBe(19)
  })

  test('waits until every fallback slot is known to support the level', async () => {
    const world = await slotCluster({ count: 3, core: () => coreOf('level-18') })
    install(world, world.actors)
    const levelAfterReports = (...fallbacks: (number | undefined)[]): number | undefined => {
      for (const [i, [actor, { facts }]] of [...world.slots].entries()) {
        const fallback = fallbacks[i]
        const observed = fallback === undefined ? facts : { ...facts, levels: { fallback, recovery: 15 } }
        world.dispatch(actor, { kind: 'os', observed })
      }
      world.pass(30_000)
      return planOf(world).level
    }

    expect(levelAfterReports(19, 19, undefined)).toBe(18)
    expect(levelAfterReports(19, 19, 18)).toBe(18)
    expect(levelAfterReports(19, 19, 19)).toBe(19)
  })
})

test.each([
  [
    'suggests that muster may be too old if the cluster formed at the newest format level',
    CURRENT_CORE,
    false,
    true,
  ],
  [
    'suggests that muster may be too old if the cluster was raised to the newest format level',
    AT_LEVEL_15,
    true,
    true,
  ],
  ['does not suggest that muster is too old if the cluster has format level 15', AT_LEVEL_15, false, false],
])(
  'the hint about a lost quorum, unlike that about one unreachable machine, %s',
  async (_, core, isRaised, isNamed) => {
    const world = await running({ count: 3, core: () => core })
    install(world, world.actors)
    if (isRaised) expect(resultOf(world, RAISE)).toBe('ok')
    const codesAfterLossOf = (index: number): string[] => {
      world.switchOff(world.actor(index))
      reconcile(world, () => ({ healthy: false }))
      world.pass(60_000)
      const { problems } = statusIn(world, world.actor(0))
      return problems.filter(({ hint }) => hint.includes('too old for format level')).map(({ code }) => code)
    }
    expect(codesAfterLossOf(2)).not.toContain('node.silent.host-2')
    expect(codesAfterLossOf(1).sort()).toEqual(isNamed ? ['datastore-lost', 'leader.none'] : [])
  },
)

test('an updated server forms a quorum with a server that still runs the previous release', async () => {
  const world = await formed({ count: 3, core: () => coreOf('previous') })
  install(world, [world.actor(0), world.actor(1)])
  world.switchOff(world.actor(1))
  world.pass(30_000)
  expect(resultOf(world, { verb: 'config', settings: { maxNodes: 9 }, acceptDowntime: false })).toBe('ok')
})

test('a machine with the previous release joins an updated cluster', async () => {
  const world = await formed({ count: 2, expect: 1, off: (i) => i === 1, core: () => coreOf('previous') })
  install(world, [world.actor(0)])
  world.switchOn(world.actor(1))
  world.pass(120_000)
  expect(planIn(world.actor(1)).plan.members).toHaveLength(2)
})

describe('a cluster of format level 15', () => {
  test('refuses newer settings until an operator raises its level, which needs every machine', async () => {
    const world = await formed({ count: 3, core: () => AT_LEVEL_15 })
    const old = world.actor(2)
    install(world, world.actors)
    expect(resultOf(world, { verb: 'config', settings: LEVEL_16_SETTINGS, acceptDowntime: false })).toContain(
      'needs format level 16',
    )
    world.switchOff(old)
    world.pass(30_000)
    expect(resultOf(world, RAISE)).toContain('version on host-2 is unknown')
    install(world, [old])
    expect(resultOf(world, RAISE)).toBe('ok')
    expect(planIn(old).plan).toMatchObject({ level: MAX_FORMAT_LEVEL, raisedFrom: 15 })
  })

  test('keeps every machine’s k3s configuration unchanged when the format level is raised during a rollout', async () => {
    const world = await running({ count: 3, cluster: LEVEL_16_SETTINGS, core: () => AT_LEVEL_15 })
    install(world, followersOf(world))
    const { k3s } = planOf(world).settings
    const version = 'v1.30.1+k3s1'
    const command = {
      verb: 'config',
      settings: { k3s: k3s && { ...k3s, version } },
      acceptDowntime: false,
    } as const
    const why = `changed: distribution.version to ${version}`
    expect(runCommand(world, leaderOf(world), command, { why, listsSettings: true }).ok).toBe(true)
    resultOf(world, { verb: 'rollout', to: 'pause' })
    install(world, [leaderOf(world)])
    const [orders, settings] = [world.actors.map(orderOf), settingsOf(planOf(world))]
    expect(resultOf(world, RAISE)).toBe('ok')
    const plan = planOf(world)
    expect(plan.settings).toEqual({ ...settings, ...LEVEL_16_SETTINGS })
    expect(plan.history).toContainEqual(expect.objectContaining({ cause: 'configured', version }))
    expect(plan.rollout?.before?.settings.server.env).toEqual({})
    expect(world.actors.map(orderOf)).toEqual(orders)
  })

  test.each(['etcd', 'k3s'] as const)(
    'lengthens the etcd heartbeat interval on a high-latency network if its machines run %s and a mix of muster releases',
    async (distribution) => {
      const k3s = distribution === 'k3s' ? defaultKubernetesSettings() : null
      const world = await createWorld({
        count: 3,
        cluster: { ...LEVEL_16_SETTINGS, servers: 3, distribution, k3s },
        core: (i) => (i === 0 ? AT_LEVEL_15 : CURRENT_CORE),
      })
      // The first leader chooses the cluster's level.
      world.drop = (from, _to, { kind }) =>
        kind === 'poll' && from !== world.actor(0) && planIn(from).index === 0
      for (const actor of world.actors)
        world.dispatch(actor, {
          kind: 'latencies',
          peers: world.actors.filter((other) => other !== actor).map(({ id }) => ({ id, ms: 700 })),
        })
      world.until(() => isFormed(world) && effectiveHeartbeatInterval(settingsOf(planOf(world))) === 1_000)
      const operators = ['reader:guest', 'chief'].map(nodeId)
      expect(resultOf(world, { verb: 'config', settings: { operators, k3s }, acceptDowntime: true })).toBe(
        'ok',
      )
      expect(world.actors.flatMap((actor) => logged(actor, 'message.refused'))).toEqual([])
      install(world, world.actors)
      expect(resultOf(world, RAISE)).toBe('ok')
      expect(planOf(world).settings).toMatchObject({ operators: ['chief'], readers: ['guest'] })
      expect(effectiveHeartbeatInterval(planOf(world).settings)).toBe(1_000)
    },
  )
})

test('the cluster refuses to raise its format level during an OS rollout, and refuses an OS rollback to a muster release that is too old for the raised level', async () => {
  const world = await slotCluster({ count: 3, core: () => AT_LEVEL_15 })
  install(world, world.actors)
  const reportSlots = (fallback: number): void => {
    for (const [actor, slots] of world.slots) {
      slots.facts = { ...slots.facts, levels: { fallback, recovery: null } }
      world.dispatch(actor, { kind: 'os', observed: slots.facts })
    }
    world.pass(5_000)
  }
  reportSlots(15)
  upgrade(world, leaderOf(world), 'good-1', { canary: 1 })
  world.reconcileUntil(() => planOf(world).act !== null)
  expect(resultOf(world, RAISE)).toMatch(/a new OS image waits|during an OS upgrade/)
  world.reconcileUntil(() => planOf(world).os?.state === 'paused')
  expect(resultOf(world, RAISE)).toMatch(/a new OS image waits/)
  resultOf(world, { verb: 'rollout', to: 'resume' })
  world.reconcileUntil(() => planOf(world).os?.moved.length === 3)
  reportSlots(15)
  for (const actor of world.actors)
    expect(statusIn(world, actor).nodes.map(({ os }) => os.levels?.fallback)).toEqual([15, 15, 15])
  expect(resultOf(world, RAISE)).toBe('ok')
  const back = { verb: 'rollout', to: 'rollback' } as const
  expect(resultOf(world, back)).toContain('the previous image of host-0, host-1, host-2 is not known')
  reportSlots(MAX_FORMAT_LEVEL)
  expect(resultOf(world, back)).toBe('ok')
})

describe('an OS rollback', () => {
  const ROLLBACK = { verb: 'rollout', to: 'rollback' } as const

  async function updatedCluster(): Promise<SlotWorld> {
    const world = await slotCluster({ count: 3, core: () => coreOf('level-18') })
    install(world, world.actors)
    reportFallback(world, 18)
    return world
  }

  function upgradeAll(world: SlotWorld): void {
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => planOf(world).os?.moved.length === world.actors.length)
  }

  function reportFallback(world: SlotWorld, fallback: number): void {
    for (const [actor, slots] of world.slots) {
      slots.facts = { ...slots.facts, levels: { fallback, recovery: null } }
      world.dispatch(actor, { kind: 'os', observed: slots.facts })
    }
    world.pass(30_000)
  }

  /** The next leader has no report about the slots of the machine that is lost. */
  function loseLeader(world: SlotWorld): void {
    world.switchOff(leaderOf(world))
    world.pass(60_000)
  }

  test('still works while a machine is off, after the leader has raised the format level', async () => {
    const world = await updatedCluster()
    upgradeAll(world)
    reportFallback(world, 19)
    expect(planOf(world).raisedFrom).toBe(18)

    loseLeader(world)
    expect(resultOf(world, ROLLBACK)).toBe('ok')
  })

  test.each([
    ['works if an operator raised the level before the upgrade', true, 'ok'],
    ['is refused if an operator raised the level after the upgrade', false, 'is not known to support'],
  ])('with a machine that is off %s', async (_, isRaisedFirst, result) => {
    const world = await updatedCluster()
    if (!isRaisedFirst) upgradeAll(world)
    expect(resultOf(world, RAISE)).toBe('ok')
    if (isRaisedFirst) upgradeAll(world)
    reportFallback(world, 19)

    loseLeader(world)
    expect(resultOf(world, ROLLBACK)).toContain(result)
  })

  test('is refused if the previous image supports the cluster’s level, but cannot talk to this release', async () => {
    const world = await updatedCluster()
    upgradeAll(world)

    expect(planOf(world).level).toBe(18)
    expect(resultOf(world, ROLLBACK)).toContain('not known to support format level 19')
  })
})

test('a machine that runs the recovery system of the previous release at format level 15 counts as down', async () => {
  const recovering = new Set<number>()
  const world = await formed({
    count: 3,
    core: () => AT_LEVEL_15,
    settings: () => ({ allowEphemeral: true }),
    fallbackBoot: (i) => (recovering.has(i) ? { code: 'boot.recovery', message: 'it fell', hint: '' } : null),
  })
  install(world, world.actors)
  const [machine = world.actor(0)] = followersOf(world)
  recovering.add(world.actors.indexOf(machine))
  install(world, [machine], coreOf('previous'))
  world.pass(60_000)

  const shown = statusIn(world, leaderOf(world)).nodes.find(({ id }) => id === machine.id)
  expect(shown).toMatchObject({ alive: false, inRecovery: true })
})

describe('the record that a machine was removed for a factory reset', () => {
  const MARK = '0123abcd'
  function overflowHistory(world: TestWorld): void {
    for (let i = 0; i < HISTORY_MAX; i++)
      expect(resultOf(world, { verb: 'config', settings: { maxNodes: 10 + i }, acceptDowntime: false })).toBe(
        'ok',
      )
  }

  test.each([
    ['an agent', agentsOf],
    ['a server', followersOf],
  ])('is kept for %s after the removal is pruned from the cluster history', async (_, which) => {
    const world = await formed({ count: 4 })
    world.pass(10_000)
    const [{ id } = world.actor(0)] = which(world)
    expect(resultOf(world, { verb: 'remove', node: id, reset: MARK })).toBe('ok')
    world.pass(10_000)
    overflowHistory(world)
    expect(factoryResetIdOf(planOf(world), id)).toBe(MARK)
  })

  test.each([
    ['kept despite history pruning if the cluster was raised from format level 15', true, MARK],
    ['lost through history pruning if the cluster stays at format level 15', false, RESET_ID_UNKNOWN],
  ])('is %s', async (_, isRaised, mark) => {
    const world = await formed({ count: 4, core: () => AT_LEVEL_15 })
    const [{ id } = world.actor(0)] = agentsOf(world)
    resultOf(world, { verb: 'remove', node: id }, `factory reset ${MARK}: full`)
    install(world, world.actors)
    expect(factoryResetIdOf(planOf(world), id)).toBe(MARK)
    if (isRaised) resultOf(world, RAISE)
    overflowHistory(world)
    expect(factoryResetIdOf(planOf(world), id)).toBe(mark)
  })
})

test('decoding a peer message drops unknown fields, but fails if an unknown field is inside a signed plan', async () => {
  const world = await formed({ count: 3 })
  world.pass(3_000)
  const [follower = world.actor(0)] = followersOf(world)
  const beat = sent(follower, 'beat').find(({ facts }) => facts !== null)
  expect(decodeMessage(encode({ ...beat, later: 1, facts: { ...beat?.facts, later: [2] } }))).toEqual(beat)
  const certified = planIn(follower)
  const plan = { ...certified.plan, later: 1 }
  expect(() => decodeMessage(encode({ kind: 'plan.share', certified: { ...certified, plan } }))).toThrow(
    'later',
  )
})

/** Lists all keys and variants of a schema, named as in the table of format levels. */
function pathsOf(schema: unknown, path: string): string[] {
  if (typeof schema !== 'object' || schema === null) return []
  const { properties = {}, items, anyOf = [], oneOf = [] } = schema as z.core.JSONSchema.BaseSchema
  const tag = properties.verb ?? properties.kind
  const name =
    typeof tag === 'object' && /^(message|command|cause)$/.test(path) ? `${path}.${tag.const}` : path
  const roots: Record<string, string> = {
    plan: 'plan',
    rest: 'plan',
    history: 'plan.history',
    what: 'cause',
    command: 'command',
    settings: name.includes('rollout') ? 'settings.k3s' : 'settings',
  }
  return [
    name,
    ...[items, ...anyOf, ...oneOf].flatMap((inner) => pathsOf(inner, name)),
    ...Object.entries(properties).flatMap(([key, inner]) => pathsOf(inner, roots[key] ?? `${name}.${key}`)),
  ]
}

test('the simulator and the end-to-end tests check compatibility against the same previous release', () => {
  expect(PREVIOUS_COMMIT).toBe(PREVIOUS_RELEASE)
})

test('a format level is declared for every stored field that was added since the previous release', () => {
  const previous = coreOf('previous')
  const known = ({ durableSchema }: Core): string[] =>
    pathsOf(z.toJSONSchema(durableSchema, { io: 'input', unrepresentable: 'any' }), 'state')
  const before = new Set(known(previous))
  expect(before).toContain('plan.missedRotations')

  const added = [...new Set(known(CURRENT_CORE))].filter((path) => !before.has(path))
  const isTopmost = (path: string): boolean => !added.some((other) => path.startsWith(`${other}.`))
  const declared = Object.entries(FIELD_LEVELS).filter(
    ([path, level]) => level > previous.level && isTopmost(path),
  )
  expect(added.filter(isTopmost).sort()).toEqual(declared.map(([path]) => path).sort())
})

test('agents receive the updated list of an app’s container image archives without a rollout', async () => {
  const world = await running({ count: 4 })
  const add = { sha256: 'a'.repeat(64), size: 1, images: ['shop:1'], architectures: ['amd64'] }
  for (const app of ['shop', 'till', 'shop'])
    expect(resultOf(world, { verb: 'archives', app, add, drop: [] })).toBe('ok')
  expect(planOf(world)).toMatchObject({ archives: [{ app: 'till' }, { app: 'shop' }], rollout: null })
  resultOf(world, { verb: 'archives', app: 'till', add: null, drop: [add.sha256] })
  configure(world, { version: 'v1.30.4+k3s1' })
  world.pass(10_000)
  expect(agentsOf(world).map((agent) => planIn(agent).plan.archives)).toEqual([[{ ...add, app: 'shop' }]])
})

test('servers and agents of the previous release follow a leader that skips indexes to drain the command window', async () => {
  const previous = coreOf('previous')
  const world = await formed({ count: 4, cluster: { distribution: 'none' }, core: () => previous })
  install(world, world.actors)
  const leader = leaderOf(world)
  install(
    world,
    world.actors.filter((actor) => actor !== leader),
    previous,
  )
  const command = { verb: 'config', settings: { maxNodes: 10 }, acceptDowntime: false } as const
  world.drop = (_from, _to, { kind }) => kind === 'signed'
  for (let i = 0; i < RECENT_COMMANDS_MAX; i++) sendCommand(world, leader, command)
  world.drop = () => false
  world.pass(5_000)
  const { index } = planIn(leader)
  expect(resultOf(world, command)).toBe('ok')
  expect(planIn(leader).index).toBeGreaterThan(index + 1)
  world.until(() => world.actors.every((actor) => planIn(actor).index === planIn(leader).index))
})
