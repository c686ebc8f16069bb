/** Tests rule 33 from the CLI to the features' hooks. test/features/volumes/departure.test.ts covers the volumes. */

import { once } from 'node:events'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { previewDeparture } from '../../../src/cli/framework/departure.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { DataOverrides, DepartingData, Departure } from '../../../src/core/membership/departure-data.ts'
import { refusedAnswer } from '../../../src/core/plan/commands.ts'
import { DaemonApiError } from '../../../src/host/api/errors.ts'
import type { Departures } from '../../../src/host/daemon/departures.ts'
import type { Feature } from '../../../src/host/daemon/feature.ts'
import { askAboutData } from '../../../src/host/departure/data-call.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { node } from '../api/fixtures.ts'
import { useFakeClock } from '../base/faults.ts'
import { guardDepartures } from './guarded-daemon.ts'

const lab = useDaemon()
const muster = (line: string) => run([...line.split(' '), '--socket', lab().socket])
const ID = (index: number): NodeId => node(index).id as NodeId
const REMOVE = { verb: 'remove', node: 'rack-2' } as const
const REPLACE = { verb: 'replace', old: 'rack-2', new: 'rack-3' } as const
const ISSUER = { who: 'script', why: null, operator: null }
const COMMANDS = [
  'node remove rack-2',
  'node replace rack-2 rack-3',
  'node demote rack-2',
  'node reset rack-2',
  'reset',
]

const item = (state: DepartingData['state']): DepartingData => ({
  state,
  message: `shop/till is ${state}`,
  hint: 'move it',
})

/** A feature whose data is in the state `before`, and in the state `after` once it was asked to save the data. */
const ownerOf = (before: DepartingData['state'], after = before) => ({
  departingData: vi.fn<NonNullable<Feature['departingData']>>(async () => [item(before)]),
  saveDepartingData: vi.fn<NonNullable<Feature['saveDepartingData']>>(async () => [item(after)]),
})

function changeNode(index: number, changes: Parameters<typeof node>[1]): void {
  const { daemon } = lab()
  const nodes = daemon.current.nodes.map((one) => (one.id === ID(index) ? { ...one, ...changes } : one))
  daemon.current = { ...daemon.current, nodes }
}

beforeEach(() => lab().start())

describe.each(COMMANDS)('`muster %s --yes`', (command) => {
  it('saves the machine’s data first, and says so', async () => {
    const { executed } = guardDepartures(lab().daemon, [ownerOf('pending', 'safe')])
    const { code, stdout, stderr } = await muster(`${command} --yes`)
    expect([code, executed.length]).toEqual([0, 1])
    expect(stderr + stdout).toMatch(/shop\/till is pending.*shop\/till is safe/s)
  })

  it.each([
    ['is known in advance', 'at-risk'],
    ['shows only when muster saves the data', 'pending'],
  ] as const)('stops at a loss that %s, unless --accept-data-loss is given', async (_, before) => {
    const { executed } = guardDepartures(lab().daemon, [ownerOf(before, 'at-risk')])
    const refused = await muster(`${command} --yes --allow-unchecked`)
    expect([refused.code, executed]).toEqual([1, []])
    expect(refused.stderr).toMatch(/shop\/till is at-risk; nothing was changed.*move it.*--accept-data-loss/s)

    const accepted = await muster(`${command} --yes --accept-data-loss`)
    expect([accepted.code, executed.length]).toEqual([0, 1])
    expect(accepted.stderr + accepted.stdout).toContain('done; shop/till is at-risk')
  })
})

it('a check that fails stops a removal even with --allow-unchecked, unless --accept-data-loss is given', async () => {
  const { executed } = guardDepartures(lab().daemon, [
    { departingData: () => Promise.reject(new Error('disk error')) },
  ])
  expect((await muster('node remove rack-2 --yes --allow-unchecked')).stderr).toMatch(
    /cannot check.*disk error.*--accept-data-loss/s,
  )
  expect(executed).toEqual([])
  expect((await muster('node remove rack-2 --yes --accept-data-loss')).code).toBe(0)
})

it('a check that fails stops a factory reset even with --allow-unchecked, unless --accept-data-loss is given', async () => {
  const { executed } = guardDepartures(lab().daemon, [ownerOf('unknown')])
  const refused = await muster('node reset rack-2 --yes --allow-unchecked')
  expect([refused.code, executed]).toEqual([1, []])
  expect(refused.stderr).toMatch(/shop\/till is unknown.*--accept-data-loss/s)
  expect((await muster('node reset rack-2 --yes --accept-data-loss')).code).toBe(0)
})

it('a factory reset needs --accept-data-loss if the daemon cannot preview its effects', async () => {
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
  const client = {
    checkDeparture: () => Promise.reject(new DaemonApiError('MUSTER_E_API_TIMEOUT', 'timed out', '')),
  } as never
  const preview = (overrides: DataOverrides) =>
    previewDeparture(client, daemon.current, 'erase', node(1), overrides)
  await expect(preview({ allowUnchecked: true })).rejects.toThrow('cannot tell whether some data')
  expect(await preview({ acceptDataLoss: true })).toHaveLength(1)
})

it('a removal stops if no machine reports on the data', async () => {
  const { calls, departures } = guardDepartures(lab().daemon, [])
  calls.failing.push(...lab().daemon.current.nodes.map(({ id }) => id))
  expect((await departures.submitCommand(REMOVE, ISSUER)).message).toContain(
    'no server answers; nothing was changed',
  )
})

it('a removal is put off while data is still pending after muster has saved it', async () => {
  const { departures } = guardDepartures(lab().daemon, [ownerOf('pending')])
  expect(await departures.submitCommand(REMOVE, ISSUER)).toMatchObject({ ok: false, later: true })
})

it('an unreachable machine is removed at once, with a note on what only it has, but is not erased', async () => {
  const owner = ownerOf('at-risk')
  const { departures } = guardDepartures(lab().daemon, [owner])
  changeNode(1, { alive: false })
  expect(await muster('node remove rack-2 --yes')).toMatchObject({
    code: 0,
    stdout: 'done; shop/till is at-risk\n',
  })
  expect((await departures.submitCommand({ ...REMOVE, reset: '0123abcd' }, ISSUER)).ok).toBe(false)
  expect(owner.saveDepartingData).not.toHaveBeenCalled()
})

it('a machine that turns out to have failed during the check is treated as unreachable', async () => {
  const departingData = async () => {
    changeNode(1, { alive: false })
    return [item('unknown')]
  }
  const { departures } = guardDepartures(lab().daemon, [{ departingData }])
  expect((await departures.check({ kind: 'remove', node: ID(1) })).ok).toBe(true)
})

describe.each([
  ['check', (departures: Departures) => departures.check({ kind: 'remove', node: ID(1) })],
  ['copy', (departures: Departures) => departures.submitCommand(REMOVE, ISSUER)],
])('a machine that stopped responding just before the %s of its data', (_, request) => {
  it.each([
    ['is treated as unreachable once its failure is detected', { alive: false }, true],
    ['must stay if it sends another message', { lastSeenMs: 0 }, false],
  ])('%s', async (_, change, ok) => {
    changeNode(1, { lastSeenMs: 60_000 })
    const departingData = async ({ isReachable }: Departure) => {
      if (isReachable) setImmediate(() => changeNode(1, change))
      return [item('unknown')]
    }
    const { departures } = guardDepartures(lab().daemon, [{ departingData }])
    expect((await request(departures)).ok).toBe(ok)
  })
})

it.each(['departingData', 'veto'])(
  'a machine that fails while its data is copied, and returns during the hook %s, is not removed',
  async (hook) => {
    let hasFailed = false
    const returnDuring = (name: string) => {
      if (hasFailed && name === hook) changeNode(1, { alive: true })
    }
    const { departures, executed } = guardDepartures(lab().daemon, [
      {
        async saveDepartingData() {
          hasFailed = true
          changeNode(1, { alive: false })
          return [item('at-risk')]
        },
        async departingData() {
          returnDuring('departingData')
          return [item('pending')]
        },
        async veto() {
          returnDuring('veto')
          return null
        },
      },
    ])
    expect(await departures.submitCommand(REMOVE, ISSUER)).toMatchObject({ ok: false, later: true })
    expect(executed).toEqual([])
  },
)

it('a machine that fails during the copy of its data, and returns during its successor’s, is not replaced', async () => {
  const saveDepartingData = async ({ name }: Departure) => {
    changeNode(1, { alive: name === 'rack-3' })
    return []
  }
  const { departures, driver, executed } = guardDepartures(lab().daemon, [{ saveDepartingData }])
  driver.previewDeparture = () => ({ machines: [node(1), node(2)] as never, busyAnswer: null })
  expect(await departures.submitCommand(REPLACE, ISSUER)).toMatchObject({ ok: false, later: true })
  expect(executed).toEqual([])
})

describe('an unreachable machine that returns', () => {
  const REFUSED = { ok: false, later: true, message: expect.stringMatching(/^rack-2 .* may be back/) }
  const returning =
    <T>(result: T) =>
    async () => {
      changeNode(1, { alive: true, lastSeenMs: 0 })
      return result
    }
  beforeEach(() => changeNode(1, { alive: false }))

  it.each([
    ['the check of its data', { departingData: returning([item('safe')]) }],
    ['the last safety check', { departingData: async () => [item('at-risk')], veto: returning(null) }],
  ])('during %s is not removed', async (_, feature) => {
    const { departures, driver, executed } = guardDepartures(lab().daemon, [feature])
    driver.previewDeparture = () => ({ machines: [], busyAnswer: null })
    expect(await departures.submitCommand(REMOVE, ISSUER)).toMatchObject(REFUSED)
    expect(executed).toEqual([])
  })

  it('while the data of its replacement is copied is not replaced', async () => {
    const { departures, driver, executed } = guardDepartures(lab().daemon, [
      { departingData: async () => [item('at-risk')], saveDepartingData: returning([]) },
    ])
    // The preview lists only reachable machines.
    driver.previewDeparture = () => ({ machines: [node(2) as never], busyAnswer: null })
    expect(await departures.submitCommand(REPLACE, ISSUER)).toMatchObject(REFUSED)
    expect(executed).toEqual([])
  })
})

it('`node revoke` names what only the machine has, never contacts it, and cannot be vetoed', async () => {
  const owner = { ...ownerOf('at-risk'), veto: async () => ({ message: 'no', hint: '' }) }
  guardDepartures(lab().daemon, [owner])
  expect(await muster('node revoke rack-2 --yes')).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('shop/till is at-risk'),
  })
  expect(owner.departingData.mock.calls.map(([{ isReachable }]) => isReachable)).toEqual([false])
  expect(owner.saveDepartingData).not.toHaveBeenCalled()
})

it('a veto stops a removal even with --accept-data-loss, but no demotion', async () => {
  const { departures } = guardDepartures(lab().daemon, [
    { veto: async () => ({ message: 'a disk stays locked', hint: '' }) },
  ])
  expect((await departures.submitCommand(REMOVE, { ...ISSUER, acceptDataLoss: true })).message).toContain(
    'stays locked',
  )
  expect((await departures.submitCommand({ verb: 'demote', node: 'rack-2' }, ISSUER)).ok).toBe(true)
})

it('a machine that resets itself is reachable, even if the server has lost sight of it', async () => {
  const { saver } = guardDepartures(lab().daemon, [])
  changeNode(1, { alive: false })
  expect(await saver.handleRequest({ kind: 'reset', node: ID(1), save: null }, ID(1))).toMatchObject({
    isReachable: true,
  })
})

it('a command that the plan refuses saves no data, and gets the plan’s refusal', async () => {
  const owner = ownerOf('pending', 'safe')
  const { departures, driver, executed } = guardDepartures(lab().daemon, [owner])
  const refusal = refusedAnswer('it is the only server', 'promote another one')
  driver.previewDeparture = () => ({ machines: [], busyAnswer: null, refusal })
  expect([await departures.submitCommand(REMOVE, ISSUER), executed]).toEqual([refusal, []])
  expect(owner.saveDepartingData).not.toHaveBeenCalled()
})

it.each([
  ['repeats a removal that is under way', 1, 'removed', 'remove', true],
  ['repeats a demotion that is under way', 1, 'demoted', 'demote', true],
  ['removes a server that is being demoted', 1, 'demoted', 'remove', false],
  ['follows the removal of another machine', 2, 'removed', 'remove', false],
] as const)(
  'the check of the data is skipped only for a repeated command: one that %s',
  async (_, index, why, kind, ok) => {
    const { departures, plan } = guardDepartures(lab().daemon, [ownerOf('at-risk')])
    plan.act = { kind: 'remove', node: ID(index), why }
    expect((await departures.check({ kind, node: ID(1) })).ok).toBe(ok)
  },
)

it('`muster reset` on a blocked machine, which may be a copy of another, leaves the original’s data alone', async () => {
  const { daemon } = lab()
  const owner = ownerOf('at-risk')
  guardDepartures(daemon, [owner])
  daemon.current = { ...daemon.current, self: { ...daemon.current.self, stage: 'blocked' } }
  expect((await muster('reset --yes')).code).toBe(0)
  expect(owner.departingData).not.toHaveBeenCalled()
})

it('the leader is asked about the data first, unless its Kubernetes is not ready', async () => {
  const { daemon } = lab()
  daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, leader: ID(2) } }
  const askedServers = async (): Promise<unknown[]> => {
    const asked: unknown[] = []
    const ask = (id: string | null) => Promise.reject(asked.push(id))
    await askAboutData({ status: () => daemon.current, ask }, { kind: 'remove', node: ID(1), save: null })
    return asked
  }
  expect(await askedServers()).toEqual([ID(2), ID(0), ID(1)])
  changeNode(2, { stage: null })
  expect(await askedServers()).toEqual([ID(0), ID(1), ID(2)])
})

describe('saving that takes long', () => {
  function slowSaver() {
    useFakeClock()
    const signals: AbortSignal[] = []
    const finished = Promise.withResolvers<void>()
    const owner: Feature = {
      async saveDepartingData(_, signal, onProgress) {
        signals.push(signal)
        onProgress('copying shop/till')
        await Promise.race([finished.promise, once(signal, 'abort')])
        return [item('safe')]
      },
    }
    const guarded = guardDepartures(lab().daemon, [owner])
    const within = async <T>(ms: number, answer: Promise<T>): Promise<T> => {
      await vi.advanceTimersByTimeAsync(ms)
      return await answer
    }
    const poll = (drain: string) =>
      within(
        3_000,
        guarded.saver.handleRequest({ kind: 'remove', node: ID(1), save: { drain, signed: null } }, ID(0)),
      )
    return { ...guarded, signals, finish: finished.resolve, poll, within }
  }

  it('keeps the machine in the cluster, even for a client that does not poll', async () => {
    const { departures, executed, finish, signals, within } = slowSaver()
    const answer = await within(45_000, departures.submitCommand(REMOVE, ISSUER))
    expect([answer, executed]).toMatchObject([
      { ok: false, later: true, draining: true, message: 'muster is copying shop/till' },
      [],
    ])

    finish()
    expect((await within(3_000, departures.submitCommand(REMOVE, ISSUER))).ok).toBe(true)
    expect(signals).toHaveLength(1)
  })

  it('is visible in the server’s health report until it has ended', async () => {
    const { saver, poll, finish } = slowSaver()
    await poll('first')
    expect(saver.progress()).toEqual([{ node: ID(1), text: 'muster is copying shop/till' }])
    finish()
    await poll('first')
    expect(saver.progress()).toEqual([])
  })

  it('starts again after a new drain, because the apps have run in between', async () => {
    const { poll, signals } = slowSaver()
    for (const drain of ['first', 'first', 'second']) await poll(drain)
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, false])
  })

  it('gives no result to a request whose drain has been superseded', async () => {
    const { poll } = slowSaver()
    expect(await Promise.all([poll('first'), poll('second')])).toMatchObject([
      { state: 'running' },
      { state: 'running' },
    ])
  })

  it('covers an agent that takes over the name, without repeating the work for the first machine', async () => {
    useFakeClock()
    const saved: string[] = []
    const finished = Promise.withResolvers<void>()
    const saveDepartingData: Feature['saveDepartingData'] = async ({ name }) => {
      saved.push(name)
      if (name === 'rack-3') await finished.promise
      return [item(name === 'rack-3' ? 'at-risk' : 'safe')]
    }
    const { departures, driver } = guardDepartures(lab().daemon, [{ saveDepartingData }])
    driver.previewDeparture = () => ({ machines: [{ id: ID(1) }, { id: ID(2) }] as never, busyAnswer: null })

    const poll = async () => {
      const answer = departures.submitCommand(REMOVE, { ...ISSUER, drain: 'poll' })
      await vi.advanceTimersByTimeAsync(3_000)
      return await answer
    }
    expect([await poll(), await poll()]).toMatchObject([{ copying: true }, { copying: true }])
    finished.resolve()
    expect([(await poll()).message, saved]).toEqual([
      'shop/till is at-risk; nothing was changed',
      ['rack-2', 'rack-3'],
    ])
  })

  it('counts for one command only', async () => {
    const { poll, signals, finish } = slowSaver()
    finish()
    expect([await poll('first'), await poll('first')]).toMatchObject([{ state: 'ended' }, { state: 'ended' }])
    expect(signals).toHaveLength(2)
  })

  it('is cancelled once nobody asks for it', async () => {
    const { poll, signals } = slowSaver()
    await poll('first')
    await vi.advanceTimersByTimeAsync(20_000)
    expect(signals[0]?.aborted).toBe(true)
  })
})

it('a check that hangs makes the data unknown', async () => {
  useFakeClock()
  const { departures } = guardDepartures(lab().daemon, [
    { departingData: () => new Promise(() => undefined) },
  ])
  const answer = departures.check({ kind: 'remove', node: ID(1) })
  await vi.advanceTimersByTimeAsync(30_000)
  expect((await answer).message).toMatch(/cannot check.*timed out/)
})

it('an agent may have its own data saved, and another machine’s only with an operator’s command for that machine', async () => {
  const { saver } = guardDepartures(lab().daemon, [ownerOf('pending', 'safe')])
  changeNode(2, { role: 'agent' })
  const request = (index: number, signedFor?: string) => {
    const signed = signedFor
      ? { command: { ...REMOVE, node: signedFor }, operator: ID(0), index: 1, signature: '' }
      : null
    return saver.handleRequest({ kind: 'remove', node: ID(index), save: { drain: '', signed } }, ID(2))
  }

  await expect(request(1)).rejects.toThrow('only a server or an operator’s command')
  await expect(request(1, 'rack-1')).rejects.toThrow('only a server or an operator’s command')
  expect([await request(2), await request(1, 'rack-2')]).toMatchObject([
    { state: 'ended' },
    { state: 'ended' },
  ])
})

it('the prompt lists at most 20 items, the worst first', async () => {
  const departingData = async () => [...Array.from({ length: 24 }, () => item('pending')), item('at-risk')]
  guardDepartures(lab().daemon, [{ departingData }])
  const words = ['node', 'remove', 'rack-2', '--accept-data-loss', '--socket', lab().socket]
  const { stderr } = await run(words, { isInteractive: true, stdin: 'n\n' })
  expect(stderr).toMatch(
    /permanently\.\n- shop\/till is at-risk\n(- shop\/till is pending\n){19}- and 5 more/,
  )
})

it('the prompt of a removal warns if the daemon cannot describe the data', async () => {
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
  const client = {
    checkDeparture: () => Promise.reject(new DaemonApiError('MUSTER_E_API_TIMEOUT', 'timed out', '')),
  } as never
  expect(await previewDeparture(client, daemon.current, 'remove', node(1), {})).toEqual([
    expect.stringContaining('cannot tell now which data exists only on this machine'),
  ])
})
