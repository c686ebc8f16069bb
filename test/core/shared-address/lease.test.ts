import { describe, expect, it } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { NEVER } from '../../../src/core/base/step.ts'
import type { AddressSpec } from '../../../src/core/plan/specs.ts'
import { addressHolder } from '../../../src/core/shared-address/lease.ts'
import { statusOf } from '../../../src/core/status/report.ts'
import { defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, planIn, sendCommand, type TestWorld } from '../harness.ts'

const ADDRESS = '192.168.0.10'

const orderOf = (actor: Actor): AddressSpec | undefined =>
  actor.effects.findLast((effect) => effect.kind === 'address')?.spec

/** Returns the machines whose kernel was told to hold the address now. */
const holders = ({ actors, now }: TestWorld): Actor[] =>
  actors.filter((actor) => {
    const hold = orderOf(actor)?.hold
    return typeof hold === 'object' && hold.until > now
  })

async function held(count = 3) {
  const world = await formed({ count, cluster: { address: ADDRESS } })
  world.until(() => holders(world).length > 0)
  const holder = defined(holders(world)[0])
  return { world, holder }
}

/** Waits until the address has moved, and returns the elapsed milliseconds. */
function untilMoved(world: TestWorld, from: Actor): number {
  const began = world.now
  world.until(() => holders(world).some((actor) => actor !== from))
  return world.now - began
}

describe('the shared address', () => {
  it('is held by exactly one server, and every node’s status names that server', async () => {
    const { world, holder } = await held(4)
    world.pass(30_000)
    expect(holders(world)).toEqual([holder])
    for (const { state } of world.actors) {
      expect(addressHolder(state, world.now)).toBe(holder.id)
      const { address } = statusOf(state, world.now).cluster
      expect(address).toEqual({ address: ADDRESS, holder: holder.claim.name })
    }
  })

  it('does not move during a leader election', async () => {
    const { world } = await held()
    const leader = leaderOf(world)
    // If the leader has the address, it hands the address to a follower first.
    world.dispatch(leader, { kind: 'address.leave' })
    untilMoved(world, leader)
    const before = holders(world)
    expect(before).toHaveLength(1)
    world.switchOff(leader)
    world.pass(20_000)
    expect(leaderOf(world)).not.toBe(leader)
    expect(holders(world)).toEqual(before)
  })

  it('moves to another server within six seconds of its holder losing power, but never before the holder’s lease expires', async () => {
    const { world, holder } = await held()
    const hold = orderOf(holder)?.hold
    world.switchOff(holder)
    const tookMs = untilMoved(world, holder)
    expect(tookMs).toBeLessThan(6_000)
    expect(typeof hold === 'object' && hold.until <= world.now).toBe(true)
  })

  it('moves within a second when its holder’s daemon shuts down gracefully', async () => {
    const { world, holder } = await held()
    world.pass(3_000)
    world.dispatch(holder, { kind: 'address.leave' })
    expect(untilMoved(world, holder)).toBeLessThan(1_000)
    expect(orderOf(holder)?.hold).toBe('no')
  })

  it('moves to another server when the server that holds the address starts a guarded command', async () => {
    const { world, holder } = await held()
    world.pass(10_000)
    const command = { verb: 'act-run', node: holder.id, acceptDowntime: false } as const
    world.dispatch(holder, { kind: 'command', request: 'run', command, who: 'root', why: '', operator: null })
    world.until(() => planIn(holder).plan.act !== null)
    const attempt = planIn(holder).plan.act?.attempt ?? 0
    world.dispatch(holder, {
      kind: 'errand.begin',
      request: 'begin',
      attempt,
      process: '7 7',
      reboots: false,
    })
    world.pass(10_000)
    expect(holder.effects).toContainEqual({ kind: 'errand', process: '7 7' })
    expect(holders(world)).toHaveLength(1)
    expect(holders(world)).not.toContain(holder)
  })

  it('moves within a second when its holder is drained, and can return once the drain has ended', async () => {
    const { world, holder } = await held()
    world.pass(10_000)
    world.dispatch(holder, { kind: 'address.drain', isDraining: true })
    expect(untilMoved(world, holder)).toBeLessThan(1_000)

    for (const actor of world.actors)
      world.dispatch(actor, { kind: 'address.drain', isDraining: actor !== holder })
    world.pass(10_000)
    expect(holders(world)).toEqual([holder])
  })

  it.each(['remove', 'demote'] as const)(
    'moves while its holder is still a server, if a daemon sends `%s` without a drain',
    async (verb) => {
      const { world, holder } = await held()
      world.pass(10_000)
      sendCommand(world, leaderOf(world), { verb, node: holder.id })
      expect(untilMoved(world, holder)).toBeLessThan(1_000)
    },
  )

  it('is not claimed by the status of a removed server', async () => {
    const { world, holder } = await held()
    world.pass(10_000)
    sendCommand(world, leaderOf(world), { verb: 'remove', node: holder.id })
    world.pass(30_000)
    expect(statusOf(holder.state, world.now).cluster.address).toEqual({ address: ADDRESS, holder: null })
  })

  it('stays with its holder if a healthier server requests the address but has a different list of voters', async () => {
    const { world, holder } = await held()
    const other = defined(world.actors.find((actor) => actor !== holder))
    const request = {
      kind: 'address.ask',
      run: 'r'.repeat(16),
      asked: 1,
      holds: false,
      isSet: false,
    } as const
    world.dispatch(holder, { kind: 'address.leave' })
    const message = { ...request, voters: 'of another plan.', fitness: 2 } as const
    world.dispatch(holder, { kind: 'message', from: other.id, message })
    expect(holders(world)).toEqual([holder])
  })

  it('returns to a briefly unhealthy server only after a delay in which the other servers could have claimed the address', async () => {
    const { world, holder } = await held()
    world.pass(3_000)
    const isDropped = () => orderOf(holder)?.hold === 'no'
    // The other servers never learn that the address is free.
    world.drop = (from, _to, { kind }) =>
      isDropped() && kind === (from === holder ? 'address.release' : 'address.ask')
    world.dispatch(holder, { kind: 'serving.entry-point', failure: 'port 80 does not answer' })
    world.until(isDropped)
    world.dispatch(holder, { kind: 'serving.entry-point', failure: null })
    world.pass(1_500)
    expect(holders(world)).toEqual([])
    world.pass(1_000)
    expect(holders(world)).toEqual([holder])
  })

  it('is released by the server that holds the address if the cluster loses quorum', async () => {
    const { world, holder } = await held()
    for (const actor of world.actors) if (actor !== holder) world.switchOff(actor)
    world.pass(5_000)
    expect(holders(world)).toEqual([])
    expect(orderOf(holder)?.hold).toBe('no')
  })

  it('stays on its new holder if the previous holder powers off just after the handover', async () => {
    const { world, holder } = await held()
    world.pass(3_000)
    world.dispatch(holder, { kind: 'address.leave' })
    untilMoved(world, holder)
    world.switchOff(holder)
    const [next] = holders(world)
    for (let second = 0; second < 10; second++) {
      world.pass(1_000)
      expect(holders(world)).toEqual([next])
    }
  })

  it('is requested at most once a second by a healthy server while the current holder is unhealthy and does not answer', async () => {
    const { world, holder } = await held()
    world.pass(3_000)
    const other = world.actors.find((actor) => actor !== holder)
    const last = holder.outbox.findLast(({ message }) => message.kind === 'address.ask')?.message
    if (other === undefined || last?.kind !== 'address.ask') throw new Error('nobody asked')
    world.drop = (from, to) => from === holder || to === holder
    const before = other.outbox.length
    const message = { ...last, asked: last.asked + 1, fitness: 0 } as const
    world.dispatch(other, { kind: 'message', from: holder.id, message })
    world.pass(2_500)
    const asked = other.outbox.slice(before).filter(({ message }) => message.kind === 'address.ask')
    expect(asked.length).toBeGreaterThan(0)
    expect(asked.length).toBeLessThanOrEqual(3 * (world.actors.length - 1))
  })

  it('is released immediately if the holder detects a clock jump, such as after a system suspend', async () => {
    const { world, holder } = await held()
    holder.state.wallOffsetMs += 60_000
    world.drop = () => true
    world.dispatch(holder, { kind: 'timer' })
    expect(orderOf(holder)?.hold).toBe('no')
  })

  it('is held without interruption in a single-server cluster, even across a daemon restart', async () => {
    const { world, holder } = await held(1)
    expect(orderOf(holder)?.hold).toEqual({ until: NEVER })
    const before = holder.effects.length
    world.restart(holder)
    world.pass(30_000)
    const since = holder.effects.slice(before)
    const orders = since.flatMap((effect) => (effect.kind === 'address' ? [effect.spec.hold] : []))
    expect(orders).not.toContain('no')
  })

  it.each([0, 1, 2])(
    'is never unassigned for a second if each daemon restarts as soon as the last one reports nothing to wait for (holder at position %i)',
    async (position) => {
      const { world, holder } = await held()
      world.pass(10_000)
      let assignedAt = world.now
      const pass = (): void => {
        world.pass(50)
        if (holders(world).length > 0) assignedAt = world.now
        expect(world.now - assignedAt).toBeLessThan(1_000)
      }
      const isReady = ({ state }: Actor): boolean => {
        const { self, addressWaitsFor } = statusOf(state, world.now)
        return self.stage === 'ready' && addressWaitsFor === null
      }

      const others = world.actors.filter((actor) => actor !== holder)
      for (const actor of others.toSpliced(position, 0, holder)) {
        world.dispatch(actor, { kind: 'address.leave' })
        pass()
        world.switchOff(actor)
        for (let i = 0; i < 120; i++) pass()
        world.restart(actor)
        const restartedAt = world.now
        while (!isReady(actor)) {
          pass()
          expect(world.now - restartedAt).toBeLessThan(15_000)
        }
      }
    },
  )

  it('makes the next daemon wait while this one is stopping for its update', async () => {
    const { world, holder } = await held()
    world.pass(10_000)
    world.dispatch(holder, { kind: 'address.leave' })
    expect(statusOf(holder.state, world.now).addressWaitsFor).toBe('this daemon to restart')
  })

  it('makes neither an agent nor a single server wait after a restart', async () => {
    const { world } = await held(2)
    for (const actor of world.actors) {
      world.restart(actor)
      expect(statusOf(actor.state, world.now).addressWaitsFor).toBeNull()
    }
  })

  it('does not move to another server while a holder whose daemon has restarted may still have the address on its network interface', async () => {
    const { world, holder } = await held()
    world.pass(3_000)
    const hold = orderOf(holder)?.hold
    if (typeof hold !== 'object') throw new Error('the holder has no lease')
    const unreachable = world.actors.findLast((actor) => actor !== holder)
    world.drop = (from, to, { kind }) => from === unreachable && to === holder && kind === 'address.answer'
    world.restart(holder)
    const isOnInterface = () => orderOf(holder)?.hold === 'as-is' && world.now < hold.until
    const others = () => holders(world).filter((actor) => actor !== holder)
    while (isOnInterface()) {
      expect(others()).toEqual([])
      world.pass(50)
    }
    world.until(() => others().length > 0)
  })

  it('is noted, without a warning, as a possible DHCP conflict (address.dhcp) if the address lies within the range of the machines’ own LAN addresses', async () => {
    const problems = async (address: string) => {
      const world = await formed({
        count: 3,
        cluster: { address },
        claim: (index) => ({ lanAddress: `192.168.0.${100 + 10 * index}` }),
      })
      world.pass(10_000)
      return statusOf(world.actor(0).state, millis(world.now)).problems.filter(
        ({ code }) => code === 'address.dhcp',
      )
    }
    expect(await problems('192.168.0.115')).toMatchObject([{ code: 'address.dhcp' }])
    expect(await problems('192.168.0.10')).toEqual([])
  })
})
