import { describe, expect, test } from 'vitest'
import { commandLockError } from '../../../src/core/guarded-commands/queue.ts'
import { endRemoval } from '../../../src/core/plan/changes/membership.ts'
import { type NextPlan, nameOf, type Plan } from '../../../src/core/plan/plan.ts'
import { isDistributionHeldBack } from '../../../src/core/plan/rollback-restore.ts'
import { copyOf } from '../detached-node.ts'
import { type Actor, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import { command, go, OLD, type SlotStage, slottedK3s, steered, upgrade } from '../os-harness.ts'

const NEW = 'good-1'

const bootedBy = (stage: SlotStage, actor: Actor) => stage.slots.get(actor)?.facts.booted.digest
const osIn = (stage: SlotStage) => planIn(leaderOf(stage)).plan.os
const datastoreIn = (stage: SlotStage) => planIn(leaderOf(stage)).plan.datastore
const serversIn = (stage: SlotStage): Actor[] =>
  stage.actors.filter(({ id }) => planIn(leaderOf(stage)).plan.voters.includes(id))

/** Each OS image contains its own Kubernetes version. */
const told = (stage: SlotStage) => (actor: Actor) => ({
  version: bootedBy(stage, actor) === NEW ? 'v1.31.0+k3s1' : 'v1.30.0+k3s1',
})

const isOver = (stage: SlotStage): boolean => {
  const leads = stage.actors.some(({ isOn, state }) => isOn && state.replication.leadership !== null)
  if (!leads) return false
  const { members, os, act } = planIn(leaderOf(stage)).plan
  return (
    act === null &&
    members.every(({ id }) => os?.moved.includes(id)) &&
    datastoreIn(stage).members.length === 3
  )
}

const back = (stage: SlotStage, more: object = { restoreSnapshot: true }): string =>
  command(stage, leaderOf(stage), { verb: 'rollout', to: 'rollback', ...more })

/** All machines run a newer minor version, and one server has the snapshot from before the upgrade. */
async function upgraded(
  first: string | null = OLD,
  settings = {},
): Promise<{ stage: SlotStage; holder: Actor }> {
  const stage = await slottedK3s(5, null, first, settings)
  expect(upgrade(stage, leaderOf(stage), NEW, { snapshot: true })).toBe('ok')
  go(stage, () => isOver(stage), told(stage))
  const holder = stage.actors.find(({ id }) => id === osIn(stage)?.snapshot?.node)
  if (holder === undefined) throw new Error('nobody has the snapshot')
  return { stage, holder }
}

describe('an OS rollback with a datastore restore', () => {
  test.each([
    ['', OLD],
    [', even if the previous image’s digest is unknown', null],
  ])(
    'rebuilds the datastore from the snapshot, and never runs the newer Kubernetes on it%s',
    async (_, first) => {
      const { stage, holder } = await upgraded(first)
      expect(back(stage, {})).toMatch(/may not be able to read the datastore/)
      const before = datastoreIn(stage)
      stage.boots.length = 0
      expect(back(stage)).toBe('ok')
      const served: string[] = []
      const reset: Actor[] = []
      const versions = told(stage)
      go(
        stage,
        () => isOver(stage),
        (actor) => {
          const { role, action, source, epoch } = orderOf(actor)
          if (source !== null && !reset.includes(actor)) reset.push(actor)
          const wanted = epoch === before.epoch ? NEW : first
          if (role === 'server' && action !== 'stop' && bootedBy(stage, actor) !== wanted)
            served.push(`${actor.name} ${action} ${epoch}`)
          return versions(actor)
        },
      )
      expect(served).toEqual([])
      expect(reset.map(({ name }) => name)).toEqual([holder.name])
      expect(stage.boots[0]).toBe(holder)
      expect(stage.boots).toHaveLength(5)
      for (const actor of stage.actors) expect(bootedBy(stage, actor)).toBe(first)
      expect(datastoreIn(stage)).toMatchObject({ epoch: before.epoch + 1, made: before.made, remains: null })
      expect(datastoreIn(stage).members[0]).toBe(holder.id)
      expect(statusIn(stage, holder).problems).toEqual([])
    },
  )

  test('lets `muster run` take the lock while paused, and restores only after the lock is released', async () => {
    const { stage, holder } = await upgraded()
    const plan = () => planIn(leaderOf(stage)).plan
    const agent = stage.actors.find((actor) => !serversIn(stage).includes(actor)) ?? expect.fail()
    const run = { verb: 'act-run', node: agent.id, acceptDowntime: false } as const
    expect(back(stage)).toBe('ok')
    go(stage, () => planIn(holder).plan.act?.kind === 'reboot', told(stage))
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'pause' })).toBe('ok')
    go(stage, () => plan().os?.moved.includes(holder.id) === true, told(stage))

    // If the rollback were running, the restore would get the lock first.
    const running: Plan = { ...plan(), os: { ...(plan().os ?? expect.fail()), state: 'running' } }
    const leader = copyOf(leaderOf(stage), stage.now)
    expect(commandLockError(leader.step(), running, run, agent.id)?.message).toContain('about to restore')

    expect(command(stage, agent, run)).toBe('ok')
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'resume' })).toBe('ok')
    stage.pass(3_000)
    expect(plan()).toMatchObject({ act: { kind: 'run' }, os: { restore: { isBegun: false } } })
    stage.tell(agent, { kind: 'errand.cancel', attempt: plan().acts })
    go(stage, () => isOver(stage), told(stage))
    expect(plan().os?.restore?.isBegun).toBe(true)
  })

  test('restores only once if the command is repeated', async () => {
    const { stage } = await upgraded()
    const { epoch } = datastoreIn(stage)
    for (let i = 0; i < 2; i++) {
      expect(back(stage)).toBe('ok')
      go(stage, () => isOver(stage), told(stage))
      expect(datastoreIn(stage).epoch).toBe(epoch + 1)
    }
  })

  test('does not stop Kubernetes on rolled-back servers if the command is repeated', async () => {
    const { stage, holder } = await upgraded()
    const { plan: upgradedPlan } = planIn(leaderOf(stage))
    const again = (plan: Plan): Plan => {
      const os = steered(plan, 'rollback', {}, true)
      if (typeof os === 'string') throw new Error(os)
      expect(os.moved).toEqual([])
      return { ...plan, os }
    }
    const onTheWay = again(upgradedPlan)
    expect(isDistributionHeldBack(holder.state, onTheWay)).toBe(false)
    expect(back(stage)).toBe('ok')
    go(stage, () => isOver(stage), told(stage))
    const { plan } = planIn(leaderOf(stage))
    for (const { state } of serversIn(stage)) expect(isDistributionHeldBack(state, again(plan))).toBe(false)
    // Until the restore, the first rolled-back server still stays out of the datastore.
    expect(isDistributionHeldBack(holder.state, again(onTheWay))).toBe(true)
  })

  test('falls back to another server’s data if the snapshot is unusable and an operator aborts', async () => {
    const { stage, holder } = await upgraded()
    const before = datastoreIn(stage)
    expect(back(stage)).toBe('ok')
    const fails = (actor: Actor) => {
      const isFailing = orderOf(actor).source !== null
      return isFailing ? { healthy: false, ready: false, running: false } : told(stage)(actor)
    }
    go(stage, () => datastoreIn(stage).remains !== null, fails)
    expect(upgrade(stage, leaderOf(stage), 'good-2')).toMatch(/is being restored from a snapshot/)
    let rounds = 0
    go(stage, () => ++rounds > 60, fails)
    expect(planIn(leaderOf(stage)).plan.act).toMatchObject({ kind: 'reset', node: holder.id })
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'abort' })).toBe('ok')
    go(stage, () => datastoreIn(stage).members.length === 3, told(stage))
    const { members, epoch, made } = datastoreIn(stage)
    expect({ epoch, made }).toEqual({ epoch: before.epoch + 2, made: before.made })
    expect(members[0]).not.toBe(holder.id)
    expect(osIn(stage)).toMatchObject({ state: 'aborted', restore: null })
  })

  test('retries on the server that has the snapshot after an operator breaks the lock', async () => {
    const { stage, holder } = await upgraded()
    expect(back(stage)).toBe('ok')
    const act = () => planIn(leaderOf(stage)).plan.act
    const fails = (actor: Actor) =>
      orderOf(actor).source === null ? told(stage)(actor) : { healthy: false, ready: false, running: false }
    go(stage, () => act()?.kind === 'reset', fails)
    const { attempt = 0 } = act() ?? {}
    expect(command(stage, leaderOf(stage), { verb: 'act-break', attempt })).toBe('ok')
    go(stage, () => act() !== null, fails)
    expect(act()).toMatchObject({ kind: 'reset', node: holder.id })
    go(stage, () => isOver(stage), told(stage))
  })

  test('keeps servers out of the datastore until they have rolled back, and must be completed for them', async () => {
    const { stage, holder } = await upgraded()
    expect(back(stage)).toBe('ok')
    go(
      stage,
      () => datastoreIn(stage).members.includes(holder.id) && osIn(stage)?.restore?.isBegun === true,
      told(stage),
    )
    const lead = () => leaderOf(stage)
    expect(command(stage, lead(), { verb: 'rollout', to: 'pause' })).toBe('ok')
    go(stage, () => planIn(lead()).plan.act === null, told(stage))
    expect(command(stage, lead(), { verb: 'rollout', to: 'abort' })).toMatch(
      /cannot use until they roll back/,
    )
    expect(upgrade(stage, lead(), NEW)).toMatch(/cannot use until they roll back/)
    const left = serversIn(stage).filter((actor) => bootedBy(stage, actor) === NEW)
    expect(left.length).toBeGreaterThan(0)
    for (const actor of left) expect(orderOf(actor).action).toBe('stop')
    const said = statusIn(stage, holder).problems.find(({ code }) => code === 'os.datastore-returns')
    for (const { id } of left) expect(said?.message).toContain(nameOf(planIn(lead()).plan, id))
    expect(command(stage, lead(), { verb: 'rollout', to: 'resume' })).toBe('ok')
    go(stage, () => isOver(stage), told(stage))
    for (const actor of stage.actors) expect(bootedBy(stage, actor)).toBe(OLD)
  })

  test('neither shows a server with stopped Kubernetes as ready, nor prefers it for the shared address', async () => {
    const { stage, holder } = await upgraded(OLD, { address: '192.0.2.9' })
    expect(back(stage)).toBe('ok')
    go(
      stage,
      () => osIn(stage)?.restore?.isBegun === true && datastoreIn(stage).remains === null,
      told(stage),
    )
    expect(command(stage, leaderOf(stage), { verb: 'rollout', to: 'pause' })).toBe('ok')
    go(stage, () => planIn(leaderOf(stage)).plan.act === null, told(stage))
    const stopped = serversIn(stage).find((actor) => bootedBy(stage, actor) === NEW) ?? expect.fail()
    const [stoppedHealthyAt, holderHealthyAt] = [stopped, holder].map(({ state }) => state.address.wellAt)
    stage.pass(10_000)
    expect(stopped.state.address.wellAt).toBe(stoppedHealthyAt)
    expect(holder.state.address.wellAt).toBeGreaterThan(holderHealthyAt ?? 0)
    expect(statusIn(stage, stopped).self.stage).toBe('distributing')
    const { self, nodes } = statusIn(stage, holder)
    expect([self.stage, nodes.find(({ id }) => id === stopped.id)?.stage]).toEqual(['ready', 'distributing'])
  })

  test('is refused if a server has no previous image', async () => {
    const { stage, holder } = await upgraded()
    const [stuck] = serversIn(stage).filter((actor) => actor !== holder)
    const slot = stuck === undefined ? undefined : stage.slots.get(stuck)
    if (stuck === undefined || slot === undefined) throw new Error('no other server')
    stage.tell(stuck, { kind: 'os', facts: { ...slot.facts, isReversible: false } })
    stage.pass(5_000)
    expect(back(stage)).toMatch(
      /^cannot restore the snapshot: the server host-\d has no previous image to roll back to, so it could not rejoin/,
    )
  })

  test('is refused if the snapshot is missing or unreadable, or its server is unreachable', async () => {
    const { stage, holder } = await upgraded()
    const others = serversIn(stage).filter((actor) => actor !== holder)
    stage.switchOff(holder)
    go(stage, () => others.some(({ state }) => state.replication.leadership !== null), told(stage))
    stage.pass(10_000)
    expect(back(stage)).toMatch(/has the snapshot that the rollback must restore, but is unreachable/)
    stage.switchOn(holder)
    go(stage, () => isOver(stage) && holder.state.distribution.ready, told(stage))
    const { os } = planIn(leaderOf(stage)).plan
    if (os?.snapshot == null) throw new Error('no snapshot')
    const { plan } = planIn(leaderOf(stage))
    expect(steered({ ...plan, agentGeneration: 7 }, 'rollback', {}, true)).toMatch(/rotated since/)
    expect(steered({ ...plan, os: { ...os, snapshot: null } }, 'rollback', {}, true)).toMatch(/no snapshot/)
    expect(steered(plan, 'rollback', {}, true)).toMatchObject({
      restore: { node: holder.id, isBegun: false },
    })
  })
  test.for(['removed', 'demoted'] as const)(
    'is aborted if the server with the snapshot is %s before any machine has rolled back',
    async (why) => {
      const { stage, holder } = await upgraded()
      const { plan } = planIn(leaderOf(stage))
      const os = steered(plan, 'rollback', {}, true)
      if (typeof os === 'string') throw new Error(os)
      const act = { kind: 'remove', node: holder.id, attempt: 99, why, successor: null } as const
      const next: NextPlan = (changes) => ({ ...plan, ...changes })
      const datastore = { ...plan.datastore, members: [] }
      expect(endRemoval({ ...plan, os, act, datastore }, holder.id, 99, next)?.os).toMatchObject({
        state: 'aborted',
        reason: expect.stringMatching(/^host-\d has the snapshot/),
        restore: null,
      })
    },
  )
})
