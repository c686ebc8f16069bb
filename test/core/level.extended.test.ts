/** Tests format levels by running the real cores of earlier releases alongside this one. */
import { describe, expect, test } from 'vitest'
import * as z from 'zod'
import { LEVEL_15_RELEASE, PREVIOUS_RELEASE } from '../../lab/machines/released.ts'
import { type Core, CURRENT_CORE, coreOf, RELEASES } from '../../sim/engine/releases.ts'
import { encode } from '../../src/core/base/codec.ts'
import { nodeId } from '../../src/core/base/ids.ts'
import { FIELD_LEVELS, levelOf, MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { effectiveHeartbeatInterval } from '../../src/core/kubernetes/etcd-heartbeat.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { factoryResetIdOf, RESET_ID_UNKNOWN } from '../../src/core/membership/factory-reset.ts'
import { settingsOf } from '../../src/core/old-formats/plan.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import { DATA_DAMAGED } from '../../src/core/plan/datastore-alarms.ts'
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
import { slotCluster, upgrade } from './os-harness.ts'

const OLDEST = coreOf('oldest')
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

describe('a new cluster', () => {
  test('starts at the newest format level, although its genesis stays readable by muster 0.2.0', async () => {
    const world = await running({ count: 3, cluster: LEVEL_16_SETTINGS })
    expect(planOf(world)).toMatchObject({ level: MAX_FORMAT_LEVEL, settings: LEVEL_16_SETTINGS })
    expect(sent(leaderOf(world), 'offer')[0]?.causes.map(({ what }) => what.kind)).toEqual(['level', 'lead'])
    const { id: _, ...certified } = genesisIn(world.actor(0))
    expect(OLDEST.messageSchema.safeParse({ kind: 'genesis.share', certified }).success).toBe(true)
  })

  test('admits a machine whose muster release is too old for the cluster’s format level only after muster is updated on that machine', async () => {
    const world = await formed({
      count: 2,
      expect: 1,
      off: (i) => i === 1,
      core: (i) => (i === 1 ? OLDEST : CURRENT_CORE),
    })
    const [server, old] = [world.actor(0), world.actor(1)]
    world.switchOn(old)
    world.pass(60_000)
    expect(genesisIn(old).id).toBe(genesisIn(server).id)
    expect(JSON.stringify(statusIn(world, server).problems)).toContain(`format level ${MAX_FORMAT_LEVEL}`)
    expect(JSON.stringify(statusIn(world, old).problems)).toContain('release.too-new')
    expect(resultOf(world, { verb: 'approve', node: old.id, as: 'agent' })).toContain('its muster is too old')
    install(world, [old])
    expect(planOf(world).members).toHaveLength(2)
    for (const actor of world.actors)
      expect(JSON.stringify(statusIn(world, actor).problems)).not.toContain('format level')
  })
})

describe('after a power cut between bootstrap and the first Raft log entry,', () => {
  const BACKUPS = { volumeBackupsMs: 3_600_000 }

  /** Cuts the power of the three initial members. The last one stays off. */
  async function cutPower(cores: readonly Core[], { losesLevels = false } = {}): Promise<TestWorld> {
    const world = await createWorld({
      count: 3,
      cluster: BACKUPS,
      core: (i) => cores[i] ?? CURRENT_CORE,
      off: () => true,
    })
    world.drop = (_from, _to, { kind }) => kind === 'poll'
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.every(({ disk }) => disk?.genesis != null))
    for (const actor of world.actors) {
      expect(actor.disk).toMatchObject({ certified: { index: 0 }, voting: { accepted: null } })
      world.switchOff(actor)
      if (losesLevels) actor.bootstrapLevels = []
    }
    world.drop = () => false
    for (const actor of world.actors.slice(0, 2)) world.switchOn(actor)
    world.until(() => isFormed(world))
    return world
  }

  test.each(['present', 'previous', '0.7.0'] as const)(
    'the cluster still gets its initial format level and settings while a member that runs the %s release of muster stays powered off',
    async (release) => {
      const world = await cutPower([CURRENT_CORE, CURRENT_CORE, coreOf(release)])
      expect(planOf(world)).toMatchObject({ level: coreOf(release).level, settings: BACKUPS })
    },
  )

  test('the leader delays writing the first entry while a member’s supported format level is unknown', async () => {
    const world = await cutPower([], { losesLevels: true })
    world.pass(30_000)
    expect(planIn(leaderOf(world)).index).toBe(0)
    install(world, [leaderOf(world), world.actor(2)])
    expect(planOf(world)).toMatchObject({ level: MAX_FORMAT_LEVEL, settings: BACKUPS })
  })

  test.each([
    ['a powered-off member runs muster 0.2.0', [CURRENT_CORE, CURRENT_CORE, OLDEST], false],
    ['the leader cannot learn which level a powered-off member supports', [], true],
    ['all machines ran muster 0.3.0 during bootstrap', Array<Core>(3).fill(coreOf('0.3.0')), false],
  ])('the cluster starts at the older format level 15 if %s', async (_, cores, losesLevels) => {
    const world = await cutPower(cores, { losesLevels })
    world.pass(90_000)
    expect(logged(leaderOf(world), 'level.founders-unknown')).toHaveLength(losesLevels ? 1 : 0)
    install(world, world.actors.toReversed())
    expect(levelOf(planOf(world))).toBe(15)
    expect(resultOf(world, RAISE)).toBe('ok')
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
    OLDEST,
    true,
    true,
  ],
  ['does not suggest that muster is too old if the cluster has format level 15', OLDEST, false, false],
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

describe('a cluster formed by muster 0.2.0', () => {
  test('refuses to raise its format level until every machine reports a new enough muster release', async () => {
    const world = await formed({ count: 3, core: (i) => (i === 2 ? OLDEST : CURRENT_CORE) })
    const [first, old] = [world.actor(0), world.actor(2)]
    expect(resultOf(world, RAISE, null, first)).toContain(
      `on host-2 is too old for format level ${MAX_FORMAT_LEVEL}`,
    )
    install(world, world.actors)
    expect(resultOf(world, { verb: 'config', settings: LEVEL_16_SETTINGS, acceptDowntime: false })).toContain(
      'needs format level 16',
    )
    for (const { disk } of world.actors) expect(OLDEST.durableSchema.safeParse(disk).success).toBe(true)
    world.switchOff(old)
    world.pass(30_000)
    expect(resultOf(world, RAISE)).toContain('version on host-2 is unknown')
    install(world, [old])
    expect(resultOf(world, RAISE)).toBe('ok')
    expect(planIn(old).plan).toMatchObject({ level: MAX_FORMAT_LEVEL, raisedFrom: 15 })
  })

  test('keeps every machine’s k3s configuration unchanged when the format level is raised during a rollout', async () => {
    const world = await running({ count: 3, cluster: LEVEL_16_SETTINGS, core: () => OLDEST })
    install(world, followersOf(world))
    const { k3s } = planOf(world).settings
    const version = 'v1.30.1+k3s1'
    const command = {
      verb: 'config',
      settings: { k3s: k3s && { ...k3s, version } },
      acceptDowntime: false,
    } as const
    expect(resultOf(world, command, `changed: distribution.version to ${version}`)).toBe('ok')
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
        core: (i) => (i === 0 ? OLDEST : CURRENT_CORE),
      })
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

  test('detects a server’s damaged datastore even if that server and the leader run different muster releases', async () => {
    for (const isLeaderOld of [true, false]) {
      const world = await running({ count: 3, core: () => OLDEST })
      if (!isLeaderOld) install(world, world.actors)
      const [server = world.actor(0)] = followersOf(world)
      install(world, [server], isLeaderOld ? CURRENT_CORE : OLDEST)
      const problems = [{ code: DATA_DAMAGED, severity: 'error', message: 'torn', hint: 'wait' }] as const
      reconcile(world, (actor) => (actor === server ? { healthy: false, problems } : {}))
      world.pass(5_000)
      expect([...leaderOf(world).state.membership.damagedSince.keys()]).toEqual([server.id])
    }
  })
})

test('the cluster refuses to raise its format level during an OS rollout, and refuses an OS rollback to a muster release that is too old for the raised level', async () => {
  const world = await slotCluster({ count: 3, core: () => OLDEST })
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
    const world = await formed({ count: 4, core: () => OLDEST })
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

test('the simulator and the end-to-end tests check compatibility against the same earlier muster releases', () => {
  expect(RELEASES).toMatchObject({
    previous: { commit: PREVIOUS_RELEASE },
    oldest: { commit: LEVEL_15_RELEASE },
  })
})

test.each([
  // This plan change and this command raise the format level, so they must be valid at the lower level.
  ['oldest', ['cause.level', 'command.raise']],
  // muster 0.3.0 drops unknown keys of unsigned messages, so these keys need no higher level.
  [
    '0.3.0',
    [
      'message.beat.facts.serving',
      'message.beat.facts.unready',
      'message.beat.facts.architecture',
      'message.beat.answer.view.nodes.distributionVersion',
      'message.lead.view.nodes.distributionVersion',
      'message.beat.answer.view.nodes.unready',
      'message.lead.view.nodes.unready',
      'message.beat.answer.view.apps',
      'message.beat.answer.view.excused',
      'message.beat.answer.view.nodes.serving',
      'message.beat.facts.os.localTime',
      'message.beat.answer.view.nodes.os.localTime',
      'message.lead.view.nodes.os.localTime',
      'message.command.basis',
      'message.command.answer.outdated',
      'message.lead.view.apps',
      'message.lead.view.excused',
      'message.beat.answer.view.idle',
      'message.lead.view.idle',
      'message.beat.facts.downloading',
      'message.lead.view.nodes.serving',
      'message.trouble.problem.isSpaceAlarm',
    ],
  ],
] as const)(
  'a minimum format level is declared for every message or state field added since the %s release of muster, unless the field is safe at any level',
  (release, unlisted) => {
    const earlier = coreOf(release)
    const known = ({ messageSchema: message, durableSchema: state }: Core): string[] =>
      Object.entries({ message, state }).flatMap(([root, schema]) =>
        pathsOf(z.toJSONSchema(schema, { io: 'input', unrepresentable: 'any' }), root),
      )
    const before = new Set(known(earlier))
    const added = [...new Set(known(CURRENT_CORE))].filter((path) => !before.has(path))
    const isTopmost = (path: string): boolean => !added.some((other) => path.startsWith(`${other}.`))
    const topmost = added.filter(isTopmost)
    const rows = Object.entries(FIELD_LEVELS).filter(
      ([path, level]) => level > earlier.level && !path.startsWith('backup.') && isTopmost(path),
    )
    expect(topmost.sort()).toEqual([...rows.map(([path]) => path), ...unlisted].sort())
  },
)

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
