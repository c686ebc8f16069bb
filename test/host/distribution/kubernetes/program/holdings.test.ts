import { expect, it } from 'vitest'
import type { StatusDocument } from '../../../../../src/core/status/status.ts'
import {
  holdingsAsker,
  NO_HOLDING,
} from '../../../../../src/host/distribution/kubernetes/program/holdings.ts'
import { readyStatus } from '../../../api/fixtures.ts'

const VERSION = 'v1.33.10+k3s1'
const HAS = { ...NO_HOLDING, has: VERSION }
const ready = readyStatus()
const node = (name: string, role: string, alive = true) => ({
  ...ready.nodes[0],
  id: name,
  name,
  role,
  alive,
})
const status = {
  ...ready,
  self: { ...ready.self, id: 'me' },
  nodes: [
    ...['me', 'old', 'babbler', 'leader'].map((name) => node(name, 'server')),
    node('off', 'server', false),
    node('agent', 'agent'),
    node('agent-off', 'agent', false),
    node('stranger', 'pending'),
  ],
  cluster: { ...ready.cluster, leader: 'leader' },
} as StatusDocument

async function ask(whom: 'servers' | 'members') {
  const toOld: string[] = []
  const holders = await holdingsAsker({
    status: () => status,
    releaseOf: (id) => (id === 'old' ? 14 : 15),
    ask: async (id, question) =>
      (async function* () {
        if (id === 'old') toOld.push(question.about)
        if (id !== 'old') yield id === 'babbler' ? { has: 7 } : HAS
        else if (question.arch === 'arm64') yield { version: VERSION, sha256: 'ab'.repeat(32) }
      })(),
  })({ arch: 'amd64', version: null, isStuck: false }, whom, new AbortController().signal)
  return { told: holders.map(({ name, holding }) => [name, holding]), toOld }
}

it('asks the leader first, and the previous release only what that understands, for any architecture', async () => {
  expect(await ask('servers')).toEqual({
    told: [
      ['leader', HAS],
      ['old', HAS],
      ['babbler', null],
      ['off', null],
    ],
    toOld: ['program', 'program'],
  })
})

it('asks, of the other machines, only agents that are alive', async () => {
  expect((await ask('members')).told.slice(4)).toEqual([['agent', HAS]])
})
