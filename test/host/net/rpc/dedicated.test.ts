/** On real peers. test/releases has the previous release's real daemon. */

import { aborted } from 'node:util'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { NoResetError } from '../../../../src/features/factory-reset/errors.ts'
import type { ShutdownReport } from '../../../../src/features/shutdown/core/stages.ts'
import { PowerRequests } from '../../../../src/features/shutdown/peer-call.ts'
import { askMember } from '../../../../src/host/net/rpc/client.ts'
import { PEER_CALLS, peerCall } from '../../../../src/host/net/rpc/protocol.ts'
import { servePeerCalls } from '../../../../src/host/net/rpc/server.ts'
import { ORDER, planWith } from '../../../core/shutdown/fixtures.ts'
import { makePeers, type TestPeer, type TestPeers } from '../p2p/peers.ts'

const REPORT: ShutdownReport = { boot: 'boot 1', now: 5, stage: 'off', isServing: false, stays: null }
const MARK = '0badcafe'

let peers: TestPeers
let ending: AbortController
let members: { id: NodeId; name: string; role: 'server' | 'agent' }[]
let heard: unknown[]
let fault: Error | null

beforeEach(() => {
  peers = makePeers()
  ending = new AbortController()
  members = []
  heard = []
  fault = null
})
afterEach(async () => {
  ending.abort()
  await peers.end()
})

async function machine({ id, network }: TestPeer, role: 'server' | 'agent', hasProtocols: boolean) {
  const member = { id, name: role, role }
  members.push(member)
  const log = (): void => undefined
  const power = new PowerRequests({
    self: id,
    plan: () => planWith(members),
    isMember: (asker) => members.some((one) => one.id === asker),
    answerShutdown(order, from) {
      heard.push({ order, from })
      return REPORT
    },
    async prepareReset(mark) {
      if (fault !== null) throw fault
      heard.push({ mark, at: role })
      return 'muster'
    },
    log,
  })
  await power.join(
    hasProtocols ? network : { ...network, streams: { ...network.streams, handle: async () => undefined } },
  )
  const inquiries = servePeerCalls({
    isMember: () => true,
    log,
    isServer: () => true,
    handlers: () => [
      ...power.peerCalls,
      peerCall('logs', {}, {}, (_, signal) => aborted(signal, signal).then(() => [])),
    ],
  })
  await network.streams.handle(PEER_CALLS.protocol, PEER_CALLS.streamsMax, inquiries.take)
  return { ...member, power, network }
}

async function pair(hasProtocols = true) {
  const first = await peers.start({})
  const server = await machine(first, 'server', hasProtocols)
  const agent = await machine(await peers.start({ peers: [first.address] }), 'agent', hasProtocols)
  await expect.poll(() => server.network.connected()).toContain(agent.id)
  await expect.poll(() => agent.network.connected()).toContain(server.id)
  return { server, agent, signal: ending.signal }
}

it('reaches a member whose logs are followed on all streams for inquiries', async () => {
  const { server, agent, signal } = await pair()
  const logs = { about: 'logs', of: 'all', ageMs: null, lines: 0, follow: true } as const
  const follow = () => askMember(server.network.streams, agent, logs, signal)
  for (let i = 0; i < PEER_CALLS.streamsMax; i++) await follow()
  await expect(follow()).rejects.toThrow()
  // More calls than it has streams itself: each is closed.
  for (let i = 0; i < 12; i++) expect(await server.power.shutdown(agent.id, ORDER, signal)).toEqual(REPORT)
  expect(await server.power.prepareReset(agent, MARK, signal)).toEqual({ ok: true, way: 'muster' })
})

it('answers no machine that the plan lacks, which is told what else works', async () => {
  const { server, agent, signal } = await pair()
  members.shift()
  expect(await server.power.shutdown(agent.id, ORDER, signal)).toBeNull()
  expect(await server.power.prepareReset(agent, MARK, signal)).toMatchObject({
    message: 'agent does not answer',
    hint: expect.stringContaining('choose the reset in its boot menu'),
  })
  expect(heard).toEqual([])
})

describe.each([
  ['by their own protocols', true],
  ['as inquiries', false],
])('requests %s', (_, hasProtocols) => {
  it('arrive with their sender, and only a server prepares another machine’s reset', async () => {
    const { server, agent, signal } = await pair(hasProtocols)
    expect(await server.power.shutdown(agent.id, ORDER, signal)).toEqual(REPORT)
    for (const each of [agent, server])
      expect(await server.power.prepareReset(each, MARK, signal)).toEqual({ ok: true, way: 'muster' })
    expect(await agent.power.prepareReset(server, MARK, signal)).toMatchObject({
      message: 'server: only a server may ask for this',
    })
    expect(heard).toEqual([
      { order: ORDER, from: server.id },
      { mark: MARK, at: 'agent' },
      { mark: MARK, at: 'server' },
    ])
  })

  it('bring back why a machine cannot be reset', async () => {
    const { server, agent, signal } = await pair(hasProtocols)
    fault = new NoResetError('it cannot', 'its own hint')
    expect(await server.power.prepareReset(agent, null, signal)).toEqual({
      ok: false,
      message: 'agent: it cannot',
      hint: 'its own hint',
    })
    fault = new Error('EIO')
    expect(await server.power.prepareReset(agent, MARK, signal)).toMatchObject({
      hint: 'the log there says why',
    })
  })
})
