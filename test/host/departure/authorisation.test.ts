/** Checks who may drain a machine, or have its data copied. */
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { DeparturePreview } from '../../../src/core/departure-drain.ts'
import { refusedAnswer } from '../../../src/core/plan/commands.ts'
import { isServer, memberOf } from '../../../src/core/plan/plan.ts'
import { DataSaver } from '../../../src/host/departure/data-saver.ts'
import type { DrainRequest } from '../../../src/host/departure/drain-call.ts'
import { signedRequest } from '../../../src/host/departure/drain-first.ts'
import { SelfDrain } from '../../../src/host/departure/self-drain.ts'
import { leaderOf, planIn, statusIn } from '../../core/harness.ts'
import { running } from '../../core/k3s-harness.ts'
import { defined } from '../../defined.ts'
import { testDirectory } from '../../directories.ts'

const world = await running({ count: 5 })
const { plan } = planIn(leaderOf(world))
const agents = world.actors.filter(({ id }) => !isServer(plan, id))
const ids = { itself: defined(agents[0]).id, agent: defined(agents[1]).id, server: leaderOf(world).id }
type Role = keyof typeof ids

const memberWith = (id: NodeId) => defined(memberOf(plan, id))
const operator = { operator: ids.agent, index: 1, signature: new Uint8Array(64) }
const signedFor = (target: Role | null) =>
  target && signedRequest({ verb: 'remove', node: ids[target] }, operator)

/** The driver of the leaving agent. An operator's command affects the machine `target`. */
function driverFor(target: Role | null) {
  const status = statusIn(world, defined(agents[0]))
  const state = {
    plan: plan as typeof plan | null,
    busyAnswer: null as DeparturePreview['busyAnswer'],
    status,
  }
  const machines = target === null ? [] : [memberWith(ids[target])]
  const driver = {
    handle: () => undefined,
    plan: () => state.plan,
    status: () => state.status,
    previewDeparture: () => ({ machines, busyAnswer: state.busyAnswer }),
  }
  return { driver, state }
}

function leavingAgent(target: Role | null) {
  const { driver, state } = driverFor(target)
  const selfDrain = new SelfDrain({
    self: ids.itself,
    driver,
    drainer: { drain: async () => true, uncordon: async () => undefined },
    drainTimeoutMs: 60_000,
    markerPath: join(testDirectory(), 'marker'),
    kubernetes: () => ({ running: true, ready: true }),
    log: () => undefined,
  })
  onTestFinished(() => selfDrain.stop())
  const ask = (sender: Role, action: DrainRequest['action'] = 'hand-over') =>
    selfDrain.handleRequest({ action, signed: signedFor(target) }, ids[sender])
  return { ask, state }
}

const ALLOWED = [
  ['the machine itself', 'itself', null],
  ['a server', 'server', null],
  ['an agent with an operator’s command for that machine', 'agent', 'itself'],
] as const
const REFUSED = [
  ['an agent without a command', null],
  ['an agent with an operator’s command for another machine', 'server'],
] as const

describe('a drain', () => {
  it.each(ALLOWED)('may be requested by %s', async (_, sender, target) => {
    expect(await leavingAgent(target).ask(sender)).toMatchObject({ state: 'ended' })
  })

  it.each(REFUSED)('is refused to %s', async (_, target) => {
    await expect(leavingAgent(target).ask('agent')).rejects.toThrow('only a server or an operator’s command')
  })

  it('is kept, but not started, for an operator’s command that waits for the disruption lock', async () => {
    const { ask, state } = leavingAgent('itself')
    state.busyAnswer = refusedAnswer('not now', 'wait', true)
    await expect(ask('agent')).rejects.toThrow('only a server or an operator’s command')
    expect(await ask('agent', 'keep')).toEqual({ state: 'idle' })

    await ask('server')
    expect(await ask('agent', 'keep')).toMatchObject({ state: 'running' })
  })

  it.each([
    ['has no plan', () => ({ plan: null })],
    ['is not in its plan', () => ({ plan: { ...plan, members: [memberWith(ids.server)] } })],
    [
      'is blocked',
      () => {
        const { status } = driverFor(null).state
        return { status: { ...status, self: { ...status.self, stage: 'blocked' } } }
      },
    ],
  ])('is refused by a machine that %s', async (_, changes) => {
    const { ask, state } = leavingAgent(null)
    Object.assign(state, changes())
    await expect(ask('server')).rejects.toThrow('it takes no part in the cluster')
  })
})

describe('a copy of a leaving machine’s data', () => {
  function save(sender: Role, target: Role | null, node = ids.itself) {
    const saver = new DataSaver({ driver: driverFor(target).driver, owners: [] })
    onTestFinished(() => saver.stop())
    return saver.handleRequest(
      { kind: 'remove', node, save: { drain: '', signed: signedFor(target) } },
      ids[sender],
    )
  }

  it.each(ALLOWED)('may be requested by %s', async (_, sender, target) => {
    expect(await save(sender, target)).toEqual({ state: 'ended', isReachable: true, data: [] })
  })

  it.each(REFUSED)('is refused to %s', async (_, target) => {
    await expect(save('agent', target)).rejects.toThrow('only a server or an operator’s command')
  })

  it('is never taken from a machine that is being revoked, which is not trusted', async () => {
    const saveDepartingData = vi.fn(async () => [])
    const saver = new DataSaver({ driver: driverFor(null).driver, owners: [{ saveDepartingData }] })
    onTestFinished(() => saver.stop())
    const request = { kind: 'revoke', node: ids.itself, save: { drain: '', signed: null } } as const
    expect(await saver.handleRequest(request, ids.server)).toMatchObject({ isReachable: false })
    expect(saveDepartingData).not.toHaveBeenCalled()
  })

  it('is refused for an unknown machine', async () => {
    await expect(save('server', null, 'unknown' as NodeId)).rejects.toThrow('it does not know that machine')
  })
})
