import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { digest, type NodeId, term } from '../../../src/core/base/ids.ts'
import { DISCOVERY_GRACE_MS, ISOLATED_AFTER_MS } from '../../../src/core/base/timing.ts'
import type { NodeStart } from '../../../src/core/events.ts'
import { DEFAULT_ROLLOUT_POLICY, type OsSpec } from '../../../src/core/plan/os.ts'
import { isServer } from '../../../src/core/plan/plan.ts'
import { decodeMessage } from '../../../src/core/protocol.ts'
import type { Durable } from '../../../src/core/state.ts'
import { createBugReporter } from '../../../src/host/base/bugs.ts'
import {
  type CoreDriver,
  type CoreHost,
  startCoreDriver,
  startReadOnlyDriver,
} from '../../../src/host/state/core-driver.ts'
import { createCrypto, type Identity } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { StoreError } from '../../../src/host/state/store-errors.ts'
import { FIRST_START, formed, leaderOf, NODE_SETTINGS, planIn } from '../../core/harness.ts'
import { slotCluster, upgrading } from '../../core/os-harness.ts'
import { atLeast, defined } from '../../defined.ts'
import { eventually } from '../../eventually.ts'

async function makeIdentity(): Promise<Identity> {
  const directory = mkdtempSync(join(tmpdir(), 'muster-driver-'))
  const store = await openStateStore(directory, { version: 1, parse: (value) => value })
  try {
    return await loadOrCreateIdentity(store)
  } finally {
    await store.close()
    rmSync(directory, { recursive: true })
  }
}

const own = await makeIdentity()
const peer = (await makeIdentity()).id

const nodeStart = (changes: Partial<NodeStart> = {}): NodeStart => ({
  ...FIRST_START,
  id: own.id,
  settings: { ...NODE_SETTINGS, network: 'lab', networkId: digest('1'.repeat(64)), expect: 3 },
  claim: {
    name: 'node-1',
    sealKey: own.sealKey.publicKey,
    wireguardKey: own.wireguard.publicKey,
    lanAddress: null,
    serverPreference: 'neutral',
    cpus: 2,
    memoryMiB: 1_024,
  },
  entropy: new Uint8Array(32).fill(7),
  wallMs: 1_700_000_000_000,
  ...changes,
})

/** Records all effects in order. `disk` decides the outcome of each save. */
class RecordingHost implements CoreHost {
  readonly done: string[] = []
  readonly saved: Durable[] = []
  readonly counts: string[] = []
  readonly failures: unknown[] = []
  disk: () => Promise<void> = async () => undefined

  renewNetwork(): void {
    this.done.push('network renewed')
  }

  async save(durable: Durable): Promise<void> {
    await this.disk()
    this.saved.push(durable)
    this.done.push('saved')
  }
  send(to: NodeId, bytes: Uint8Array): void {
    this.done.push(`sent ${decodeMessage(bytes).kind} to ${to === peer ? 'peer' : to}`)
  }
  dial = (): void => undefined
  publish = (): void => undefined
  lookup = async (): Promise<Uint8Array[]> => []
  applyMeshSpec = (): void => undefined
  applyDistributionSpec = (): void => undefined
  applyManifestsSpec: CoreHost['applyManifestsSpec'] = () => undefined
  applyAddressSpec: CoreHost['applyAddressSpec'] = () => undefined
  applyOsSpec: CoreHost['applyOsSpec'] = () => undefined
  applyFailoverSpec = (): void => undefined
  isKubeletUnreachable = async () => false
  applyServingSpec = (): void => undefined
  appsMissingReplicas = async () => ({ state: 'unknown', reason: 'no Kubernetes' }) as const
  applyGuardedCommandSpec = (): void => undefined
  watchGuardedCommand = (): void => undefined
  saveHardwareIds = (): void => undefined
  saveDowntime = (): void => undefined
  saveReachedMembers = (): void => undefined
  blockPeers = (): void => undefined
  problems: CoreHost['problems'] = () => []
  readonly logged: string[] = []
  log = (_level: string, event: string): void => void this.logged.push(event)
  readonly bugs = createBugReporter(this.log, (text) => text)
  count(name: string): void {
    this.counts.push(name)
  }
  onFatalError(error: unknown): void {
    this.failures.push(error)
  }
}

describe('the daemon’s consensus event loop', () => {
  let machine: RecordingHost
  let driver: CoreDriver | null = null
  beforeEach(() => {
    machine = new RecordingHost()
  })
  afterEach(async () => {
    await driver?.stop()
    driver = null
  })

  const run = (changes: Partial<NodeStart> = {}): CoreDriver => {
    driver = startCoreDriver(createCrypto(own), machine, nodeStart(changes))
    return driver
  }
  const sent = (): string[] => machine.done.filter((what) => what.startsWith('sent'))

  it('saves a state change to disk before sending peers the messages that result from that change', async () => {
    const writing = Promise.withResolvers<void>()
    machine.disk = () => writing.promise
    const node = run()
    node.handle({ kind: 'connected', peer })
    await eventually(() => expect(node.status().self.stage).toBe('discovering'))
    expect(sent()).toEqual([])
    writing.resolve()
    await eventually(() => expect(sent()).toContain('sent records to peer'))
    expect(machine.done[0]).toBe('saved')
  })

  it('answers a request to remove a node with "not in a cluster" if the machine has joined no cluster', async () => {
    const command = { verb: 'remove', node: 'node-2' } as const
    const answer = await run().command(command, { who: 'root', why: null, operator: null })
    expect(answer).toMatchObject({ ok: false, message: expect.stringMatching(/not in a cluster/) })
  })

  it('reports store.failed and sends nothing to peers while the disk is full, and resumes sending once the state can be saved', async () => {
    machine.disk = async () => {
      throw new StoreError('MUSTER_E_STATE_FULL', 'no space left', 'free some')
    }
    const node = run()
    node.handle({ kind: 'connected', peer })
    await eventually(() => expect(node.status().problems.map(({ code }) => code)).toContain('store.failed'))
    expect(node.status().problems.find(({ code }) => code === 'store.failed')).toMatchObject({
      message: 'no space left',
      hint: 'free some',
    })
    expect(sent()).toEqual([])
    machine.disk = async () => undefined
    await vi.waitFor(() => expect(sent()).toContain('sent records to peer'), { timeout: 60_000 })
    expect(node.status().problems.map(({ code }) => code)).not.toContain('store.failed')
  })

  it('keeps the `since` time of the problem store.failed unchanged while attempts to save the state keep failing', async () => {
    machine.disk = async () => {
      throw new StoreError('MUSTER_E_STATE_FULL', 'no space left', 'free some')
    }
    const node = run()
    const since = () => node.status().problems.find(({ code }) => code === 'store.failed')?.since
    await eventually(() => expect(since()).toBeDefined())
    const [first, shown] = [since(), node.status()]
    await eventually(() => expect(node.status()).not.toBe(shown))
    expect(since()).toBe(first)
  })

  it('drops the messages that arrive while the state cannot be saved, instead of answering them later', async () => {
    machine.disk = () => Promise.reject(new Error('no space left'))
    const node = run()
    await eventually(() => expect(machine.logged).toContain('store.failed'))
    node.handle({ kind: 'connected', peer })
    node.handle({ kind: 'message', from: peer, message: { kind: 'prepare', term: term(1), expect: 3 } })

    machine.disk = async () => undefined
    await eventually(() => expect(sent()).toContain('sent records to peer'))
    expect(sent()).not.toContain('sent promise to peer')
  })

  it('rejects commands while the state cannot be saved, instead of queueing them', async () => {
    machine.disk = async () => {
      throw new StoreError('MUSTER_E_STATE_FULL', 'no space left', 'free some')
    }
    const node = run()
    await eventually(() => expect(node.status().problems.map(({ code }) => code)).toContain('store.failed'))
    const by = { who: 'root', why: null, operator: null }
    expect(await node.command({ verb: 'remove', node: 'node-2' }, by)).toMatchObject({
      ok: false,
      message: expect.stringContaining('no space left'),
      hint: expect.stringContaining('free some'),
    })
    expect(await node.prepareRecovery(null, by)).toMatchObject({
      refused: { hint: expect.stringContaining('free') },
    })
  })

  it('fails a `node remove` request with the write error if the state cannot be saved to disk', async () => {
    machine.disk = () => Promise.reject(new Error('no space left'))
    const answer = await run().command(
      { verb: 'remove', node: 'node-2' },
      { who: 'root', why: null, operator: null },
    )
    expect(answer).toMatchObject({ ok: false, message: expect.stringMatching(/not finished.*no space left/) })
  })

  it('does not build up a backlog of mesh status updates while the state cannot be saved to disk', async () => {
    machine.disk = async () => {
      throw new Error('no space left')
    }
    const node = run()
    await eventually(() => expect(node.status().problems.map(({ code }) => code)).toContain('store.failed'))
    let readCount = 0
    const facts = { up: true, peers: [], problems: [] }
    for (let i = 0; i < 1_000; i++) {
      const get = (): typeof facts => {
        readCount += 1
        return facts
      }
      node.handle(Object.defineProperty({ kind: 'mesh', observed: facts } as const, 'observed', { get }))
    }
    machine.disk = async () => undefined
    await vi.waitFor(() => expect(readCount).toBeGreaterThan(0), { timeout: 60_000 })
    await eventually(() =>
      expect(node.status().problems.map(({ code }) => code)).not.toContain('store.failed'),
    )
    expect(readCount).toBeLessThan(20)
  })

  it('starts an OS rollback if a trial boot does not become healthy in time, even while the state cannot be saved to disk', async () => {
    const world = await upgrading({ count: 3 })
    world.reconcileUntil(() => world.boots.length === 1)
    const [server] = atLeast(1, world.boots)
    const facts = defined(world.slots.get(server)?.facts)
    machine.disk = () => Promise.reject(new Error('no space left'))
    const ordered: OsSpec[] = []
    machine.applyOsSpec = (order) => void ordered.push(order)
    const real = performance.now.bind(performance)
    let elapsedMs = 0
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => real() + elapsedMs)
    try {
      const { id, disk: durable, settings } = server
      driver = startCoreDriver(server.keys.crypto, machine, {
        ...nodeStart(),
        id,
        settings,
        durable,
        boot: 'another',
      })
      driver.handle({
        kind: 'os',
        observed: { ...facts, trialForMs: DEFAULT_ROLLOUT_POLICY.healthDeadlineMs },
      })
      const codes = () => driver?.status().problems.map(({ code }) => code)
      await eventually(() => expect(codes()).toContain('store.failed'))
      expect(ordered).toEqual([])
      elapsedMs = 2 * ISOLATED_AFTER_MS
      await eventually(() => expect(ordered[0]?.step.kind).toBe('rollback'))
      expect(machine.done).toEqual([])
    } finally {
      clock.mockRestore()
    }
  })

  it('timestamps a new plan with the current system time', async () => {
    const world = await slotCluster({ count: 1 })
    const { keys, id, disk: durable, settings } = leaderOf(world)
    driver = startCoreDriver(keys.crypto, machine, { ...nodeStart(), id, settings, durable })
    const isDatedNow = ({ at }: { at: string | null }) => Date.parse(at ?? '') > Date.now() - 60_000
    await eventually(() => expect(driver?.history().some(isDatedNow)).toBe(true))
  })

  it('saves the state at most three times for a burst of 100 events', async () => {
    const node = run()
    for (let i = 0; i < 100; i++) {
      node.handle({
        kind: 'addresses',
        addresses: [`/ip4/192.0.2.${i}/tcp/1`],
        endpoints: [],
        lanAddress: null,
      })
    }
    node.handle({ kind: 'connected', peer })
    await eventually(() => expect(sent()).toContain('sent records to peer'))
    expect(machine.saved.length).toBeLessThanOrEqual(3)
  })

  it('rejects and counts malformed messages without crashing', async () => {
    const node = run()
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        const before = machine.counts.length
        node.receive(peer, bytes)
        expect(machine.counts.slice(before)).toEqual(['message.refused'])
      }),
    )
    expect(node.status().self.id).toBe(own.id)
    expect(machine.failures).toEqual([])
  })

  it('reports a fatal error and sends no more messages to peers if the consensus logic throws', async () => {
    const node = run()
    // This malformed event makes the consensus logic throw. A real host never sends it.
    node.handle(Object.freeze({ kind: 'mesh', observed: null }) as never)
    await eventually(() => expect(machine.failures).toHaveLength(1))
    node.handle({ kind: 'connected', peer })
    await node.stop()
    expect(sent()).toEqual([])
  })

  it('keeps running if a diagnostic check throws, and reports the exception as a problem', async () => {
    const { settings } = nodeStart()
    let polls = 0
    // Only the comparison of the local configuration with the plan reads `operators`, so inject the bug there.
    const cluster = { ...CLUSTER }
    const node = run({ settings: { ...settings, expect: 1, settleMs: 0, cluster } })
    await eventually(() => expect(node.status().cluster.leader).toBe(own.id))
    Object.defineProperty(cluster, 'operators', {
      get: () => {
        polls += 1
        throw new Error('planted')
      },
    })
    // Nothing requests the status here, so the core's own periodic check must hit the bug.
    await eventually(() => expect(polls).toBeGreaterThan(1))
    const { problems, nodes, cluster: seen } = node.status()
    expect(problems.map(({ code }) => code)).toContain('state.no-fingerprint')
    expect(problems.at(-1)).toMatchObject({
      code: 'bug.status.problems.config',
      message: expect.stringMatching(/bug in muster.*planted/),
    })
    expect(nodes).toHaveLength(1)
    expect(seen.state).toBe('formed')
    expect(machine.logged.filter((event) => event === 'bug.found')).toHaveLength(1)
    expect(machine.failures).toEqual([])
  })

  it('still lists the other problems in the status if the check for local machine problems throws', () => {
    machine.problems = () => {
      throw new Error('planted')
    }
    const codes = run()
      .status()
      .problems.map(({ code }) => code)
    expect(codes).toEqual(['state.no-fingerprint', 'bug.status.problems.machine'])
  })

  it('answers the waiting requests when it is stopped, and later ones at once', async () => {
    const by = { who: 'root', why: null, operator: null }
    const node = run()
    const ask = () =>
      Promise.all([node.command({ verb: 'remove', node: 'node-2' }, by), node.prepareRecovery(null, by)])
    const waiting = ask()
    await node.stop()

    const message = expect.stringContaining('the daemon stopped before')
    for (const answers of [await waiting, await ask()]) {
      expect(answers).toMatchObject([{ ok: false, message }, { refused: { message } }])
    }
  })

  /** Restarts an agent whose messages reach no server. `passTime` also runs the timers that become due. */
  async function runIsolatedAgent() {
    const world = await formed({ count: 4 })
    const leader = leaderOf(world)
    const agent = defined(world.actors.find(({ id }) => !isServer(planIn(leader).plan, id)))
    const realNow = performance.now.bind(performance)
    let skippedMs = 0
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => realNow() + skippedMs)
    onTestFinished(() => clock.mockRestore())

    const { id, disk: durable, settings } = agent
    const node = startCoreDriver(agent.keys.crypto, machine, { ...nodeStart(), id, settings, durable })
    driver = node
    const passTime = (ms: number): void => {
      skippedMs += ms
      node.handle({ kind: 'timer' })
    }
    return { node, leader, agent, passTime }
  }

  it('looks up the leader again after a lookup has failed', async () => {
    const lookup = vi.fn(() => Promise.reject(new Error('no peers')))
    machine.lookup = lookup
    const { passTime } = await runIsolatedAgent()
    await eventually(() => {
      passTime(10_000)
      expect(lookup.mock.calls.length).toBeGreaterThan(1)
    })
    expect(machine.logged).toContain('leader-record.lookup-failed')
    expect(machine.failures).toEqual([])
  })

  it('lets an agent’s reset continue after five seconds if the leader does not confirm the departure', async () => {
    const { node, leader, agent, passTime } = await runIsolatedAgent()
    passTime(DISCOVERY_GRACE_MS)
    node.handle({ kind: 'connected', peer: leader.id })
    for (const { to, message } of leader.outbox) {
      if (to === agent.id) node.handle({ kind: 'message', from: leader.id, message })
    }
    await eventually(() => expect(node.status().cluster.leader).toBe(leader.id))

    const leaving = node.leaveCluster()
    await eventually(() => expect(sent()).toContain(`sent leave to ${leader.id}`))
    passTime(5_000)
    await leaving
    expect(node.isMember(agent.id)).toBe(true)
  })

  it('sends nothing after it was stopped', async () => {
    const node = run()
    await eventually(() => expect(machine.saved).not.toEqual([]))
    await node.stop()
    const before = machine.done.length
    node.handle({ kind: 'connected', peer })
    expect(machine.done.slice(before)).toEqual([])
  })

  it('resumes from the saved state after a restart', async () => {
    const node = run()
    await eventually(() => expect(machine.saved).not.toEqual([]))
    await node.stop()
    const durable = defined(machine.saved.at(-1))
    machine = new RecordingHost()
    run({ durable })
    driver?.handle({ kind: 'connected', peer })
    await eventually(() => expect(machine.saved).not.toEqual([]))
    expect(machine.saved[0]?.seq).toBeGreaterThan(durable.seq)
  })
})

describe('a machine that lost its saved cluster state', () => {
  it('is blocked, reports state.damaged and waits for an operator', async () => {
    const damaged = { message: 'the state cannot be read', hint: 'reset' }
    const node = startReadOnlyDriver(createCrypto(own), new RecordingHost().bugs, nodeStart({ damaged }))
    node.handle({ kind: 'connected', peer })
    const status = node.status()
    expect(status.self.stage).toBe('blocked')
    expect(status.problems).toContainEqual(
      expect.objectContaining({ code: 'state.damaged', severity: 'error', ...damaged }),
    )
    expect(status.waitingFor[0]).toMatch(/an operator/)
    await node.stop()
  })
})

it('a machine that lost its saved cluster state refuses commands and recoveries with the reason', async () => {
  const damaged = { message: 'the state cannot be read', hint: 'reset' }
  const node = startReadOnlyDriver(createCrypto(own), new RecordingHost().bugs, nodeStart({ damaged }))
  const by = { who: 'root', why: null, operator: null }
  expect(await node.command({ verb: 'remove', node: 'node-2' }, by)).toMatchObject({ ok: false, ...damaged })
  expect(await node.recover(digest('1'.repeat(64)), null)).toMatchObject({ ok: false, ...damaged })
  expect(await node.prepareRecovery(null, by)).toMatchObject({ proposal: null, refused: damaged })
})
