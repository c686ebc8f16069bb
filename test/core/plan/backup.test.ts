import { describe, expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { type Manifest, manifestsOf } from '../../../src/core/kubernetes/settings.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, leaderOf, planIn, statusIn, type TestWorld } from '../harness.ts'
import { orderOf, reconcile, reconcileUntil, running } from '../k3s-harness.ts'

const BACKUP = digest('ba'.repeat(32))

const datastoreIn = (world: TestWorld): Plan['datastore'] => planIn(leaderOf(world)).plan.datastore

/** Runs a command, and returns 'ok' or the reason for the refusal. */
function resultOf(
  world: TestWorld,
  at: Actor,
  command: object,
  except?: Parameters<typeof reconcileUntil>[2],
): string {
  const request = `r${at.effects.length}`
  const by = { who: 'a person', why: null, operator: null }
  world.dispatch(at, { kind: 'command', request, command, ...by } as Parameters<TestWorld['dispatch']>[1])
  const answered = (): string | undefined => {
    const reply = at.effects.findLast((effect) => effect.kind === 'answer' && effect.request === request)
    return reply?.kind === 'answer' ? (reply.ok ? 'ok' : reply.message) : undefined
  }
  reconcileUntil(world, () => answered() !== undefined, except)
  return answered() ?? ''
}

const restore = (world: TestWorld, at: Actor, except?: Parameters<typeof reconcileUntil>[2]): string =>
  resultOf(world, at, { verb: 'restore', node: at.id, backup: BACKUP }, except)

const isComplete = (world: TestWorld): boolean =>
  planIn(leaderOf(world)).plan.act === null && datastoreIn(world).members.length === 3

describe('a restore of the datastore from a backup', () => {
  test('runs on one server while the other servers stop their datastore, and those servers then join the restored datastore', async () => {
    const world = await running({ count: 4 })
    const before = datastoreIn(world)
    const holder = defined(world.actors.find(({ id }) => id === before.members[1]))
    const restoredBy = new Set<string>()
    const ranDatastore = new Set<string>()
    const watch = (actor: Actor): object => {
      const { role, action, backup, epoch } = orderOf(actor)
      if (backup !== undefined) restoredBy.add(`${actor.name} ${action} ${backup}`)
      const isGone = datastoreIn(world).remains !== null
      if (role === 'server' && epoch > before.epoch && isGone && action !== 'stop')
        ranDatastore.add(actor.name)
      return {}
    }
    expect(restore(world, holder, watch)).toBe('ok')
    reconcileUntil(world, () => isComplete(world) && datastoreIn(world).epoch > before.epoch, watch)
    expect([...restoredBy]).toEqual([`${holder.name} reset ${BACKUP}`])
    expect([...ranDatastore]).toEqual([holder.name])
    const { backup, ...after } = datastoreIn(world)
    expect(backup).toBeUndefined()
    expect(after).toMatchObject({ epoch: before.epoch + 1, made: before.made, remains: null })
    expect(after.members[0]).toBe(holder.id)
    expect(statusIn(world, holder).problems).toEqual([])
  })

  test('is shown as in progress on every node until the last server has rejoined', async () => {
    const world = await running({ count: 4 })
    const holder = leaderOf(world)
    const { epoch } = datastoreIn(world)
    const seen = new Set<string>()
    const watch = (actor: Actor): object => {
      const { datastore } = planIn(actor).plan
      const isShown = statusIn(world, actor).restore !== undefined
      seen.add(`${datastore.epoch > epoch ? datastore.members.length : 'before'}: ${isShown}`)
      return {}
    }
    expect(restore(world, holder, watch)).toBe('ok')
    const isOver = (): boolean => world.actors.every((actor) => statusIn(world, actor).restore === undefined)
    reconcileUntil(world, () => isComplete(world) && isOver(), watch)
    expect([...seen].filter((line) => !/^(before: false|3: )/.test(line)).sort()).toEqual([
      '0: true',
      '1: true',
      '2: true',
    ])
  })

  test.each(['server', 'agent'])(
    'is shown in the status as waiting for a slow %s until that machine is ready',
    async (role) => {
      const world = await running({ count: 4 })
      const holder = leaderOf(world)
      const slow = world.actors.find((actor) => actor !== holder && orderOf(actor).role === role)
      const isSlow = (actor: Actor): object => (actor === slow ? { ready: false } : {})
      const awaited = () => statusIn(world, holder).restore?.waitsFor
      expect(restore(world, holder, isSlow)).toBe('ok')
      reconcileUntil(world, () => isComplete(world) && (awaited()?.length ?? 0) <= 1, isSlow)
      world.pass(10_000)
      expect(awaited()).toEqual([slow && orderOf(slow).self.name])
      reconcile(world)
      world.pass(5_000)
      expect(awaited()).toBeUndefined()
    },
  )

  test('completes on the two running servers if the third server is powered off', async () => {
    const world = await running({ count: 3 })
    const holder = leaderOf(world)
    const off = world.actors.find((actor) => actor !== holder) ?? holder
    world.switchOff(off)
    expect(restore(world, holder)).toBe('ok')
    expect(statusIn(world, holder).restore).toBeDefined()
    reconcileUntil(world, () => statusIn(world, holder).restore === undefined)
    expect(datastoreIn(world).members).toHaveLength(2)
  })

  test('is abandoned if an operator breaks the disruption lock, and the datastore is then rebuilt from another server’s data', async () => {
    const world = await running({ count: 3 })
    const before = datastoreIn(world)
    const holder = defined(world.actors.find(({ id }) => id === before.members[0]))
    const fails = (actor: Actor) =>
      orderOf(actor).backup === undefined ? {} : { healthy: false, ready: false, running: false }
    expect(restore(world, holder, fails)).toBe('ok')
    const { act } = planIn(leaderOf(world)).plan
    reconcileUntil(world, () => orderOf(holder).backup === BACKUP, fails)
    const at = world.actors.find((actor) => actor !== holder) ?? holder
    const request = 'enough'
    const command = { verb: 'act-break', attempt: act?.attempt ?? 0 } as const
    world.dispatch(at, { kind: 'command', request, command, who: 'a person', why: null, operator: null })
    reconcileUntil(world, () => isComplete(world) && datastoreIn(world).epoch > before.epoch + 1, fails)
    expect(datastoreIn(world).members[0]).not.toBe(holder.id)
    expect(datastoreIn(world).backup).toBeUndefined()
  })

  test('succeeds even if an earlier restore was abandoned and the subsequent datastore rebuild is stuck', async () => {
    const world = await running({ count: 3 })
    const [holder, other] = atLeast(2, world.actors)
    const hangs = (): object => ({ healthy: false, ready: false, running: false })
    expect(restore(world, holder, hangs)).toBe('ok')
    const attempt = planIn(leaderOf(world)).plan.act?.attempt ?? 0
    expect(resultOf(world, other, { verb: 'act-break', attempt }, hangs)).toBe('ok')
    const isRebuilding = (): boolean =>
      planIn(leaderOf(world)).plan.act?.kind === 'reset' && datastoreIn(world).backup === undefined
    reconcileUntil(world, isRebuilding, hangs)
    expect(restore(world, other, hangs)).toBe('ok')
    reconcileUntil(world, () => isComplete(world))
    expect(datastoreIn(world).members[0]).toBe(other.id)
  })

  test('is accepted by the leader after a cluster-wide power cut, even if one of three servers is still off', async () => {
    const world = await running({ count: 3 })
    const [lost, ...left] = atLeast(1, world.actors)
    for (const actor of world.actors) world.switchOff(actor)
    for (const actor of left) world.switchOn(actor)
    const leads = ({ state }: Actor): boolean =>
      state.replication.leadership !== null && left.every(({ id }) => state.gossip.records.has(id))
    world.until(() => left.some(leads))
    const server = defined(left.find(leads))
    expect(server.state.gossip.records.has(lost.id)).toBe(false)
    expect(restore(world, server)).toBe('ok')
  })

  test('is refused if the command names an unknown node or an agent to perform the restore', async () => {
    const world = await running({ count: 4 })
    const agent = world.actors.find(({ id }) => !planIn(leaderOf(world)).plan.voters.includes(id))
    const server = leaderOf(world)
    expect(resultOf(world, server, { verb: 'restore', node: agent?.id ?? '', backup: BACKUP })).toMatch(
      /is not a member of the datastore/,
    )
    expect(resultOf(world, server, { verb: 'restore', node: 'nobody', backup: BACKUP })).toMatch(
      /no node is called/,
    )
  })
})

describe('the Kubernetes manifests from a restored backup', () => {
  const shop = (sum: string): Manifest[] => [{ name: 'shop', url: null, sha256: sum.repeat(64) }]
  const [ONE, TWO] = [shop('1'), shop('2')]
  const manifestsIn = (actor: Actor): readonly Manifest[] => manifestsOf(planIn(actor).plan.settings.k3s)
  const withOne = (): Promise<TestWorld> => running({ count: 3 }, { manifests: ONE })
  const restoreManifests = (
    world: TestWorld,
    except?: Parameters<typeof reconcileUntil>[2],
    manifests = TWO,
  ): string => {
    const at = leaderOf(world)
    return resultOf(world, at, { verb: 'restore', node: at.id, backup: BACKUP, manifests }, except)
  }
  const hangs = (): object => ({ healthy: false, ready: false, running: false })
  const abandonRestore = (world: TestWorld): string => {
    const attempt = planIn(leaderOf(world)).plan.act?.attempt ?? 0
    return resultOf(world, leaderOf(world), { verb: 'act-break', attempt }, hangs)
  }

  test('take effect in the same plan change that starts the datastore restore, without a rollout', async () => {
    const world = await withOne()
    const { epoch } = datastoreIn(world)
    const seen = new Set<string>()
    const watch = (actor: Actor): object => {
      seen.add(`${planIn(actor).plan.datastore.epoch - epoch} ${manifestsIn(actor)[0]?.sha256[0]}`)
      return {}
    }
    for (const actor of world.actors) watch(actor)
    expect(restoreManifests(world, watch)).toBe('ok')
    reconcileUntil(world, () => isComplete(world) && datastoreIn(world).epoch > epoch, watch)
    expect([...seen]).toEqual(['0 1', '1 2'])
    expect(planIn(leaderOf(world)).plan.rollout).toBeNull()
    expect(datastoreIn(world)).not.toHaveProperty('hasBackupManifests')
  })

  test('are removed from the plan if an operator abandons the restore', async () => {
    const world = await withOne()
    expect(restoreManifests(world, hangs)).toBe('ok')
    expect(abandonRestore(world)).toBe('ok')
    expect(manifestsIn(leaderOf(world))).toEqual([])
  })

  test('stay in the plan after an operator abandons the restore if they equal the cluster’s previous manifests', async () => {
    const world = await withOne()
    expect(restoreManifests(world, hangs, ONE)).toBe('ok')
    expect(abandonRestore(world)).toBe('ok')
    expect(manifestsIn(leaderOf(world))).toEqual(ONE)
  })
})
