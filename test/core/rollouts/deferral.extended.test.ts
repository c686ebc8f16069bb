import { describe, expect, test } from 'vitest'
import { coreOf } from '../../../sim/engine/releases.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import type { Step } from '../../../src/core/base/step.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { localLock } from '../../../src/core/locks/permits.ts'
import { UNFINISHED_COMMANDS_MAX } from '../../../src/core/plan/command-rollout.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { replacedSettings } from '../../../src/core/plan/revisions.ts'
import { tickServingSpec } from '../../../src/core/rollouts/serving-spec.ts'
import { buildClusterEvents } from '../../../src/core/status/cluster-events.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { rolloutOutcome } from '../../../src/core/status/rollout-outcome.ts'
import { publicStatus } from '../../../src/features/dashboard/core/public-view.ts'
import { isSiteBusy } from '../../../src/features/fleet/core/guards.ts'
import { defined } from '../../defined.ts'
import { leaderOf } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import { agentsIn, bootedBy, reconcileAllUntil, slotCluster } from '../os-harness.ts'
import {
  addArgument,
  changeK3s,
  ROTATE,
  restore,
  runAll,
  type Site,
  siteOf,
  siteWithAbsentAgent,
  upgradeK3s,
  upgradeOs,
} from './absent-agent.ts'

const steering = (to: 'pause' | 'resume' | 'abort'): Command => ({ verb: 'rollout', to })
const removal = ({ absentName }: Site): Command => ({ verb: 'remove', node: absentName })
const BROKEN = {
  ready: false,
  problems: [{ code: 'k3s.clock', severity: 'error', message: 'k3s exits', hint: 'read its log' }],
} as const

describe('a rollout is not deferred', () => {
  test('while a server that is off has not had its step', async () => {
    const site = await siteWithAbsentAgent()
    const { world } = site
    const server = defined(
      world.actors.find(({ id }) => id !== leaderOf(world).id && site.plan().voters.includes(id)),
    )
    world.switchOff(server)
    world.pass(30_000)
    site.complete({ ...runAll('first'), acceptDowntime: true })
    expect(site.plan().errand?.left).toHaveLength(2)
    expect(site.plan().errand?.isDeferred).toBeUndefined()
    expect(site.send(runAll('second')).ok).toBe(false)
    expect(site.send(ROTATE).ok).toBe(false)
  })

  test('while a reachable agent is still downloading the new version', async () => {
    const site = await siteWithAbsentAgent(5)
    site.k3sFacts.set(defined(agentsIn(site.world)[1]), { prepared: 0 })
    site.send(upgradeK3s(site, 31))
    site.until(() => site.plan().rollout?.moved.length === 3)
    site.world.pass(30_000)
    expect(site.send(runAll('update'))).toMatchObject({ ok: false, later: true })
  })
})

describe('an agent that misses k3s upgrades', () => {
  test('may fall three minor versions behind, and then blocks the next upgrade until it returns', async () => {
    const site = await siteWithAbsentAgent(4, 'v1.29.0+k3s1')
    for (const minor of [30, 31, 32]) site.complete(upgradeK3s(site, minor))
    expect(site.send(upgradeK3s(site, 33))).toMatchObject({
      ok: false,
      message: expect.stringContaining(`${site.absentName} may still run v1.29.0+k3s1`),
      hint: expect.stringContaining(`\`muster node remove ${site.absentName}\``),
    })
    site.complete(changeK3s(site, { version: 'v1.32.1+k3s1' }))

    site.bringBack()
    site.settle()
    expect(orderOf(site.absent).version).toBe('v1.32.1+k3s1')
    site.complete(upgradeK3s(site, 33))
  })

  test('blocks a second minor upgrade if its preinstalled version is unknown, until it is removed', async () => {
    const site = await siteWithAbsentAgent(4, null)
    site.complete(upgradeK3s(site, 31))
    site.complete(addArgument(site, '--debug'))
    expect(site.send(upgradeK3s(site, 32))).toMatchObject({
      ok: false,
      message: expect.stringContaining(`${site.absentName} missed the last upgrade`),
      hint: expect.stringContaining(`\`muster node remove ${site.absentName}\``),
    })
    site.complete(removal(site))
    site.complete(upgradeK3s(site, 32))
  })

  test('does not let the servers skip a minor version', async () => {
    const site = await siteWithAbsentAgent()
    site.complete(upgradeK3s(site, 31))
    expect(site.send(upgradeK3s(site, 33)).message).toContain('skips a minor version')
  })
})

describe('an agent that misses settings changes', () => {
  test('can miss any number of them, and keeps its own settings until its step', async () => {
    const site = await siteWithAbsentAgent()
    for (let count = 0; count < 7; count++) site.complete(addArgument(site, `--node-label=n${count}=1`))
    expect(site.plan().rollout).toMatchObject({
      before: { revision: 6 },
      left: [{ revision: 0, nodes: [site.absent.id] }],
    })
    site.send(steering('pause'))
    site.bringBack()
    site.world.pass(30_000)
    expect(orderOf(site.absent).revision).toBe(0)
    site.complete(steering('resume'))
    expect(orderOf(site.absent).revision).toBe(7)
  })

  test('can get corrected settings if it fails on them during a later token rotation', async () => {
    const site = await siteWithAbsentAgent()
    const good = changeK3s(site, {})
    site.complete(addArgument(site, '--mistyped'))
    site.complete(ROTATE)
    // A rollback would otherwise return to the settings that are already in force.
    expect(replacedSettings(site.plan())).toBeNull()
    site.k3sFacts.set(site.absent, BROKEN)
    site.bringBack()
    site.until(() => site.plan().rollout?.state === 'halted')
    const { hint } = defined(site.status().problems.find(({ code }) => code === 'rollout.halted'))

    site.k3sFacts.delete(site.absent)
    site.complete(good)
    expect(hint).toContain('`muster config edit`')
    const { revision, agentSecret } = orderOf(leaderOf(site.world))
    expect(orderOf(site.absent)).toMatchObject({ revision, agentSecret })
  })

  test('does not turn off the serving checks of later rollouts by missing a change of the flannel backend', async () => {
    const site = await siteWithAbsentAgent()
    const phaseInNextStep = (command: Command): string | undefined => {
      site.send(command)
      const holder = () => site.world.actors.find((actor) => localLock(actor.state)?.kind === 'upgrade')
      site.until(() => holder() !== undefined)
      const { state } = defined(holder())
      const serving = { ...state.serving, isEnabled: true }
      tickServingSpec({ state: { ...state, serving }, effects: [] } as unknown as Step)
      site.settle()
      return serving.spec?.phase
    }
    expect(phaseInNextStep(changeK3s(site, { flannel: 'none' }))).toBeUndefined()
    expect(phaseInNextStep(addArgument(site, '--debug'))).toBe('before')
  })

  test('is named if it is the oldest of too many agents with different settings', async () => {
    const site = await siteWithAbsentAgent(7)
    for (const agent of agentsIn(site.world)) {
      if (agent.isOn) site.world.switchOff(agent)
      site.world.pass(30_000)
      site.complete(addArgument(site, `--node-label=${agent.name}=off`))
    }
    for (const command of [addArgument(site, '--debug'), ROTATE])
      expect(site.send(command).hint).toContain(`\`muster node remove ${site.absentName}\``)
    site.complete(removal(site))
    site.complete(ROTATE)
  })

  test('halts a token rotation if it goes off in its step, and is skipped once an operator resumes', async () => {
    const site = await siteWithAbsentAgent(5)
    const lost = defined(agentsIn(site.world)[1])
    site.k3sFacts.set(lost, { revision: 0 })
    site.send(ROTATE)
    site.until(() => site.plan().rollout?.under.includes(lost.id) === true)
    site.world.switchOff(lost)
    site.until(() => site.plan().rollout?.state === 'halted')
    expect(site.send(runAll('update')).hint).toContain('`muster rollout resume`')

    site.complete(steering('resume'))
    site.complete(runAll('update'))
    site.k3sFacts.delete(lost)
    site.bringBack(lost)
    site.settle()
    expect(orderOf(lost).agentSecret).toEqual(orderOf(leaderOf(site.world)).agentSecret)
    expect(site.ran.get(lost)).toEqual(['update'])
  })
})

describe('an agent that misses commands', () => {
  test('runs them in order, and a command that was repeated in a row only once', async () => {
    const site = await siteWithAbsentAgent()
    for (const name of ['weekly', 'weekly', 'repair', 'weekly']) site.complete(runAll(name))
    const { rollout, otherRollouts } = site.status()
    expect(rollout).toMatchObject({ command: 'weekly', isDeferred: true })
    expect(otherRollouts?.map(({ command }) => command)).toEqual(['weekly', 'repair'])
    expect(JSON.stringify(publicStatus(site.status()))).not.toContain('repair')

    site.bringBack()
    site.settle()
    expect(site.ran.get(site.absent)).toEqual(['weekly', 'repair', 'weekly'])
    expect(site.status().rollout).toMatchObject({ state: 'done' })
  })

  test('runs no later command while an earlier one has failed, and an abort cancels only that one', async () => {
    const site = await siteWithAbsentAgent()
    for (const name of ['first', 'second']) site.complete(runAll(name))
    site.failing.add('first')
    site.bringBack()
    site.until(() => site.plan().errand?.state === 'halted')
    site.world.pass(30_000)
    expect(site.status().rollout).toMatchObject({ command: 'first', state: 'halted' })
    expect(site.ran.get(site.absent)).toEqual(['first'])

    site.complete(steering('abort'))
    expect(site.ran.get(site.absent)).toEqual(['first', 'second'])
  })

  test('keeps its lock if it goes off in its step, and is deferred once an operator has broken the lock', async () => {
    const site = await siteWithAbsentAgent(5)
    const lost = defined(agentsIn(site.world)[1])
    site.send(runAll('first'))
    site.until(() => site.plan().act?.node === lost.id)
    site.world.switchOff(lost)
    site.until(() => site.plan().errand?.state === 'halted')
    const { attempt } = defined(site.plan().act)
    expect(site.send(ROTATE).hint).toContain(`\`muster lock break ${attempt}\``)

    site.send({ verb: 'act-break', attempt })
    site.complete(steering('resume'))
    site.complete(runAll('second'))
    site.bringBack(lost)
    site.settle()
    expect(site.ran.get(lost)?.slice(-2)).toEqual(['first', 'second'])
  })

  test('is named once the queue is full, and its removal empties the queue', async () => {
    const site = await siteWithAbsentAgent()
    for (let count = 0; count < UNFINISHED_COMMANDS_MAX; count++) site.complete(runAll(`command-${count}`))
    expect(site.send(runAll('one-more')).hint).toContain(`\`muster node remove ${site.absentName}\``)
    site.complete(removal(site))
    site.until(() => site.plan().errand === undefined)
  })
})

describe('beside a deferred rollout, the status and `muster rollout`', () => {
  test('select a later OS upgrade', async () => {
    const site = await siteWithAbsentAgent()
    site.complete(addArgument(site, '--debug'))
    expect(isSiteBusy(site.status())).toBe(false)
    site.send(upgradeOs('good-1', 1))
    site.until(() => site.plan().os?.state === 'paused')
    expect(site.status()).toMatchObject({
      rollout: { kind: 'os', state: 'paused' },
      otherRollouts: [{ kind: 'distribution', isDeferred: true }],
    })
    expect(rolloutOutcome(site.status(), 'distribution').state).toBe('running')
    site.complete(steering('resume'))
    expect(bootedBy(site.world, leaderOf(site.world))).toBe('good-1')
  })

  test('select a later settings rollout, whose halt is reported without advising an abort', async () => {
    const site = await siteWithAbsentAgent(5)
    const broken = defined(agentsIn(site.world)[1])
    site.complete(runAll('update'))
    const eventsAfter = (told: Parameters<typeof buildClusterEvents>[0]) =>
      buildClusterEvents(
        told,
        site.status(),
        buildHistory(leaderOf(site.world).state, () => {}),
        0,
      )
    const { told } = eventsAfter(null)
    site.send(upgradeK3s(site, 31))
    site.k3sFacts.set(broken, BROKEN)
    site.until(() => site.plan().rollout?.state === 'halted')

    const { rollout, problems } = site.status()
    expect(rollout).toMatchObject({ kind: 'distribution', state: 'halted' })
    const event = eventsAfter(told).events.find((one) => one.event === 'rollout.halted')
    const problem = problems.find(({ code }) => code === 'rollout.halted')
    // The servers already run the newer minor version, so a rollback would be refused too.
    for (const { hint } of [defined(event), defined(problem)]) expect(hint).not.toMatch(/abort|rollback/)
    site.k3sFacts.delete(broken)
    site.complete(steering('resume'))
    expect(orderOf(broken).version).toBe('v1.31.0+k3s1')
  })
})

test('below format level 19, refusals name the absent agent and a way out that works', async () => {
  const k3s = { ...defaultKubernetesSettings(), version: 'v1.30.0+k3s1' }
  const world = await slotCluster({
    count: 4,
    cluster: { distribution: 'k3s', k3s },
    claim: (index) => ({ serverPreference: index === 3 ? 'never' : 'neutral' }),
    core: () => coreOf('level-18'),
  })
  for (const actor of world.actors) {
    world.switchOff(actor)
    actor.core = coreOf('present')
    world.switchOn(actor)
  }
  world.pass(20_000)
  reconcileAllUntil(world, () => leaderOf(world).state.durable.certified?.plan.datastore.members.length === 3)
  const site = siteOf(world)
  const old = world.actor(0)
  site.complete(addArgument(site, '--debug'))
  world.switchOff(old)
  world.pass(30_000)
  site.bringBack(old)
  world.pass(30_000)
  expect(site.plan().level).toBeLessThan(MAX_FORMAT_LEVEL)

  for (const command of [runAll('update'), ROTATE, upgradeOs('good-1'), restore(site)])
    expect(site.send(command).hint).toContain(`\`muster node remove ${site.absentName}\``)
  site.complete(removal(site))
  site.complete(runAll('update'))
  expect(site.ran.get(old)).toEqual(['update'])
})
