import { describe, expect, test } from 'vitest'
import { CURRENT_CORE, coreOf } from '../../../sim/engine/releases.ts'
import { skewContext } from '../../../src/core/datastore/member-versions.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, runCommand, statusIn, type TestWorld } from '../harness.ts'
import { agentsOf, reconcile, reconcileUntil, running } from '../k3s-harness.ts'

const SERVERS = 'v1.36.3+k3s1'

/** Forms three servers and an agent, with no version in the settings. */
async function withAgentOn(version: string): Promise<{ world: TestWorld; agent: Actor }> {
  const world = await running({ count: 4 }, {})
  const agent = defined(agentsOf(world)[0])
  reconcile(world, (actor) => ({ version: actor === agent ? version : SERVERS }))
  world.pass(15_000)
  return { world, agent }
}

const mixedProblem = (world: TestWorld, actor = leaderOf(world)) =>
  statusIn(world, actor).problems.find(({ code }) => code === 'distribution.mixed-versions')

const upgrade = (world: TestWorld, version: string, allowDowngrade = false) =>
  runCommand(world, leaderOf(world), {
    verb: 'config',
    settings: { k3s: { ...defaultKubernetesSettings(), version } },
    acceptDowntime: false,
    ...(allowDowngrade && { allowDowngrade }),
  })

describe('in a cluster whose settings specify no k3s version,', () => {
  test('every machine’s status has the version of every member', async () => {
    const { world, agent } = await withAgentOn('v1.35.8+k3s1')
    for (const actor of world.actors) {
      for (const { id, distributionVersion } of statusIn(world, actor).nodes) {
        expect(distributionVersion).toBe(id === agent.id ? 'v1.35.8+k3s1' : SERVERS)
      }
    }
    expect(skewContext({ state: agent.state, now: world.now })).toEqual({
      membership: 'agent',
      serverVersions: [SERVERS, SERVERS, SERVERS],
    })
  })

  test('equal versions are no problem', async () => {
    expect(mixedProblem((await withAgentOn(SERVERS)).world)).toBeUndefined()
  })

  test.each([
    ['v1.35.8+k3s1', 'warning', SERVERS],
    ['v1.33.10+k3s1', 'warning', SERVERS],
    ['v1.36.5+k3s1', 'info', 'v1.36.5+k3s1'],
    ['v1.37.1+k3s1', 'warning', `${SERVERS} --allow-downgrade`],
  ])('an agent with %s is reported, and the hint’s command aligns it', async (version, severity, words) => {
    const { world, agent } = await withAgentOn(version)
    expect(mixedProblem(world, agent)).toMatchObject({
      severity,
      message: expect.stringContaining(`${version} on ${agent.claim.name}`),
      hint: expect.stringContaining(`\`muster k3s upgrade ${words}\``),
    })

    const [target = '', flag] = words.split(' ')
    expect(upgrade(world, target, flag !== undefined)).toMatchObject({ ok: true })
    reconcileUntil(world, () => planIn(leaderOf(world)).plan.rollout?.state === 'done')
    expect(mixedProblem(world)).toBeUndefined()
  })

  test('an upgrade that an older agent cannot follow is refused with the command that aligns the agent', async () => {
    const { world } = await withAgentOn('v1.35.8+k3s1')
    expect(upgrade(world, 'v1.37.1+k3s1')).toMatchObject({
      ok: false,
      hint: expect.stringContaining(`\`muster k3s upgrade ${SERVERS}\``),
    })
  })

  test('an agent learns the servers’ version from a leader with the previous release', async () => {
    const world = await running(
      {
        count: 4,
        core: (i) => (i === 3 ? CURRENT_CORE : coreOf('previous')),
        claim: (i) => (i === 3 ? { serverPreference: 'never' } : {}),
      },
      {},
    )
    reconcile(world, () => ({ version: SERVERS }))
    world.pass(15_000)
    expect(skewContext({ state: world.actor(3).state, now: world.now }).serverVersions).toEqual([
      SERVERS,
      SERVERS,
      SERVERS,
    ])
  })
})
