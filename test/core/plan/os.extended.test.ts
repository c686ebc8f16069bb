import { describe, expect, test } from 'vitest'
import { DECLINE_MS, OS_ROLLOUT_STEP_MS, UPGRADE_ERROR_MS } from '../../../src/core/base/timing.ts'
import { DEFAULT_POLICY, type RolloutPolicy } from '../../../src/core/plan/os.ts'
import { type Actor, type Cast, followersOf, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import {
  answerTo,
  command,
  go,
  osOrderOf,
  type SlotStage,
  slotted,
  slottedK3s,
  target,
  upgrade,
} from '../os-harness.ts'

const serversIn = (stage: Cast): Actor[] =>
  stage.actors.filter(({ id }) => planIn(leaderOf(stage)).plan.voters.includes(id))
const agentsIn = (stage: Cast): Actor[] => stage.actors.filter((actor) => !serversIn(stage).includes(actor))
const osIn = (stage: SlotStage) => planIn(leaderOf(stage)).plan.os
const bootedBy = (stage: SlotStage, actor: Actor): string | null | undefined =>
  stage.slots.get(actor)?.facts.booted.digest
const isOver = (stage: SlotStage): boolean => {
  const leader = stage.actors.find(({ isOn, state }) => isOn && state.replication.leadership !== null)
  if (leader === undefined) return false
  const { plan } = planIn(leader)
  return plan.os !== null && plan.members.every(({ id }) => plan.os?.moved.includes(id))
}

async function five(): Promise<SlotStage> {
  return await slotted({ count: 5 })
}

describe('an OS upgrade of five machines', () => {
  test('upgrades the servers one at a time with the leader last, and then the agents', async () => {
    const stage = await five()
    const first = leaderOf(stage)
    expect(upgrade(stage, first, 'good-1')).toBe('ok')
    stage.workUntil(() => isOver(stage))
    for (const actor of stage.actors) expect(bootedBy(stage, actor)).toBe('good-1')
    const servers = serversIn(stage)
    const names = stage.boots.map(({ name }) => name)
    expect(names.slice(0, 3).sort()).toEqual(servers.map(({ name }) => name).sort())
    expect(names[2]).toBe(first.name)
    expect(stage.boots).toHaveLength(5)
    expect(statusIn(stage, stage.actor(0)).rollout).toMatchObject({
      kind: 'os',
      state: 'done',
      target: 'good-1',
    })
    stage.pass(15_000)
    expect(statusIn(stage, stage.actor(4)).nodes.map(({ os }) => os.digest)).toEqual(Array(5).fill('good-1'))
  })

  test('skips a machine that already runs the image', async () => {
    const stage = await five()
    const [agent] = agentsIn(stage)
    const slot = agent === undefined ? undefined : stage.slots.get(agent)
    if (agent === undefined || slot === undefined) throw new Error('there is no agent')
    slot.facts = { ...slot.facts, booted: { slot: 'active', digest: 'good-1', version: 'good-1' } }
    stage.tell(agent, { kind: 'os', facts: slot.facts })
    stage.pass(5_000)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toHaveLength(4)
    expect(stage.boots).not.toContain(agent)
  })

  test('need not be running for unreadable slots to be reported as a problem', async () => {
    const stage = await five()
    const actor = stage.actor(0)
    const slot = stage.slots.get(actor)
    if (slot === undefined) throw new Error('it has no slots')
    stage.tell(actor, { kind: 'os', facts: { ...slot.facts, problem: 'the disk is not there' } })
    const { problems } = statusIn(stage, actor)
    expect(problems).toMatchObject([{ code: 'os.not-staged', message: 'the disk is not there' }])
  })

  test('shows each machine’s progress, and what it waits for, in the status', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1')
    const [agent] = agentsIn(stage)
    if (agent === undefined) throw new Error('there is no agent')
    const said = new Set<string>()
    stage.workUntil(() => {
      for (const { name, detail } of statusIn(stage, agent).rollout?.nodes ?? [])
        if (detail !== null) said.add(detail.replace(/host-\d/g, 'X').replace(name, 'X'))
      return isOver(stage)
    })
    stage.pass(15_000)
    expect([...said].sort()).toEqual([
      'good-1 is on trial, ready: it has to stay healthy, or falls back 10 min after its boot',
      'has not reported which image it runs; if this persists, check the machine’s log',
      'has the image, and waits for X',
      'has the image, and waits for X (reboot)',
      'has the image, and waits for the servers',
      'is back, but has not reported which image it runs',
      'is being drained, then reboots',
      'is down: it is rebooting, or does not come up',
      'is preparing the image',
      'is unreachable, and follows once it is back',
      'runs good-1, ready',
    ])
    expect(statusIn(stage, agent).rollout?.nodes.map(({ detail }) => detail)).toEqual(Array(5).fill(null))
  })

  test('halts at the first machine that falls back, and says why', async () => {
    const stage = await five()
    stage.bad.set('panics-1', 'it died')
    upgrade(stage, leaderOf(stage), 'panics-1')
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(stage.boots).toHaveLength(1)
    const { act, os } = planIn(leaderOf(stage)).plan
    expect(act).toBeNull()
    expect(os?.failed).toHaveLength(1)
    expect(os?.reason).toMatch(/it died/)
    const shown = statusIn(stage, leaderOf(stage)).rollout?.nodes ?? []
    expect(shown.flatMap(({ state, detail }) => (state === 'failed' ? detail : []))).toEqual(['it died'])
    stage.pass(120_000)
    stage.work()
    expect(stage.boots).toHaveLength(1)
    const { problems, rollout } = statusIn(stage, stage.actor(0))
    expect(problems.map(({ code }) => code)).toContain('os.halted')
    expect(rollout?.nodes.filter(({ state }) => state === 'failed')).toHaveLength(1)
  })

  test('halts without a reboot if a drain fails, names the pod, and continues after a resume', async () => {
    const stage = await five()
    for (const actor of stage.actors) stage.stays.set(actor, 'did not go down: default/web did not leave')
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(stage.boots).toHaveLength(0)
    const { act, os } = planIn(leaderOf(stage)).plan
    expect(act).toBeNull()
    expect(os?.reason).toMatch(/default\/web did not leave/)
    const [server] = os?.failed ?? []
    expect(serversIn(stage).map(({ id }) => id)).toContain(server?.node)
    stage.stays.clear()
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })).toBe('ok')
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toHaveLength(5)
  })

  test('reboots a machine into its old image, with a majority’s permits, if it misses the health deadline', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'sick-1', { healthDeadlineMs: 60_000 })
    stage.workUntil(() => stage.boots.length === 1)
    const [sick] = stage.boots
    if (sick === undefined) throw new Error('nobody rebooted')
    const facts = stage.slots.get(sick)?.facts
    if (facts === undefined) throw new Error('no slots')
    stage.tell(sick, { kind: 'os', facts: { ...facts, failedCheck: 'a check fails' } })
    stage.pass(40_000)
    expect(osOrderOf(sick)?.step).toEqual({ kind: 'wait' })
    stage.pass(30_000)
    expect(osOrderOf(sick)?.step).toMatchObject({ kind: 'rollback', reason: expect.stringMatching(/check/) })
    const slot = stage.slots.get(sick)
    if (slot !== undefined) slot.facts = { ...slot.facts, failedCheck: null }
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(bootedBy(stage, sick)).toBe('good-0')
    expect(planIn(leaderOf(stage)).plan.act).toBeNull()
  })

  test('picks agents as canaries, and pauses after them until an operator resumes', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    stage.workUntil(() => osIn(stage)?.state === 'paused')
    expect(agentsIn(stage).map(({ name }) => name)).toContain(stage.boots[0]?.name)
    stage.pass(60_000)
    stage.work()
    expect(stage.boots).toHaveLength(1)
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })).toBe('ok')
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toHaveLength(5)
  })

  test('picks an agent as the canary even if a server downloads the image first', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1', { canary: 1 })
    for (const server of serversIn(stage)) {
      const slot = stage.slots.get(server)
      if (slot !== undefined) stage.tell(server, { kind: 'os', facts: { ...slot.facts, staged: 1 } })
    }
    stage.pass(30_000)
    expect(planIn(leaderOf(stage)).plan.act).toBeNull()
    const shown = statusIn(stage, leaderOf(stage)).rollout?.nodes.filter(({ role }) => role === 'server')
    expect(new Set(shown?.map(({ detail }) => detail))).toEqual(
      new Set(['has the image, and waits for an agent to go first']),
    )
    stage.workUntil(() => osIn(stage)?.state === 'paused')
    expect(agentsIn(stage)).toContain(stage.boots[0])
  })

  test('continues where it left off after the leader crashes', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => stage.boots.length === 1)
    const dead = leaderOf(stage)
    expect(planIn(dead).plan.act).not.toBeNull()
    stage.switchOff(dead)
    stage.until(() => stage.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const [server] = stage.boots
    stage.workUntil(() => osIn(stage)?.moved.includes(server?.id ?? dead.id) === true)
    for (let i = 0; i < 60; i++) {
      stage.work()
      stage.pass(1_000)
    }
    // While one of three servers is off, muster must not reboot another.
    expect(stage.boots.filter((actor) => serversIn(stage).includes(actor)).map(({ name }) => name)).toEqual([
      server?.name,
    ])
    stage.switchOn(dead)
    const facts = stage.slots.get(dead)?.facts
    if (facts !== undefined) stage.tell(dead, { kind: 'os', facts })
    stage.workUntil(() => isOver(stage))
  })

  test('has a healthy server release the disruption lock if it gets no permits, and retries later', async () => {
    const stage = await five()
    stage.drop = (_from, _to, message) => message.kind === 'permit'
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act !== null)
    const { act } = planIn(leaderOf(stage)).plan
    stage.pass(DECLINE_MS - 5_000)
    expect(planIn(leaderOf(stage)).plan.act).toEqual(act)
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act?.attempt !== act?.attempt)
    expect(planIn(leaderOf(stage)).plan.history.map(({ cause }) => cause)).toContain('declined')
    expect(stage.boots).toHaveLength(0)
    expect(osIn(stage)?.state).toBe('running')
    stage.drop = () => false
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toHaveLength(5)
  })

  test('never reboots a server under a disruption lock that it has declined, even after a daemon restart', async () => {
    const stage = await five()
    const isTold = ({ id }: Actor): boolean => planIn(leaderOf(stage)).plan.act?.node === id
    stage.drop = (from, _to, message) =>
      message.kind === 'permit' || (isTold(from) && message.kind === 'beat')
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => stage.actors.some(isTold))
    const holder = stage.actors.find(isTold)
    if (holder === undefined) throw new Error('nobody is mid-step')
    const { attempt } = planIn(holder).plan.act ?? {}
    stage.until(() => holder.disk?.declined?.attempt === attempt)
    stage.switchOff(holder)
    stage.drop = (from, _to, message) => isTold(from) && message.kind === 'beat'
    stage.switchOn(holder)
    const facts = stage.slots.get(holder)?.facts
    if (facts !== undefined) stage.tell(holder, { kind: 'os', facts })
    const before = holder.said.length
    stage.pass(DECLINE_MS)
    stage.work()
    expect(stage.boots).toHaveLength(0)
    expect(holder.said.slice(before).map(({ message }) => message.kind)).not.toContain('permit.ask')
    stage.drop = () => false
    stage.workUntil(() => isOver(stage))
  })

  test('upgrades a machine that was powered off once it returns', async () => {
    const stage = await five()
    const [, late] = agentsIn(stage)
    if (late === undefined) throw new Error('too few')
    stage.switchOff(late)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => osIn(stage)?.moved.length === 4)
    stage.switchOn(late)
    const facts = stage.slots.get(late)?.facts
    if (facts !== undefined) stage.tell(late, { kind: 'os', facts })
    stage.workUntil(() => isOver(stage))
    expect(bootedBy(stage, late)).toBe('good-1')
  })

  test('skips a machine without A/B slots, but waits for one that has not reported its slots yet', async () => {
    const stage = await five()
    const [without, agent] = agentsIn(stage)
    if (without === undefined || agent === undefined) throw new Error('too few')
    stage.tell(without, { kind: 'os', facts: null })
    upgrade(stage, leaderOf(stage), 'good-1')
    const rollout = () => statusIn(stage, agent).rollout
    stage.workUntil(() => osIn(stage)?.moved.length === 4)
    stage.until(() => rollout()?.state === 'done')
    const skipped = { state: 'skipped', detail: 'has no A/B slots that muster knows: it stays as it is' }
    expect(rollout()?.nodes.filter(({ state }) => state !== 'done')).toEqual([
      expect.objectContaining(skipped),
    ])
    for (const actor of stage.actors) {
      expect(statusIn(stage, actor).rollout?.state).toBe('done')
      expect(statusIn(stage, actor).waitingFor).toEqual([])
    }

    // A new leader assumes nothing about a machine that it has not heard from.
    const former = leaderOf(stage)
    stage.switchOff(without)
    stage.switchOff(former)
    stage.until(() => stage.actors.some(({ isOn, state }) => isOn && state.replication.leadership !== null))
    stage.until(() => rollout()?.state === 'running')
    stage.switchOn(without)
    stage.pass(15_000)
    const waiting = rollout()?.nodes.find(({ state }) => state !== 'done')
    expect(waiting).toMatchObject({
      state: 'waiting',
      detail: expect.stringMatching(/has not reported which/),
    })
    stage.tell(without, { kind: 'os', facts: null })
    stage.until(() => rollout()?.state === 'done')
  })

  test('starts staging the image on all machines before any reboots', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1')
    const [first] = stage.actors
    if (first === undefined) throw new Error('nobody')
    for (const actor of stage.actors) expect(osOrderOf(actor)?.step).toEqual({ kind: 'stage' })
    expect(planIn(first).plan.act).toBeNull()
  })

  test('halts if the lock holder is lost, and keeps the disruption lock until an operator breaks it', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act !== null)
    const { act } = planIn(leaderOf(stage)).plan
    const holder = stage.actors.find(({ id }) => id === act?.node)
    if (holder === undefined || act === null) throw new Error('no holder')
    stage.switchOff(holder)
    stage.pass(OS_ROLLOUT_STEP_MS + DEFAULT_POLICY.healthDeadlineMs + 60_000)
    expect(osIn(stage)?.state).toBe('halted')
    expect(planIn(leaderOf(stage)).plan.act).toEqual(act)
    expect(command(stage, leaderOf(stage), { verb: 'act-break', attempt: act.attempt })).toBe('ok')
    expect(planIn(leaderOf(stage)).plan.act).toBeNull()
    expect(osIn(stage)?.state).toBe('halted')
  })

  test.for(['server', 'agent'] as const)(
    'halts with the reason if a machine (%s) cannot arm its trial boot, without ending its step',
    async (role) => {
      const stage = await five()
      const said = 'the trial cannot be armed: no room for grubenv'
      const failing = (role === 'server' ? serversIn : agentsIn)(stage)
      for (const actor of failing) stage.failing.set(actor, said)
      upgrade(stage, leaderOf(stage), 'good-1')
      const details = () =>
        statusIn(stage, stage.actor(0)).rollout?.nodes.flatMap(({ state, detail }) =>
          state === 'changing' ? [detail] : [],
        )
      stage.workUntil(() => details()?.includes(said) === true)
      const before = planIn(leaderOf(stage)).plan
      expect(before.os?.state).toBe('running')
      const told = stage.now
      stage.workUntil(() => osIn(stage)?.state === 'halted')
      expect(stage.now - told).toBeLessThan(2 * UPGRADE_ERROR_MS)
      const { act, os } = planIn(leaderOf(stage)).plan
      expect(os?.reason).toMatch(/^host-\d: the trial cannot be armed: no room for grubenv$/)
      expect(act).toEqual(before.act)
      expect(act?.kind).toBe(role === 'server' ? 'reboot' : undefined)
      expect(os?.under).toEqual(before.os?.under)
      expect(stage.boots.filter((actor) => failing.includes(actor))).toEqual([])
      expect(details()).toEqual([said])

      stage.failing.clear()
      expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })).toBe('ok')
      stage.workUntil(() => isOver(stage))
      expect(stage.boots).toHaveLength(5)
    },
  )

  test('halts before any reboot if a machine cannot stage the image', async () => {
    const stage = await five()
    upgrade(stage, leaderOf(stage), 'missing-1')
    const [, other] = stage.actors
    const facts = other === undefined ? undefined : stage.slots.get(other)?.facts
    if (other === undefined || facts === undefined) throw new Error('nobody')
    stage.tell(other, { kind: 'os', facts: { ...facts, problem: 'no room' } })
    stage.pass(90_000)
    expect(osIn(stage)).toMatchObject({ state: 'halted', reason: expect.stringMatching(/no room/) })
    expect(stage.boots).toHaveLength(0)
  })
})

describe('a dry run on the leader', () => {
  const ask = (stage: SlotStage, policy: Partial<RolloutPolicy> = {}) => {
    const { index } = planIn(leaderOf(stage))
    const wanted = { target: target('good-1'), policy: { ...DEFAULT_POLICY, ...policy } }
    const [server] = followersOf(stage)
    const answer = answerTo(stage, server ?? leaderOf(stage), { verb: 'upgrade', ...wanted, dryRun: true })
    // A dry run does not change the plan.
    expect(planIn(leaderOf(stage)).index).toBe(index)
    return answer
  }

  test('reports what an upgrade would wait for', async () => {
    const stage = await five()
    expect(ask(stage)).toMatchObject({ ok: true, message: 'nothing stands in the way of the upgrade' })
    const [agent] = agentsIn(stage)
    if (agent === undefined) throw new Error('there is no agent')
    stage.tell(agent, { kind: 'os', facts: null })
    const [, server] = followersOf(stage)
    if (server === undefined) throw new Error('too few')
    stage.switchOff(server)
    stage.pass(15_000)
    const name = server.claim.name
    const slotless = '1 of 5 machines has no A/B slots, and will not be upgraded'
    expect(ask(stage).message).toBe(`${slotless}; no server reboots until the following are healthy: ${name}`)
    expect(ask(stage, { acceptDowntime: true }).message).toBe(slotless)
  })

  test('validates a settings change without applying it', async () => {
    const stage = await five()
    const { index } = planIn(leaderOf(stage))
    const change = (maxNodes: number, more = {}) =>
      answerTo(stage, leaderOf(stage), {
        verb: 'config',
        settings: { maxNodes },
        acceptDowntime: false,
        ...more,
      })
    expect(change(9, { dryRun: true }).ok).toBe(true)
    const { ok, message } = change(2, { dryRun: true })
    expect(planIn(leaderOf(stage)).index).toBe(index)
    expect([ok, message]).toEqual([false, change(2).message])
  })

  test('refuses an upgrade for the same reasons as a real run', async () => {
    const one = await slotted({ count: 1 })
    expect(ask(one)).toMatchObject({ ok: false, message: expect.stringMatching(/accept the downtime/) })
    expect(ask(one, { acceptDowntime: true }).ok).toBe(true)
    const stage = await five()
    expect(ask(stage, { snapshot: true }).message).toMatch(/cannot take a snapshot/)
    upgrade(stage, leaderOf(stage), 'good-2')
    stage.workUntil(() => planIn(leaderOf(stage)).plan.act !== null)
    expect(ask(stage)).toMatchObject({
      ok: false,
      message: expect.stringMatching(/changing to another image/),
    })
  })
})

describe('the datastore snapshot before an OS upgrade', () => {
  test('is taken once, if requested, before the first server is drained', async () => {
    const stage = await slottedK3s(3)
    expect(upgrade(stage, leaderOf(stage), 'good-1', { snapshot: true })).toBe('ok')
    const without = () => ({ snapshot: null })
    go(stage, () => planIn(leaderOf(stage)).plan.act?.kind === 'reboot', without)
    const holder = stage.actors.find(({ id }) => id === planIn(leaderOf(stage)).plan.act?.node)
    if (holder === undefined) throw new Error('nobody holds the lock')
    let rounds = 0
    go(stage, () => ++rounds > 120, without)
    expect(stage.boots).toHaveLength(0)
    expect(osOrderOf(holder)?.step).toEqual({ kind: 'wait' })
    const name = osIn(stage)?.snapshot?.name ?? ''
    expect(name).toMatch(/^muster-os-1-/)
    expect(orderOf(holder).snapshot).toBe(name)
    go(
      stage,
      () => isOver(stage),
      (actor) => ({ snapshot: actor === holder ? name : null }),
    )
    expect(stage.boots).toHaveLength(3)
    expect(stage.boots[0]).toBe(holder)
    expect(osIn(stage)?.snapshot).toMatchObject({ name, node: holder.id })
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'rollback' })).toBe('ok')
    expect(osIn(stage)).toMatchObject({ number: 2, snapshot: { name, node: holder.id } })
  })

  test('is named in the hint when a machine falls back', async () => {
    const stage = await slottedK3s(3)
    stage.bad.set('panics-1', 'it died')
    upgrade(stage, leaderOf(stage), 'panics-1', { snapshot: true })
    go(stage, () => osIn(stage)?.state === 'halted')
    const { problems } = statusIn(stage, stage.actor(0))
    const halted = problems.find(({ code }) => code === 'os.halted')
    expect(halted?.hint).toMatch(/the snapshot muster-os-1-\S+ on host-\d has the datastore from before/)
  })

  test('is not needed for a rollback while a server still runs the older Kubernetes version', async () => {
    const stage = await slottedK3s(3, null)
    upgrade(stage, leaderOf(stage), 'good-1')
    const versions = (actor: Actor) => ({
      version: bootedBy(stage, actor) === 'good-1' ? 'v1.31.0+k3s1' : 'v1.30.0+k3s1',
    })
    const back = (more: object = {}) =>
      command(stage, leaderOf(stage), { verb: 'rollout', to: 'rollback', ...more })
    go(stage, () => osIn(stage)?.moved.length === 1, versions)
    command(stage, leaderOf(stage), { verb: 'rollout', to: 'pause' })
    go(stage, () => planIn(leaderOf(stage)).plan.act === null, versions)
    expect(osIn(stage)?.moved.length).toBeLessThan(3)
    expect(back()).toBe('ok')
    go(stage, () => isOver(stage), versions)
    for (const actor of stage.actors) expect(bootedBy(stage, actor)).toBe('good-0')

    upgrade(stage, leaderOf(stage), 'good-1')
    go(stage, () => isOver(stage), versions)
    expect(osIn(stage)?.before).toBe('v1.30.0+k3s1')
    expect(back()).toMatch(/read the datastore: v1\.30\.0\+k3s1 is an older minor version than v1\.31/)
    expect(osIn(stage)?.number).toBe(3)
    expect(back({ keepDatastore: true })).toBe('ok')
    expect(osIn(stage)?.number).toBe(4)
  })

  test('is refused if the cluster cannot take snapshots', async () => {
    const stage = await five()
    expect(upgrade(stage, leaderOf(stage), 'good-1', { snapshot: true })).toMatch(/cannot take a snapshot/)
  })
})

describe('a single-server cluster', () => {
  test('accepts an OS upgrade only if the operator accepts downtime', async () => {
    const stage = await slotted({ count: 1 })
    expect(upgrade(stage, stage.actor(0), 'good-1')).toMatch(/accept the downtime/)
    expect(upgrade(stage, stage.actor(0), 'good-1', { acceptDowntime: true })).toBe('ok')
    stage.workUntil(() => isOver(stage))
    expect(bootedBy(stage, stage.actor(0))).toBe('good-1')
  })
})
