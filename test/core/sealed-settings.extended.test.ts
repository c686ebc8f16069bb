/** Tests how the plan keeps the bucket, the webhook and the key labels. */
import { describe, expect, test } from 'vitest'
import { CURRENT_CORE, coreOf } from '../../sim/engine/releases.ts'
import { digest, nodeId } from '../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { applyChange } from '../../src/core/plan/changes.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import { HISTORY_MAX } from '../../src/core/plan/plan.ts'
import { sealedContext, sealedIdOf } from '../../src/core/plan/sealed-settings.ts'
import { type Actor, followersOf, formed, leaderOf, planIn, runCommand, type TestWorld } from './harness.ts'
import { agentsOf } from './k3s-harness.ts'

const planOf = (world: TestWorld) => planIn(leaderOf(world)).plan

function resultOf(world: TestWorld, command: Command, why: string | null = null): string {
  const { ok, message } = runCommand(world, leaderOf(world), command, { why })
  world.pass(10_000)
  return ok ? 'ok' : message
}

function setBucket(world: TestWorld, text: string): Command {
  const plan = planOf(world)
  const { crypto } = leaderOf(world).keys
  const id = crypto.hash(Buffer.from(text))
  const copies = plan.members
    .filter(({ role }) => role === 'server')
    .map(({ id: node, sealKey }) => {
      const sealed = crypto.seal(sealKey, sealedContext('bucket', id), Buffer.from(text), sealKey)
      return { node, sealed: Buffer.from(sealed).toString('hex') }
    })
  return {
    verb: 'sealed-setting',
    name: 'bucket',
    replaces: sealedIdOf(plan, 'bucket'),
    value: { id, copies },
  }
}

/** Tries every copy in the plans on a machine's disk with that machine's key. */
function bucketsOn({ disk, keys }: Actor): string[] {
  const secrets = [disk?.certified, disk?.voting.accepted].flatMap((entry) => entry?.plan.secrets ?? [])
  return secrets
    .flatMap(({ copies }) => copies?.bucket ?? [])
    .flatMap(({ id, sealed }) => keys.crypto.open(sealedContext('bucket', id), sealed) ?? [])
    .map((bytes) => Buffer.from(bytes).toString())
}

async function withAgent(): Promise<{ world: TestWorld; agent: Actor; server: Actor }> {
  const world = await formed({ count: 4, cluster: { distribution: 'none', k3s: null } })
  world.pass(10_000)
  const [[agent = expect.fail()], [server = expect.fail()]] = [agentsOf(world), followersOf(world)]
  return { world, agent, server }
}

describe('the cluster’s bucket', () => {
  test('reaches a promoted agent, leaves a demoted server, and survives a token rotation', async () => {
    const { world, agent, server } = await withAgent()
    expect(resultOf(world, setBucket(world, 'first'))).toBe('ok')
    expect([bucketsOn(server), bucketsOn(agent)]).toEqual([['first'], []])
    expect(resultOf(world, { verb: 'demote', node: server.id })).toBe('ok')
    world.until(() => planOf(world).voters.includes(agent.id))
    expect(resultOf(world, { verb: 'rotate', acceptDowntime: false })).toBe('ok')
    expect([bucketsOn(server), bucketsOn(agent)]).toEqual([[], ['first']])
    const replaces = sealedIdOf(planOf(world), 'bucket')
    expect(resultOf(world, { verb: 'sealed-setting', name: 'bucket', replaces, value: null })).toBe('ok')
    expect(world.actors.flatMap(bucketsOn)).toEqual([])
  })

  test('is not changed by a command that was prepared before another change or before a promotion', async () => {
    const { world, agent, server } = await withAgent()
    const [first, second] = [setBucket(world, 'first'), setBucket(world, 'second')]
    expect(resultOf(world, first)).toBe('ok')
    expect(resultOf(world, second)).toContain('somebody else changed the bucket')
    const third = setBucket(world, 'third')
    expect(resultOf(world, { verb: 'promote', node: agent.id })).toBe('ok')
    expect(resultOf(world, third)).toContain('a server was added')
    expect([bucketsOn(server), bucketsOn(agent)]).toEqual([['first'], ['first']])
  })

  test('makes the voters refuse a promotion that carries an outdated copy', async () => {
    const { world, agent } = await withAgent()
    resultOf(world, setBucket(world, 'first'))
    const { id: by, keys } = leaderOf(world)
    const { term, index, plan } = planIn(leaderOf(world))
    const promoteWith = (id: ReturnType<typeof digest>) => {
      const sealed = {
        node: agent.id,
        sealed: new Uint8Array(),
        copies: { bucket: { id, sealed: new Uint8Array() } },
      }
      return applyChange(keys.crypto, plan, { what: { kind: 'promote', sealed }, by, term, index, at: 0 })
    }
    expect(promoteWith(digest('0'.repeat(64)))).toBeNull()
    expect(promoteWith(sealedIdOf(plan, 'bucket') ?? expect.fail())?.voters).toContain(agent.id)
  })
})

test('a cluster of format level 16 gets a bucket and lasting key labels only after its format level is raised', async () => {
  const world = await formed({ count: 3, core: () => coreOf('level-16') })
  for (const actor of world.actors) {
    world.switchOff(actor)
    actor.core = CURRENT_CORE
    world.switchOn(actor)
  }
  world.pass(20_000)
  const [anna, ben] = [nodeId('key-of-anna'), nodeId('key-of-ben')]
  const change = { verb: 'config', acceptDowntime: false } as const
  expect(
    resultOf(world, { ...change, settings: { operators: [anna] } }, '…-of-anna added: Anna’s laptop'),
  ).toBe('ok')
  expect(runCommand(world, world.actor(0), setBucket(world, 'first')).message).toContain(
    'needs format level 17',
  )
  expect(resultOf(world, { verb: 'raise', level: MAX_FORMAT_LEVEL })).toBe('ok')
  expect(resultOf(world, setBucket(world, 'first'))).toBe('ok')

  const labels = [{ key: ben, label: 'Ben’s phone' }]
  resultOf(world, { ...change, settings: { operators: [anna], readers: [ben] }, labels })
  for (let i = 0; i < HISTORY_MAX; i++)
    runCommand(world, leaderOf(world), { ...change, settings: { maxNodes: 10 + i } })
  expect(JSON.stringify(planOf(world).history)).not.toContain('laptop')
  expect(planOf(world).labels).toEqual([{ key: anna, label: 'Anna’s laptop' }, ...labels])
  resultOf(world, { ...change, settings: { operators: [ben] } })
  expect(planOf(world).labels).toEqual(labels)
})

test('a cluster of format level 17 refuses revocations and a heartbeat, and once raised refuses a revoked key until it is reinstated', async () => {
  const world = await formed({ count: 1, expect: 1, core: () => coreOf('level-17') })
  world.switchOff(world.actor(0))
  world.actor(0).core = CURRENT_CORE
  world.switchOn(world.actor(0))
  world.pass(20_000)
  const stolen = nodeId('stolen')
  const change = { verb: 'config', settings: {}, acceptDowntime: false } as const
  const heartbeat = { verb: 'sealed-setting', name: 'heartbeat', replaces: null, value: null } as const
  for (const command of [heartbeat, { ...change, revoke: [stolen] }])
    expect(resultOf(world, command)).toContain('needs format level 18')
  resultOf(world, { verb: 'raise', level: MAX_FORMAT_LEVEL })
  expect(resultOf(world, { ...change, revoke: [stolen] })).toBe('ok')
  for (const settings of [
    { operators: [stolen] },
    { readers: [stolen] },
    { operators: [nodeId('reader:stolen')] },
  ])
    expect(resultOf(world, { ...change, settings })).toContain('has been revoked')
  expect(resultOf(world, { ...change, settings: { operators: [stolen] }, reinstate: stolen })).toBe('ok')
})
