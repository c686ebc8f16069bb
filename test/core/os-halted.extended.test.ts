import { describe, expect, test } from 'vitest'
import { OS_ROLLOUT_STEP_MS, UPGRADE_ERROR_MS } from '../../src/core/base/timing.ts'
import { DEFAULT_POLICY } from '../../src/core/plan/os.ts'
import { type Actor, followersOf, leaderOf, planIn, statusIn } from './harness.ts'
import { configure } from './k3s-harness.ts'
import { answerTo, command, OLD, type SlotStage, slotted, slottedK3s, upgrade } from './os-harness.ts'

const osIn = (stage: SlotStage) => planIn(leaderOf(stage)).plan.os
const LOST_MS = OS_ROLLOUT_STEP_MS + DEFAULT_POLICY.healthDeadlineMs + 60_000

const steer = (stage: SlotStage, to: 'pause' | 'resume' | 'rollback'): string =>
  command(stage, leaderOf(stage), { verb: 'rollout', to })

function actorOf(stage: SlotStage, id: string | undefined): Actor {
  const actor = stage.actors.find((one) => one.id === id)
  if (actor === undefined) throw new Error('nobody is mid-step')
  return actor
}

function back(stage: SlotStage, actor: Actor): void {
  stage.switchOn(actor)
  const facts = stage.slots.get(actor)?.facts
  if (facts !== undefined) stage.tell(actor, { kind: 'os', facts })
}

describe('an agent that stays down during its OS rollout step', () => {
  test('halts the rollout, and blocks nothing once an operator has ended its step', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => (osIn(stage)?.under.length ?? 0) > 0)
    const { node, attempt = 0 } = osIn(stage)?.under[0] ?? {}
    const agent = actorOf(stage, node)
    stage.switchOff(agent)
    stage.pass(LOST_MS)
    const server = leaderOf(stage)
    const wayOut = `\`muster lock break ${attempt}\``
    const { problems, turns } = statusIn(stage, server)
    expect(problems.find(({ code }) => code === 'os.halted')?.hint).toContain(wayOut)
    expect(turns).toMatchObject([{ kind: 'reboot', node: agent.claim.name, attempt }])
    expect(steer(stage, 'rollback')).toContain(wayOut)
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    expect(answerTo(stage, server, guarded).hint).toContain(wayOut)
    expect(command(stage, server, { verb: 'act-break', attempt })).toBe('ok')
    expect(osIn(stage)).toMatchObject({ state: 'halted', under: [] })
    expect(command(stage, server, { verb: 'act-break', attempt })).toMatch(/not held/)
    expect(steer(stage, 'rollback')).toBe('ok')
    stage.workUntil(() => osIn(stage)?.moved.length === 4)

    back(stage, agent)
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
  })
})

describe('a machine that falls back while the OS rollout is paused', () => {
  test('halts the rollout and reports the reason', async () => {
    const stage = await slotted({ count: 5 })
    stage.bad.set('panics-1', 'it died')
    upgrade(stage, leaderOf(stage), 'panics-1')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act !== null)
    expect(steer(stage, 'pause')).toBe('ok')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act === null)
    expect(osIn(stage)).toMatchObject({
      state: 'halted',
      reason: expect.stringMatching(/^host-\d: it died$/),
    })
    const { problems } = statusIn(stage, leaderOf(stage))
    expect(problems).toMatchObject([{ code: 'os.halted', message: expect.stringContaining('it died') }])
    expect(planIn(leaderOf(stage)).plan.history.at(-1)?.cause).toBe('fell-back')
  })
})

describe.for(['pause', 'abort'] as const)('an agent that is lost mid-step after a rollout %s', (to) => {
  test('is reported on every machine with a hint to run `muster lock break`', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => stage.boots.length === 1)
    const { node, attempt } = osIn(stage)?.under[0] ?? {}
    stage.switchOff(actorOf(stage, node))
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to })).toBe('ok')
    stage.pass(LOST_MS)
    for (const server of stage.actors.filter(({ isOn }) => isOn)) {
      const hints = statusIn(stage, server).problems.map(({ hint }) => hint)
      expect(hints.join()).toContain(`\`muster lock break ${attempt}\``)
    }
  })
})

describe('an agent that its new OS image isolates from the cluster', () => {
  test('falls back after the deadline, and reports the reason', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => stage.boots.length === 1)
    const agent = actorOf(stage, osIn(stage)?.under[0]?.node)
    stage.isolate(agent)
    stage.workUntil(() => stage.boots.length === 2)
    expect(stage.slots.get(agent)?.facts.booted.digest).toBe(OLD)
    stage.rejoin(agent)
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(osIn(stage)).toMatchObject({
      under: [],
      reason: expect.stringMatching(/it reaches no other machine$/),
    })
  })
})

/** An operator has ended the rollout step of a machine that is unhealthy in its trial boot. */
async function endedOnTrial(role: 'server' | 'agent') {
  const stage = await slotted({ count: 5 })
  upgrade(stage, leaderOf(stage), 'sick-1', { canary: role === 'agent' ? 1 : 0 })
  stage.workUntil(() => stage.boots.length === 1)
  const { act, os } = planIn(leaderOf(stage)).plan
  const { node, attempt = 0 } = (role === 'server' ? act : os?.under[0]) ?? {}
  const sick = actorOf(stage, node)
  const slot = stage.slots.get(sick)
  if (slot === undefined) throw new Error('no slots')
  slot.facts = { ...slot.facts, failedCheck: 'a check fails' }
  stage.tell(sick, { kind: 'os', facts: slot.facts })
  expect(command(stage, leaderOf(stage), { verb: 'act-break', attempt })).toBe('ok')
  return { stage, sick, slot }
}

describe.for(['server', 'agent'] as const)('a machine (%s) that is unhealthy in a trial boot', (role) => {
  test('is rolled back with the other machines after an operator has ended its rollout step', async () => {
    const { stage, sick, slot } = await endedOnTrial(role)
    expect(steer(stage, 'rollback')).toBe('ok')
    stage.workUntil(() => stage.boots.length === 2)
    expect(slot.facts.booted.digest).toBe(OLD)
    stage.tell(sick, { kind: 'os', facts: { ...slot.facts, failedCheck: null } })
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
    expect(osIn(stage)?.state).toBe('running')
  })
})

describe('a machine that stays unhealthy in a trial boot after an operator ended its rollout step', () => {
  test('gets a new step on resume, and halts the rollout at the deadline', async () => {
    const { stage, sick, slot } = await endedOnTrial('server')
    expect(steer(stage, 'resume')).toBe('ok')
    stage.workUntil(() => slot.facts.booted.digest === OLD)
    slot.facts = { ...slot.facts, failedCheck: null }
    stage.tell(sick, { kind: 'os', facts: slot.facts })
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(osIn(stage)?.failed).toMatchObject([
      { node: sick.id, reason: expect.stringMatching(/a check fails/) },
    ])
  })

  test('falls back and then installs the image of the next upgrade', async () => {
    const { stage, sick, slot } = await endedOnTrial('server')
    expect(upgrade(stage, leaderOf(stage), 'good-2')).toBe('ok')
    stage.workUntil(() => slot.facts.booted.digest === OLD)
    slot.facts = { ...slot.facts, failedCheck: null }
    stage.tell(sick, { kind: 'os', facts: slot.facts })
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
    expect(slot.facts.booted.digest).toBe('good-2')
  })
})

describe('an unhealthy server that never booted the new image', () => {
  test('does not block the rollback of agents, and is not shown as blocking it', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 2 })
    stage.workUntil(() => osIn(stage)?.state === 'paused')
    const [agent, next] = stage.boots
    const server = actorOf(stage, leaderOf(stage).id)
    const slot = stage.slots.get(server)
    if (agent === undefined || slot === undefined) throw new Error('nobody rebooted')
    slot.facts = { ...slot.facts, failedCheck: 'a check fails', isReversible: true }
    stage.tell(server, { kind: 'os', facts: slot.facts })
    stage.pass(3_000)
    expect(steer(stage, 'rollback')).toBe('ok')
    stage.workUntil(() => osIn(stage)?.under.length === 1)
    const shown = statusIn(stage, server).rollout?.nodes.find(({ name }) => name === next?.claim.name)
    expect(shown?.detail).toBe(`can roll back, and waits for ${agent.claim.name}`)
    stage.workUntil(() => osIn(stage)?.moved.length === 4)
    expect(stage.slots.get(agent)?.facts.booted.digest).toBe(OLD)
    expect(stage.boots).toEqual([agent, next, agent, next])
  })
})

describe('a server that falls back and still fails a check that failed before the upgrade', () => {
  test('halts the rollout promptly, with the image’s failure as the reason', async () => {
    const stage = await slotted({ count: 5 })
    for (const [actor, slot] of stage.slots) {
      slot.facts = { ...slot.facts, failedCheck: 'a check fails' }
      stage.tell(actor, { kind: 'os', facts: slot.facts })
    }
    stage.bad.set('panics-1', 'it died')
    upgrade(stage, leaderOf(stage), 'panics-1')
    stage.workUntil(() => stage.boots.length === 1)
    const began = stage.now
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(stage.now - began).toBeLessThan(2 * UPGRADE_ERROR_MS)
    expect(osIn(stage)?.reason).toMatch(/^host-\d: it died$/)
    const shown = statusIn(stage, leaderOf(stage)).rollout?.nodes.filter(({ state }) => state === 'changing')
    expect(shown?.map(({ detail }) => detail)).toEqual(['it died'])
  })
})

describe.for(['server', 'agent'] as const)(
  'a machine (%s) that always falls back from the new image',
  (role) => {
    test('is retried last after a resume, so that the other machines of its role are upgraded', async () => {
      const stage = await slotted({ count: 9, cluster: { servers: 5 } })
      const { members } = planIn(leaderOf(stage)).plan
      const kind = members.filter((member) => member.role === role && member.id !== leaderOf(stage).id)
      stage.stays.set(actorOf(stage, kind[0]?.id), 'no driver')
      upgrade(stage, leaderOf(stage), 'good-1')
      stage.workUntil(() => osIn(stage)?.state === 'halted')
      expect(steer(stage, 'resume')).toBe('ok')
      stage.workUntil(() => osIn(stage)?.state === 'halted')
      expect(kind.filter(({ id }) => osIn(stage)?.moved.includes(id) !== true)).toEqual([kind[0]])
    })
  },
)

describe('a lost canary that returns healthy after the rollout halted', () => {
  test('lets the other machines upgrade after a single resume', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => stage.boots.length === 1)
    const canary = actorOf(stage, stage.boots[0]?.id)
    stage.switchOff(canary)
    stage.pass(LOST_MS)
    expect(osIn(stage)?.state).toBe('halted')
    back(stage, canary)
    stage.workUntil(() => osIn(stage)?.moved.length === 1)
    expect(steer(stage, 'resume')).toBe('ok')
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
  })
})

describe('the last machine of a halted OS rollout', () => {
  test('completes the rollout without a resume when it returns healthy', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => stage.boots.length === 5)
    const last = actorOf(stage, osIn(stage)?.under[0]?.node)
    stage.switchOff(last)
    stage.pass(LOST_MS)
    expect(osIn(stage)?.state).toBe('halted')
    back(stage, last)
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
    expect(statusIn(stage, leaderOf(stage))).toMatchObject({ rollout: { state: 'done' }, problems: [] })
  })
})

describe('removing the lost last machine of a halted OS rollout', () => {
  test('completes the rollout', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => stage.boots.length === 5)
    const last = actorOf(stage, osIn(stage)?.under[0]?.node)
    stage.switchOff(last)
    stage.pass(LOST_MS)
    expect(osIn(stage)?.state).toBe('halted')
    expect(command(stage, leaderOf(stage), { verb: 'remove', node: last.id })).toBe('ok')
    expect(statusIn(stage, leaderOf(stage))).toMatchObject({ rollout: { state: 'done' }, problems: [] })
  })
})

describe('a server without A/B slots', () => {
  test('is not counted among the nodes that are left to upgrade', async () => {
    const stage = await slotted({ count: 5 })
    const [without] = followersOf(stage)
    if (without === undefined) throw new Error('too few servers')
    stage.tell(without, { kind: 'os', facts: null })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => osIn(stage)?.state === 'paused')
    const { problems } = statusIn(stage, leaderOf(stage))
    expect(problems).toMatchObject([
      { code: 'os.paused', message: expect.stringMatching(/3 nodes are left/) },
    ])
  })

  test('is not shown as blocking an agent’s upgrade', async () => {
    const stage = await slotted({ count: 5 })
    const [without] = followersOf(stage)
    if (without === undefined) throw new Error('too few servers')
    stage.tell(without, { kind: 'os', facts: null })
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => osIn(stage)?.under.length === 1)
    const waiting = statusIn(stage, leaderOf(stage)).rollout?.nodes.filter(({ state }) => state === 'waiting')
    expect(waiting?.map(({ detail }) => detail)).toEqual([
      expect.stringMatching(/^has the image, and waits for host-\d$/),
    ])
  })
})

describe('agents that upgrade in parallel', () => {
  test('let a waiting guarded command run before the next agent starts', async () => {
    const stage = await slotted({ count: 9, cluster: { servers: 3 } })
    upgrade(stage, leaderOf(stage), 'good-1', { maxUnavailable: 2 })
    stage.workUntil(() => osIn(stage)?.under.length === 2)
    const [server] = followersOf(stage)
    if (server === undefined) throw new Error('too few servers')
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    stage.workUntil(() => command(stage, server, guarded) === 'ok')
    expect(osIn(stage)?.moved.length).toBeLessThan(9)
  })

  test('are shown on every machine as waiting for a queued guarded command', async () => {
    const stage = await slotted({ count: 9, cluster: { servers: 3 } })
    upgrade(stage, leaderOf(stage), 'good-1', { maxUnavailable: 2 })
    stage.workUntil(() => osIn(stage)?.under.length === 2)
    const [server] = followersOf(stage)
    const leader = leaderOf(stage)
    const agent = stage.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id))
    if (server === undefined || agent === undefined) throw new Error('too few machines')
    const guarded = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    const told = `has the image, and waits for ${server.claim.name} to run its command`
    stage.workUntil(() => {
      command(stage, server, guarded)
      return [leader, server, agent].every((actor) =>
        statusIn(stage, actor).rollout?.nodes.some(({ detail }) => detail === told),
      )
    })
  })
})

describe('an agent with a long-running rollout step', () => {
  test('does not block another agent from replacing a dead server', async () => {
    const stage = await slotted({ count: 5, cluster: { replaceAfterMs: 60_000, promote: 'any' } })
    const voters = () => planIn(leaderOf(stage)).plan.voters
    upgrade(stage, leaderOf(stage), 'good-1')
    for (const actor of stage.actors) if (!voters().includes(actor.id)) stage.deaf.add(actor)
    stage.workUntil(() => osIn(stage)?.under.length === 1)
    const leader = leaderOf(stage)
    const dead = stage.actors.find((actor) => actor !== leader && voters().includes(actor.id))
    if (dead === undefined) throw new Error('too few servers')
    stage.switchOff(dead)
    stage.workUntil(() => voters().length === 3 && !voters().includes(dead.id))
    expect(osIn(stage)?.under).toHaveLength(1)
  })
})

describe.for(['server', 'agent'] as const)('a machine (%s) that is lost during its rollout step', (role) => {
  test('gets its full deadline again after a resume, however long the rollout was halted', async () => {
    const stage = await slotted({ count: 5 })
    upgrade(stage, leaderOf(stage), 'good-1')
    const turn = () => (role === 'server' ? planIn(leaderOf(stage)).plan.act : osIn(stage)?.under[0])
    stage.workUntil(() => turn() != null)
    const lost = actorOf(stage, turn()?.node)
    stage.switchOff(lost)
    stage.pass(2 * LOST_MS)
    expect(osIn(stage)?.state).toBe('halted')
    expect(steer(stage, 'resume')).toBe('ok')
    stage.pass(LOST_MS - 2 * 60_000)
    expect(osIn(stage)?.state).toBe('running')
    stage.pass(2 * 60_000)
    expect(osIn(stage)).toMatchObject({ state: 'halted', reason: expect.stringMatching(/silent for 30 min/) })
    expect(steer(stage, 'resume')).toBe('ok')
    back(stage, lost)
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
  })
})

describe('a rollout that is left with too few servers', () => {
  test('reports that, and continues once an operator accepts downtime', async () => {
    const stage = await slotted({ count: 3 })
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => osIn(stage)?.state === 'paused')
    const leader = leaderOf(stage)
    const gone = stage.actors.find((actor) => actor !== leader && !stage.boots.includes(actor))
    if (gone === undefined) throw new Error('everybody rebooted')
    expect(command(stage, leader, { verb: 'remove', node: gone.id })).toBe('ok')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.voters.length === 2)
    expect(steer(stage, 'resume')).toBe('ok')
    stage.pass(60_000)
    const waiting = statusIn(stage, leaderOf(stage)).rollout?.nodes.find(({ state }) => state === 'waiting')
    expect(waiting?.detail).toMatch(/with 2 servers .* \(`muster rollout limit --accept-downtime`\)$/)
    const limits = { acceptDowntime: true }
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'limit', limits })).toBe('ok')
    // There is no leader while one of two servers is down.
    stage.workUntil(() => planIn(leader).plan.os?.moved.length === 2)
  })
})

describe('during a rollout of k3s settings', () => {
  test('a rollout command affects the OS rollout only if it selects that rollout explicitly', async () => {
    const stage = await slottedK3s(3)
    const server = leaderOf(stage)
    upgrade(stage, server, 'good-1')
    configure(stage, { version: 'v1.31.0+k3s1' })
    const states = () => {
      const { os, rollout } = planIn(server).plan
      return [os?.state, rollout?.state]
    }
    expect(states()).toEqual(['running', 'running'])
    expect(answerTo(stage, server, { verb: 'rollout', to: 'abort' })).toMatchObject({
      ok: false,
      hint: expect.stringContaining('`--os`'),
    })
    expect(command(stage, server, { verb: 'rollout', to: 'pause', kind: 'os' })).toBe('ok')
    expect(states()).toEqual(['paused', 'running'])
    const { problems, rollout, beside } = statusIn(stage, server)
    expect(problems.find(({ code }) => code === 'os.paused')?.hint).toContain('`muster rollout resume --os`')
    expect([rollout?.kind, beside?.kind, beside?.state]).toEqual(['distribution', 'os', 'paused'])
    expect(command(stage, server, { verb: 'rollout', to: 'pause' })).toBe('ok')
    expect(command(stage, server, { verb: 'rollout', to: 'abort', kind: 'os' })).toBe('ok')
    expect(states()).toEqual(['aborted', 'paused'])
  })
})
