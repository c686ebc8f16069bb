/**
 * Tests the cluster shutdown (rule 15 in docs/protocol.md) with machines that call each other in memory. Their uptime
 * clocks advance only through `pass`.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import {
  advanceShutdownRecord,
  SHUTDOWN_OVERDUE_AFTER_MS,
  SHUTDOWN_RETURN_TIMEOUT_MS,
  type ShutdownRecord,
} from '../../../src/core/shutdown/request.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import type { ShutdownProgress } from '../../../src/features/shutdown/core/stages.ts'
import { Shutdown } from '../../../src/features/shutdown/shutdown.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { ORDER, planWith, TIMEOUT_MS } from '../../core/shutdown/fixtures.ts'
import { membersIn, node, readyStatus } from '../../host/api/fixtures.ts'

interface Machine {
  readonly index: number
  daemon: Shutdown | null
  disk: ShutdownRecord | null
  boots: number
  uptimeMs: number
  /** The error from `poweroff`. With `ignored`, the command succeeds but has no effect. */
  fault: string | null
  backUp(): Promise<string>
  /** This machine's calls to the agent wait for this promise. */
  agentReachable?: Promise<void>
}

let machines: Machine[] = []
let happened: string[] = []
let kind: 'etcd' | 'k3s' = 'etcd'
afterEach(() => {
  for (const each of machines) stopDaemon(each)
})

const at = (index: number): Machine => machines[index] ?? expect.fail('there are four')
const idOf = (index: number) => node(index).id as NodeId
const nameOf = ({ index }: Machine): string => node(index).name
const codesOf = ({ daemon }: Machine): string[] => daemon?.problems().map(({ code }) => code) ?? []
const isAllOff = (): boolean => machines.every(({ daemon }) => daemon === null)
const pass = (ms: number): void => {
  for (const each of machines) each.uptimeMs += ms
}

function stopDaemon(machine: Machine): void {
  machine.daemon?.stop()
  machine.daemon = null
}

function statusOf({ index }: Machine): StatusDocument {
  const nodes = machines.map((each) =>
    node(each.index, {
      role: each.index < 3 ? 'server' : 'agent',
      alive: each.daemon !== null || each.index === index,
    }),
  )
  const { id, name, role, address } = nodes[index] ?? node(index)
  const ready = readyStatus()
  const distribution = { ...ready.distribution, kind }
  return { ...ready, self: { id, name, role, address, stage: 'ready' }, nodes, distribution }
}

function startDaemon(machine: Machine): void {
  const uptime = () => ({ boot: `boot ${machine.boots}`, now: machine.uptimeMs })
  machine.daemon = new Shutdown(
    {
      status: () => statusOf(machine),
      members: () => membersIn(statusOf(machine)),
      uptime,
      clock: SYSTEM_CLOCK,
      id: idOf(machine.index),
      plan: () =>
        planWith(machines.map(({ index }) => node(index, { role: index < 3 ? 'server' : 'agent' }))),
      async call(id, order) {
        await new Promise(setImmediate)
        if (id === node(3).id) await machine.agentReachable
        const { daemon } = machines.find(({ index }) => node(index).id === id) ?? {}
        if (!daemon || machine.daemon === null) return null
        return daemon.answer(order, idOf(machine.index))
      },
      async withApi() {
        if (machine.disk?.phase === 'going') happened.push('apps')
        throw new Error('no API server answers')
      },
      backUp: () => machine.backUp(),
      async saveRecord(record) {
        machine.disk = record
      },
      power: {
        async powerOff() {
          if (machine.fault !== null) return machine.fault === 'ignored' ? null : machine.fault
          happened.push(nameOf(machine))
          setImmediate(() => stopDaemon(machine))
          return null
        },
        undo: async () => undefined,
      },
      onHold: () => undefined,
      log: () => undefined,
    },
    machine.disk && advanceShutdownRecord(machine.disk, uptime()),
  )
}

function boot(...those: Machine[]): void {
  for (const each of those) {
    stopDaemon(each)
    each.boots += 1
    each.uptimeMs = 1_000 * each.index
    startDaemon(each)
  }
}

/** Starts three servers and an agent. */
function cluster(distribution: typeof kind = 'etcd'): void {
  happened = []
  kind = distribution
  const backUp = async (): Promise<string> => {
    happened.push('backup')
    return 'shop-12-today'
  }
  const blank = { daemon: null, disk: null, boots: 0, uptimeMs: 0, fault: null, backUp }
  machines = [0, 1, 2, 3].map((index) => ({ ...blank, index }))
  boot(...machines)
}

async function shutDown(server: Machine, timeoutMs = TIMEOUT_MS): Promise<ShutdownProgress | undefined> {
  const begun = server.daemon?.begin({ who: 'root', why: 'UPS', timeoutMs })
  if (begun === undefined || 'ok' in begun) throw new Error(begun?.message)
  return (await Array.fromAsync(begun)).at(-1)
}

/** Starts a shutdown that then hangs in its backup stage. */
async function untilBackupHangs(): Promise<void> {
  const begun = Promise.withResolvers<void>()
  for (const each of machines)
    each.backUp = () => {
      begun.resolve()
      return new Promise(() => undefined)
    }
  void shutDown(at(0))
  await begun.promise
}

describe('a cluster shutdown', () => {
  it('does not stop the apps while an agent has yet to acknowledge the shutdown request', async () => {
    cluster('k3s')
    const way = Promise.withResolvers<void>()
    at(0).agentReachable = way.promise
    void shutDown(at(1))
    await expect.poll(() => at(0).disk?.stage).toBe('apps')
    expect(happened).toEqual([])
    way.resolve()
    await expect.poll(() => happened).toContain('apps')
  })

  it('first powers off the agents, then backs up the datastore once, and finally powers off the servers', async () => {
    cluster()
    expect(await shutDown(at(1))).toMatchObject({
      stage: 'off',
      remarks: { backup: 'the backup is shop-12-today' },
    })
    await expect.poll(isAllOff).toBe(true)
    expect(happened.slice(0, 2)).toEqual(['rack-4', 'backup'])
    expect(happened).toHaveLength(5)
  })

  it('runs only once if all three servers request it at the same time', async () => {
    cluster()
    await Promise.all([0, 1, 2].map((index) => shutDown(at(index))))
    await expect.poll(isAllOff).toBe(true)
    expect(happened.toSorted()).toEqual(['backup', 'rack-1', 'rack-2', 'rack-3', 'rack-4'])
  })

  it('powers off the machines even if the cluster has no quorum', async () => {
    cluster()
    for (const index of [1, 2]) stopDaemon(at(index))
    const last = await shutDown(at(0))
    expect(last?.machines.map(({ state }) => state)).toEqual(['going', 'silent', 'silent', 'off'])
    expect(happened).toEqual(['rack-4', 'rack-1'])
  })

  it('abandons a hanging datastore backup after three quarters of the shutdown timeout, and powers off the servers', async () => {
    cluster()
    await untilBackupHangs()
    pass(0.75 * TIMEOUT_MS)
    await expect.poll(isAllOff).toBe(true)
    expect(at(0).disk?.remarks.backup).toBe('no backup was complete in time')
  })

  it('reports a failed datastore backup, and powers off the servers without waiting', async () => {
    cluster()
    for (const each of machines) each.backUp = () => Promise.reject(new Error('the disk is full'))
    expect(await shutDown(at(1))).toMatchObject({
      stage: 'off',
      remarks: { backup: 'no backup: the disk is full' },
    })
    await expect.poll(isAllOff).toBe(true)
  })

  it('stops waiting for the apps after 40% of the shutdown timeout, and still backs up and powers off', async () => {
    cluster('k3s')
    const last = shutDown(at(0))
    await expect.poll(() => happened.filter((each) => each === 'apps').length).toBeGreaterThan(1)
    expect(new Set(happened)).toEqual(new Set(['apps']))

    pass(0.4 * TIMEOUT_MS)
    expect((await last)?.remarks).toEqual({
      apps: 'not all apps stopped in time: the rest stop with their machines',
      backup: 'the backup is shop-12-today',
    })
    await expect.poll(isAllOff).toBe(true)
  })

  it('switches to the timeout of a second shutdown request if that timeout is shorter', async () => {
    cluster()
    await untilBackupHangs()
    void shutDown(at(2), 10_000)
    await expect.poll(() => at(0).disk?.timeoutMs).toBe(10_000)
    pass(7_500)
    await expect.poll(isAllOff).toBe(true)
  })

  it('completes even if the server that started the shutdown fails and another server’s daemon restarts', async () => {
    cluster()
    await untilBackupHangs()
    for (const each of machines) each.backUp = async () => 'the-second'
    for (const index of [0, 1]) stopDaemon(at(index))
    startDaemon(at(1))
    await expect.poll(isAllOff).toBe(true)
    expect(at(2).disk?.remarks.backup).toBe('the backup is the-second')
  })

  it('includes a machine’s error in its final report if that machine fails to power off', async () => {
    cluster()
    at(0).fault = 'Access denied'
    expect((await shutDown(at(0)))?.machines).toMatchObject([
      { state: 'stays', why: 'Access denied' },
      {},
      {},
      { state: 'off' },
    ])
    expect(codesOf(at(0))).toEqual(['shutdown.failed'])
  })

  it('cannot be started by an agent, either locally or through a request to another machine', () => {
    cluster()
    expect(at(3).daemon?.begin({ who: 'root', why: null, timeoutMs: TIMEOUT_MS })).toMatchObject({
      ok: false,
    })
    expect(at(0).daemon?.answer(ORDER, idOf(3)).stage).toBeNull()
    expect(at(0).daemon?.answer(ORDER, idOf(1)).stage).not.toBeNull()
  })
})

describe('an outdated cluster shutdown request', () => {
  it('is ignored by a machine that has rebooted since the request was made, or that receives the request after its deadline', () => {
    cluster()
    boot(at(3))
    expect(at(3).daemon?.answer(ORDER, idOf(0)).stage).toBeNull()
    pass(TIMEOUT_MS)
    expect(at(2).daemon?.answer(ORDER, idOf(0)).stage).toBeNull()
  })

  it('does not power off a machine that has rebooted since the shutdown began', async () => {
    cluster()
    await untilBackupHangs()
    boot(at(3))
    await expect.poll(() => at(3).daemon?.problems()[0]?.code).toBe('shutdown.returning')
    const again = { ...ORDER, ids: at(0).disk?.ids ?? [], boot: 'boot 2' }
    expect(at(3).daemon?.answer(again, idOf(0)).stage).toBeNull()
    pass(0.75 * TIMEOUT_MS)
    await expect
      .poll(() => machines.map(({ daemon }) => daemon !== null))
      .toEqual([false, false, false, true])
    expect(at(3).daemon?.suppressesAlerts('machines')).toBe(true)
  })

  it('does not power off a server that was frozen until long after the shutdown deadline', async () => {
    cluster()
    await untilBackupHangs()
    pass(TIMEOUT_MS + SHUTDOWN_OVERDUE_AFTER_MS)
    await expect.poll(() => at(0).disk?.failure).toContain('too late')
    expect(happened).toEqual(['rack-4'])
  })
})

describe('alert suppression after a cluster shutdown', () => {
  const areQuiet = (): boolean[] =>
    machines.flatMap(({ daemon }) => daemon?.suppressesAlerts('machines') ?? [])

  it('ends for alerts about machines once all machines are running again, but lasts longer for alerts about apps', async () => {
    cluster()
    await shutDown(at(0))
    await expect.poll(isAllOff).toBe(true)
    boot(...machines)
    await expect.poll(areQuiet).toEqual([false, false, false, false])
    expect(at(0).daemon?.suppressesAlerts('apps')).toBe(true)
    pass(SHUTDOWN_RETURN_TIMEOUT_MS)
    expect(at(0).daemon?.suppressesAlerts('apps')).toBe(false)
  })

  it('ends ten minutes after power-on if some machines are still off', async () => {
    cluster()
    await shutDown(at(0))
    await expect.poll(isAllOff).toBe(true)
    boot(at(0), at(1))
    await expect.poll(() => at(0).daemon?.problems()[0]?.message).toContain('waits for rack-3, rack-4')
    expect(areQuiet()).toEqual([true, true])
    pass(SHUTDOWN_RETURN_TIMEOUT_MS)
    await expect.poll(areQuiet).toEqual([false, false])
  })

  it('ends after a timeout if the shutdown did not power off any machine', async () => {
    cluster()
    for (const each of machines) each.fault = 'ignored'
    void shutDown(at(0))
    await expect.poll(() => at(3).disk?.stage).toBe('off')
    pass(0.75 * TIMEOUT_MS)
    await expect.poll(() => machines.every(({ disk }) => disk?.stage === 'off')).toBe(true)
    pass(TIMEOUT_MS + SHUTDOWN_OVERDUE_AFTER_MS)
    await expect.poll(areQuiet).toEqual([false, false, false, false])
  })
})
