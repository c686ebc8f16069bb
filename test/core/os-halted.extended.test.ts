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
  if (actor === undefined) throw new Error('nobody has a turn')
  return actor
}

function back(stage: SlotStage, actor: Actor): void {
  stage.switchOn(actor)
  const facts = stage.slots.get(actor)?.facts
  if (facts !== undefined) stage.tell(actor, { kind: 'os', facts })
}

describe('an agent that stays down in its turn', () => {
  test('halts the rollout, and keeps nobody from anything once a person has ended its turn', async () => {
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
    const errand = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    expect(answerTo(stage, server, errand).hint).toContain(wayOut)
    expect(command(stage, server, { verb: 'act-break', attempt })).toBe('ok')
    expect(osIn(stage)).toMatchObject({ state: 'halted', under: [] })
    expect(command(stage, server, { verb: 'act-break', attempt })).toMatch(/not held/)
    expect(steer(stage, 'rollback')).toBe('ok')
    stage.workUntil(() => osIn(stage)?.moved.length === 4)

    back(stage, agent)
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
  })
})

describe('a machine that falls back while a person holds the rollout up', () => {
  test('halts it, and whoever resumes has been told', async () => {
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

describe.for(['pause', 'abort'] as const)('an agent that is lost after a person’s %s', (to) => {
  test('is named, and how to end its turn: it keeps all else from beginning', async () => {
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

describe('an agent that its new image cuts off from all others', () => {
  test('boots what it ran before once its time is over, and says why', async () => {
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

/** A person ended its turn while it is sick with the new image. */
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

describe.for(['server', 'agent'] as const)('one %s that an image on trial makes sick', (role) => {
  test('goes back with all others, once a person has ended its turn', async () => {
    const { stage, sick, slot } = await endedOnTrial(role)
    expect(steer(stage, 'rollback')).toBe('ok')
    stage.workUntil(() => stage.boots.length === 2)
    expect(slot.facts.booted.digest).toBe(OLD)
    stage.tell(sick, { kind: 'os', facts: { ...slot.facts, failedCheck: null } })
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
    expect(osIn(stage)?.state).toBe('running')
  })
})

describe('a machine on trial whose turn a person ended, and that never becomes well', () => {
  test('has another turn once the rollout is resumed, and halts it when its time is over', async () => {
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

  test('gets the next image, for which it gives that one up', async () => {
    const { stage, sick, slot } = await endedOnTrial('server')
    expect(upgrade(stage, leaderOf(stage), 'good-2')).toBe('ok')
    stage.workUntil(() => slot.facts.booted.digest === OLD)
    slot.facts = { ...slot.facts, failedCheck: null }
    stage.tell(sick, { kind: 'os', facts: slot.facts })
    stage.workUntil(() => osIn(stage)?.moved.length === 5)
    expect(slot.facts.booted.digest).toBe('good-2')
  })
})

describe('a server that never booted the image, and is not well', () => {
  test('keeps no agent from going back, nor is one said to wait for it', async () => {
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

describe('a server that falls back, and is as sick as it was before', () => {
  test('halts the rollout soon, and for what the image did', async () => {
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

describe.for(['server', 'agent'] as const)('one %s that never stays with an image', (role) => {
  test('is tried last once a person resumes, and keeps no other of its kind from it', async () => {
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
})

describe('a canary that was lost, and came back healthy after the halt', () => {
  test('is looked at by whoever resumes: the others follow', async () => {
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

describe('the last machine, which was lost and came back healthy after the halt', () => {
  test('ends the rollout: nobody is left for whom a person would decide', async () => {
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

describe('the last machine, which was lost and is taken out of the cluster after the halt', () => {
  test('ends the rollout, too', async () => {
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

describe('a server without slots', () => {
  test('is not counted among those who are left', async () => {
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

  test('is none that an agent is said to wait for', async () => {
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

describe('agents that reboot several at once', () => {
  test('let a person’s command go before the next of them', async () => {
    const stage = await slotted({ count: 9, cluster: { servers: 3 } })
    upgrade(stage, leaderOf(stage), 'good-1', { maxUnavailable: 2 })
    stage.workUntil(() => osIn(stage)?.under.length === 2)
    const [server] = followersOf(stage)
    if (server === undefined) throw new Error('too few servers')
    const errand = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    stage.workUntil(() => command(stage, server, errand) === 'ok')
    expect(osIn(stage)?.moved.length).toBeLessThan(9)
  })

  test('are said to wait for that command on every machine', async () => {
    const stage = await slotted({ count: 9, cluster: { servers: 3 } })
    upgrade(stage, leaderOf(stage), 'good-1', { maxUnavailable: 2 })
    stage.workUntil(() => osIn(stage)?.under.length === 2)
    const [server] = followersOf(stage)
    const leader = leaderOf(stage)
    const agent = stage.actors.find(({ id }) => !planIn(leader).plan.voters.includes(id))
    if (server === undefined || agent === undefined) throw new Error('too few machines')
    const errand = { verb: 'act-run', node: server.id, acceptDowntime: false } as const
    const told = `has the image, and waits for ${server.claim.name} to run its command`
    stage.workUntil(() => {
      command(stage, server, errand)
      return [leader, server, agent].every((actor) =>
        statusIn(stage, actor).rollout?.nodes.some(({ detail }) => detail === told),
      )
    })
  })
})

describe('an agent whose turn lasts', () => {
  test('keeps no other from taking a dead server’s place', async () => {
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

describe.for(['server', 'agent'] as const)('one %s that is lost in its turn', (role) => {
  test('has its whole time again after a resume, however long the rollout was halted', async () => {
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
  test('says so, and goes on once a person accepts the downtime', async () => {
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
    // Nobody leads while one of two is down.
    stage.workUntil(() => planIn(leader).plan.os?.moved.length === 2)
  })
})

describe('while new settings of k3s are under way', () => {
  test('a person steers the rollout of the operating system by naming it, and no other', async () => {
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
