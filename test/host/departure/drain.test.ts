/** Connects the two sides of a departure's drain directly. test/k3s/departures.test.ts runs whole daemons. */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../../../src/core/plan/commands.ts'
import { isServer, memberOf } from '../../../src/core/plan/plan.ts'
import type { DrainRequest } from '../../../src/host/departure/drain-call.ts'
import {
  drainThenExecute,
  type PlannedDeparture,
  signedRequest,
} from '../../../src/host/departure/drain-first.ts'
import { SelfDrain } from '../../../src/host/departure/self-drain.ts'
import type { QueryPeer } from '../../../src/host/net/rpc/peers.ts'
import { leaderOf, planIn, statusIn } from '../../core/harness.ts'
import { running } from '../../core/k3s-harness.ts'
import { defined } from '../../defined.ts'

/** An agent whose drain ends when the test calls `finishDrain`, and a server that asks for the drain. */
async function departingAgent() {
  const world = await running({ count: 4 })
  const server = leaderOf(world)
  const { plan } = planIn(server)
  const agent = defined(world.actors.find(({ id }) => !isServer(plan, id)))
  const member = defined(memberOf(plan, agent.id))
  const status = statusIn(world, agent)
  const directory = mkdtempSync(join(tmpdir(), 'muster-departure-'))
  vi.useFakeTimers({ fakeNodeBuiltins: true })

  const steps: string[] = []
  const drained = Promise.withResolvers<boolean>()
  const kubernetes = { running: true, ready: true }
  const cluster = { signedFor: [] as (typeof member)[], failure: null as Error | null, calls: 0 }
  const own = new SelfDrain({
    self: agent.id,
    driver: {
      handle: () => undefined,
      plan: () => plan,
      status: () => status,
      previewDeparture: () => ({ machines: cluster.signedFor, busyAnswer: null }),
    },
    drainer: {
      async drain(signal, onProgress) {
        steps.push('drain')
        onProgress?.('waits for default/web to leave')
        await Promise.race([drained.promise, once(signal, 'abort')])
        signal.throwIfAborted()
        return true
      },
      uncordon: async () => void steps.push('uncordon'),
    },
    drainTimeoutMs: 5 * 60_000,
    markerPath: join(directory, 'mark'),
    kubernetes: () => kubernetes,
    log: () => undefined,
  })
  onTestFinished(async () => {
    await own.stop()
    vi.useRealTimers()
    rmSync(directory, { recursive: true })
  })

  const ask: QueryPeer = async (_node, _call, request) => {
    cluster.calls += 1
    if (cluster.failure !== null) throw cluster.failure
    const report = await own.handleRequest(request as DrainRequest, server.id)
    return (async function* () {
      yield report
    })()
  }
  const caller = { status: () => status, ask, lastRequests: new Map() }
  /** Sends one request, and advances the clock until it is answered. */
  async function remove(changes: Partial<PlannedDeparture> = {}): Promise<CommandAnswer> {
    const execute = async (): Promise<CommandAnswer> => {
      steps.push('remove')
      return acceptedAnswer('removed')
    }
    const departure = { machines: [member], busyAnswer: null, signed: null, veto: async () => null, execute }
    const answer = drainThenExecute(caller, { ...departure, mode: 'wait', ...changes })
    let isAnswered = false
    void answer.finally(() => {
      isAnswered = true
    })
    while (!isAnswered) await vi.advanceTimersByTimeAsync(500)
    return await answer
  }
  return { own, member, status, steps, kubernetes, cluster, remove, finishDrain: () => drained.resolve(true) }
}

describe('the removal of a reachable machine', () => {
  it('follows the drain, which a polling client starts only once', async () => {
    const { member, steps, remove, finishDrain } = await departingAgent()
    const message = `the drain of ${member.name} waits for default/web to leave`
    expect(await remove({ mode: 'poll' })).toMatchObject({ ok: false, draining: true, message })
    expect(await remove({ mode: 'poll' })).toMatchObject({ draining: true })
    finishDrain()
    expect(await remove({ mode: 'poll' })).toEqual(acceptedAnswer('removed'))
    expect(steps).toEqual(['drain', 'remove'])
  })

  it.for(['is running', 'has ended'])(
    'ends if the machine’s drain is cancelled while it %s',
    async (state) => {
      const { own, member, steps, remove, finishDrain } = await departingAgent()
      expect(own.cancel(member.id)).toBe(false)
      await remove({ mode: 'poll' })
      if (state === 'has ended') finishDrain()

      expect(() => own.cancel('another-agent' as NodeId)).toThrow('only a server')
      expect(own.cancel(member.id)).toBe(true)
      const answer = await remove()
      expect(answer).toMatchObject({ ok: false, message: expect.stringContaining('has cancelled the drain') })
      expect(answer.draining).toBeUndefined()
      expect(await remove({ busyAnswer: refusedAnswer('busy', 'wait', true) })).toEqual(answer)

      await vi.advanceTimersByTimeAsync(30_000)
      expect([steps, own.progress()]).toEqual([['drain', 'uncordon'], []])
    },
  )

  it('keeps the machine drained if the drain is cancelled while the command is being carried out', async () => {
    const { own, member, steps, remove, finishDrain } = await departingAgent()
    finishDrain()
    async function execute(): Promise<CommandAnswer> {
      own.cancel(member.id)
      await new Promise((resolve) => setTimeout(resolve, 40_000))
      return acceptedAnswer(steps.join())
    }
    expect(await remove({ execute })).toEqual(acceptedAnswer('drain'))
  })

  it('is visible in the machine’s health report for as long as the machine stays drained', async () => {
    const { own, member, remove, finishDrain } = await departingAgent()
    await remove({ mode: 'poll' })
    expect(own.progress()).toEqual([{ node: member.id, text: 'the drain waits for default/web to leave' }])
    finishDrain()
    await remove({ mode: 'poll' })
    expect(own.progress()).toEqual([{ node: member.id, text: 'the drain has ended' }])
    await vi.advanceTimersByTimeAsync(30_000)
    expect(own.progress()).toEqual([])
  })

  it('tells the command whether the machine has returned to service since the last request', async () => {
    const { remove, finishDrain } = await departingAgent()
    const execute = async (drainId: string) => acceptedAnswer(drainId)
    const drainId = async (mode: PlannedDeparture['mode']) => (await remove({ mode, execute })).message
    finishDrain()
    const skipped = await drainId('skip')
    const first = await drainId('wait')
    expect([skipped === first, (await drainId('wait')) === first]).toEqual([false, true])

    await vi.advanceTimersByTimeAsync(30_000)
    expect(await drainId('wait')).not.toBe(first)
  })

  it('goes ahead after a minute for a client that does not poll, and names the blocker', async () => {
    const { remove } = await departingAgent()
    const began = performance.now()
    expect(await remove()).toMatchObject({
      ok: true,
      message: expect.stringMatching(/not fully.*default\/web/),
    })
    expect(performance.now() - began).toBeLessThan(70_000)
  })

  it('goes ahead after ten minutes for a client that polls, even if the drain never ends', async () => {
    const { member, remove } = await departingAgent()
    let answer = await remove({ mode: 'poll' })
    while (answer.draining) answer = await remove({ mode: 'poll' })
    expect(answer.message).toBe(
      `removed; ${member.name} was not fully drained: after 10 min, the drain still waits for default/web to leave`,
    )
  })

  it('does not wait for a drain that is skipped, even if an earlier command has started it', async () => {
    const { remove } = await departingAgent()
    await remove({ mode: 'poll' })
    expect(await remove({ mode: 'skip' })).toEqual(acceptedAnswer('removed'))
  })

  it('drains nothing if it is vetoed or must wait for the disruption lock', async () => {
    const { steps, remove } = await departingAgent()
    const refusal = refusedAnswer('not now', 'wait')
    expect(await remove({ veto: async () => refusal })).toBe(refusal)
    expect(await remove({ busyAnswer: refusal })).toBe(refusal)
    expect(steps).toEqual([])
  })

  it('leaves most of the RPC rate limit unused while it waits for the lock, and stays drained', async () => {
    const { cluster, steps, remove, finishDrain } = await departingAgent()
    await remove({ mode: 'poll' })
    finishDrain()
    cluster.calls = 0
    const began = performance.now()
    while (performance.now() - began < 60_000)
      await remove({ busyAnswer: refusedAnswer('not now', 'wait', true) })
    expect(cluster.calls).toBeLessThan(30)
    expect(steps).toEqual(['drain'])
  })

  it('goes ahead with a warning if the machine cannot be asked', async () => {
    const { member, cluster, remove } = await departingAgent()
    cluster.failure = new Error('it does not answer')
    expect(await remove()).toEqual(
      acceptedAnswer(`removed; ${member.name} was not drained: it does not answer`),
    )
  })

  it('does not keep asking a machine that has just failed', async () => {
    const { member, status, cluster, remove } = await departingAgent()
    cluster.failure = new Error('it does not answer')
    Object.assign(defined(status.nodes.find(({ id }) => id === member.id)), { alive: false })
    await remove()
    expect(cluster.calls).toBe(2)
  })

  it('asks the machine again after a short interruption, and then has no warning', async () => {
    const { cluster, steps, remove, finishDrain } = await departingAgent()
    cluster.failure = new Error('the connection broke')
    setTimeout(() => Object.assign(cluster, { failure: null }), 10_000)
    finishDrain()
    expect(await remove()).toEqual(acceptedAnswer('removed'))
    expect(steps).toEqual(['drain', 'remove'])
  })

  it.each([
    [{ running: false }, 'was not drained: Kubernetes does not run on it'],
    [{ ready: false }, 'was not fully drained: Kubernetes is not ready on it'],
  ])('goes ahead with a warning if the machine’s Kubernetes is %o', async (facts, warning) => {
    const { member, kubernetes, remove } = await departingAgent()
    Object.assign(kubernetes, facts)
    expect(await remove()).toEqual(acceptedAnswer(`removed; ${member.name} ${warning}`))
  })
})

describe('the removal of the machine that holds the shared address', () => {
  it.each([
    ['waits until another server has taken the address', 'rack-2', ''],
    [
      'goes ahead with a warning if no server takes the address',
      null,
      'found no other server that takes the shared address',
    ],
  ])('%s', async (_, nextHolder, warning) => {
    const { member, status, steps, remove, finishDrain } = await departingAgent()
    const address = { holder: member.name as string | null }
    Object.assign(status.cluster, { address })
    expect((await remove({ mode: 'poll' })).message).toContain(
      'waits for another server to take the shared address',
    )
    expect(steps).toEqual([])

    address.holder = nextHolder
    finishDrain()
    expect(await remove()).toEqual(
      acceptedAnswer(warning === '' ? 'removed' : `removed; ${member.name} ${warning}`),
    )
    expect(steps).toEqual(['drain', 'remove'])
  })
})

describe('a machine that is asked to drain itself', () => {
  it('is uncordoned once the requests stop', async () => {
    const { steps, remove } = await departingAgent()
    await remove({ mode: 'poll' })
    await vi.advanceTimersByTimeAsync(15_000)
    expect(steps).toEqual(['drain'])
    await vi.advanceTimersByTimeAsync(10_000)
    expect(steps).toEqual(['drain', 'uncordon'])
  })

  it.each([
    ['it holds the lock for a reboot', 'ready', true],
    ['Kubernetes is not ready', 'starting', false],
  ])('stays cordoned after the requests stop if %s', async (_, stage, holdsLock) => {
    const { member, status, steps, remove } = await departingAgent()
    await remove({ mode: 'poll' })
    Object.assign(status.self, { stage })
    Object.assign(status, { act: holdsLock ? { kind: 'reboot', node: member.name } : null })
    await vi.advanceTimersByTimeAsync(25_000)
    expect(steps).toEqual(['drain'])
  })

  it('obeys an agent only with an operator’s command that affects this machine', async () => {
    const { own, member, cluster } = await departingAgent()
    const otherAgent = 'another agent' as NodeId
    const operator = { operator: otherAgent, index: 1, signature: new Uint8Array(64) }
    const signed = signedRequest({ verb: 'remove', node: member.id }, operator)
    const refusal = 'only a server or an operator’s command may drain a machine'
    await expect(own.handleRequest({ action: 'hand-over', signed: null }, otherAgent)).rejects.toThrow(
      refusal,
    )
    await expect(own.handleRequest({ action: 'hand-over', signed }, otherAgent)).rejects.toThrow(refusal)
    cluster.signedFor = [member]
    expect(await own.handleRequest({ action: 'hand-over', signed }, otherAgent)).toMatchObject({
      state: 'ended',
      warnings: [],
    })
  })
})
