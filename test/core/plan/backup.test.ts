import { describe, expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { type Manifest, manifestsOf } from '../../../src/core/kubernetes/settings.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { type Actor, type Cast, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf, running, work, workUntil } from '../k3s-harness.ts'

const BACKUP = digest('ba'.repeat(32))

const datastoreIn = (stage: Cast): Plan['datastore'] => planIn(leaderOf(stage)).plan.datastore

/** Runs a command, and returns 'ok' or the reason for the refusal. */
function give(stage: Cast, at: Actor, command: object, except?: Parameters<typeof workUntil>[2]): string {
  const request = `r${at.effects.length}`
  const by = { who: 'a person', why: null, operator: null }
  stage.tell(at, { kind: 'command', request, command, ...by } as Parameters<Cast['tell']>[1])
  const answered = (): string | undefined => {
    const said = at.effects.findLast((effect) => effect.kind === 'answer' && effect.request === request)
    return said?.kind === 'answer' ? (said.ok ? 'ok' : said.message) : undefined
  }
  workUntil(stage, () => answered() !== undefined, except)
  return answered() ?? ''
}

const restore = (stage: Cast, at: Actor, except?: Parameters<typeof workUntil>[2]): string =>
  give(stage, at, { verb: 'restore', node: at.id, backup: BACKUP }, except)

const isWhole = (stage: Cast): boolean =>
  planIn(leaderOf(stage)).plan.act === null && datastoreIn(stage).members.length === 3

describe('a datastore restore', () => {
  test('runs on one server while the others stop, and the others then rejoin', async () => {
    const stage = await running({ count: 4 })
    const before = datastoreIn(stage)
    const holder = stage.actors.find(({ id }) => id === before.members[1])
    if (holder === undefined) throw new Error('too few members')
    const took = new Set<string>()
    const worked = new Set<string>()
    const watch = (actor: Actor): object => {
      const { role, action, backup, epoch } = orderOf(actor)
      if (backup !== undefined) took.add(`${actor.name} ${action} ${backup}`)
      const isGone = datastoreIn(stage).remains !== null
      if (role === 'server' && epoch > before.epoch && isGone && action !== 'stop') worked.add(actor.name)
      return {}
    }
    expect(restore(stage, holder, watch)).toBe('ok')
    workUntil(stage, () => isWhole(stage) && datastoreIn(stage).epoch > before.epoch, watch)
    expect([...took]).toEqual([`${holder.name} reset ${BACKUP}`])
    expect([...worked]).toEqual([holder.name])
    const { backup, ...after } = datastoreIn(stage)
    expect(backup).toBeUndefined()
    expect(after).toMatchObject({ epoch: before.epoch + 1, made: before.made, remains: null })
    expect(after.members[0]).toBe(holder.id)
    expect(statusIn(stage, holder).problems).toEqual([])
  })

  test('is shown as in progress on every node until the last server has rejoined', async () => {
    const stage = await running({ count: 4 })
    const holder = leaderOf(stage)
    const { epoch } = datastoreIn(stage)
    const seen = new Set<string>()
    const watch = (actor: Actor): object => {
      const { datastore } = planIn(actor).plan
      const isShown = statusIn(stage, actor).restore !== undefined
      seen.add(`${datastore.epoch > epoch ? datastore.members.length : 'before'}: ${isShown}`)
      return {}
    }
    expect(restore(stage, holder, watch)).toBe('ok')
    const isOver = (): boolean => stage.actors.every((actor) => statusIn(stage, actor).restore === undefined)
    workUntil(stage, () => isWhole(stage) && isOver(), watch)
    expect([...seen].filter((line) => !/^(before: false|3: )/.test(line)).sort()).toEqual([
      '0: true',
      '1: true',
      '2: true',
    ])
  })

  test.each(['server', 'agent'])('is in progress until the last %s is ready', async (role) => {
    const stage = await running({ count: 4 })
    const holder = leaderOf(stage)
    const slow = stage.actors.find((actor) => actor !== holder && orderOf(actor).role === role)
    const isSlow = (actor: Actor): object => (actor === slow ? { ready: false } : {})
    const awaited = () => statusIn(stage, holder).restore?.waitsFor
    expect(restore(stage, holder, isSlow)).toBe('ok')
    workUntil(stage, () => isWhole(stage) && (awaited()?.length ?? 0) <= 1, isSlow)
    stage.pass(10_000)
    expect(awaited()).toEqual([slow && orderOf(slow).self.name])
    work(stage)
    stage.pass(5_000)
    expect(awaited()).toBeUndefined()
  })

  test('completes without a server that is powered off', async () => {
    const stage = await running({ count: 3 })
    const holder = leaderOf(stage)
    const off = stage.actors.find((actor) => actor !== holder) ?? holder
    stage.switchOff(off)
    expect(restore(stage, holder)).toBe('ok')
    expect(statusIn(stage, holder).restore).toBeDefined()
    workUntil(stage, () => statusIn(stage, holder).restore === undefined)
    expect(datastoreIn(stage).members).toHaveLength(2)
  })

  test('is abandoned when an operator breaks the lock, and another server rebuilds from its own data', async () => {
    const stage = await running({ count: 3 })
    const before = datastoreIn(stage)
    const holder = stage.actors.find(({ id }) => id === before.members[0])
    if (holder === undefined) throw new Error('there is no member')
    const fails = (actor: Actor) =>
      orderOf(actor).backup === undefined ? {} : { healthy: false, ready: false, running: false }
    expect(restore(stage, holder, fails)).toBe('ok')
    const { act } = planIn(leaderOf(stage)).plan
    workUntil(stage, () => orderOf(holder).backup === BACKUP, fails)
    const at = stage.actors.find((actor) => actor !== holder) ?? holder
    const request = 'enough'
    const command = { verb: 'act-break', attempt: act?.attempt ?? 0 } as const
    stage.tell(at, { kind: 'command', request, command, who: 'a person', why: null, operator: null })
    workUntil(stage, () => isWhole(stage) && datastoreIn(stage).epoch > before.epoch + 1, fails)
    expect(datastoreIn(stage).members[0]).not.toBe(holder.id)
    expect(datastoreIn(stage).backup).toBeUndefined()
  })

  test('can supersede an abandoned restore whose rebuild is stuck', async () => {
    const stage = await running({ count: 3 })
    const [holder, other] = stage.actors
    if (holder === undefined || other === undefined) throw new Error('nobody is there')
    const hangs = (): object => ({ healthy: false, ready: false, running: false })
    expect(restore(stage, holder, hangs)).toBe('ok')
    const attempt = planIn(leaderOf(stage)).plan.act?.attempt ?? 0
    expect(give(stage, other, { verb: 'act-break', attempt }, hangs)).toBe('ok')
    const isWithout = (): boolean =>
      planIn(leaderOf(stage)).plan.act?.kind === 'reset' && datastoreIn(stage).backup === undefined
    workUntil(stage, isWithout, hangs)
    expect(restore(stage, other, hangs)).toBe('ok')
    workUntil(stage, () => isWhole(stage))
    expect(datastoreIn(stage).members[0]).toBe(other.id)
  })

  test('is accepted after a power cut, even without the node record of a lost server', async () => {
    const stage = await running({ count: 3 })
    const [lost, ...left] = stage.actors
    if (lost === undefined) throw new Error('nobody is there')
    for (const actor of stage.actors) stage.switchOff(actor)
    for (const actor of left) stage.switchOn(actor)
    const leads = ({ state }: Actor): boolean =>
      state.replication.leadership !== null && left.every(({ id }) => state.gossip.records.has(id))
    stage.until(() => left.some(leads))
    const server = left.find(leads)
    if (server === undefined) throw new Error('nobody leads')
    expect(server.state.gossip.records.has(lost.id)).toBe(false)
    expect(restore(stage, server)).toBe('ok')
  })

  test('is refused for a node that is unknown or not a datastore member', async () => {
    const stage = await running({ count: 4 })
    const agent = stage.actors.find(({ id }) => !planIn(leaderOf(stage)).plan.voters.includes(id))
    const server = leaderOf(stage)
    expect(give(stage, server, { verb: 'restore', node: agent?.id ?? '', backup: BACKUP })).toMatch(
      /is not a member of the datastore/,
    )
    expect(give(stage, server, { verb: 'restore', node: 'nobody', backup: BACKUP })).toMatch(
      /no node is called/,
    )
  })
})

describe('the manifests of a restored backup', () => {
  const shop = (sum: string): Manifest[] => [{ name: 'shop', url: null, sha256: sum.repeat(64) }]
  const [ONE, TWO] = [shop('1'), shop('2')]
  const manifestsIn = (actor: Actor): readonly Manifest[] => manifestsOf(planIn(actor).plan.settings.k3s)
  const withOne = (): Promise<Cast> => running({ count: 3 }, { manifests: ONE })
  const takeOver = (stage: Cast, except?: Parameters<typeof workUntil>[2], manifests = TWO): string => {
    const at = leaderOf(stage)
    return give(stage, at, { verb: 'restore', node: at.id, backup: BACKUP, manifests }, except)
  }
  const hangs = (): object => ({ healthy: false, ready: false, running: false })
  const giveUp = (stage: Cast): string => {
    const attempt = planIn(leaderOf(stage)).plan.act?.attempt ?? 0
    return give(stage, leaderOf(stage), { verb: 'act-break', attempt }, hangs)
  }

  test('take effect atomically with its data, without a rollout', async () => {
    const stage = await withOne()
    const { epoch } = datastoreIn(stage)
    const seen = new Set<string>()
    const watch = (actor: Actor): object => {
      seen.add(`${planIn(actor).plan.datastore.epoch - epoch} ${manifestsIn(actor)[0]?.sha256[0]}`)
      return {}
    }
    for (const actor of stage.actors) watch(actor)
    expect(takeOver(stage, watch)).toBe('ok')
    workUntil(stage, () => isWhole(stage) && datastoreIn(stage).epoch > epoch, watch)
    expect([...seen]).toEqual(['0 1', '1 2'])
    expect(planIn(leaderOf(stage)).plan.rollout).toBeNull()
    expect(datastoreIn(stage)).not.toHaveProperty('hasBackupManifests')
  })

  test('are removed if the restore is abandoned, so that they never apply to the old data', async () => {
    const stage = await withOne()
    expect(takeOver(stage, hangs)).toBe('ok')
    expect(giveUp(stage)).toBe('ok')
    expect(manifestsIn(leaderOf(stage))).toEqual([])
  })

  test('are kept after an abandoned restore if the cluster already had the same manifests', async () => {
    const stage = await withOne()
    expect(takeOver(stage, hangs, ONE)).toBe('ok')
    expect(giveUp(stage)).toBe('ok')
    expect(manifestsIn(leaderOf(stage))).toEqual(ONE)
  })
})
