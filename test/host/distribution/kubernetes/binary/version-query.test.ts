import { expect, it } from 'vitest'
import type { StatusDocument } from '../../../../../src/core/status/status.ts'
import {
  EMPTY_VERSION_REPORT,
  k3sVersionQuerier,
} from '../../../../../src/host/distribution/kubernetes/binary/version-query.ts'
import { readyStatus } from '../../../api/fixtures.ts'

const VERSION = 'v1.33.10+k3s1'
const HAS = { ...EMPTY_VERSION_REPORT, has: VERSION }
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
    ...['me', 'other', 'babbler', 'leader'].map((name) => node(name, 'server')),
    node('off', 'server', false),
    node('agent', 'agent'),
    node('agent-off', 'agent', false),
    node('stranger', 'pending'),
  ],
  cluster: { ...ready.cluster, leader: 'leader' },
} as StatusDocument

async function ask(recipients: 'servers' | 'members') {
  const answers = await k3sVersionQuerier({
    status: () => status,
    ask: async (id) =>
      (async function* () {
        yield id === 'babbler' ? { has: 7 } : HAS
      })(),
  })({ arch: 'amd64', version: null, isStuck: false }, recipients, new AbortController().signal)
  return { told: answers.map(({ name, versionReport }) => [name, versionReport]) }
}

it('the query for the cluster’s k3s version goes to the leader first, and treats a server’s malformed answer as no answer', async () => {
  expect(await ask('servers')).toEqual({
    told: [
      ['leader', HAS],
      ['other', HAS],
      ['babbler', null],
      ['off', null],
    ],
  })
})

it('the query for the cluster’s k3s version is not sent to unreachable agents', async () => {
  expect((await ask('members')).told.slice(4)).toEqual([['agent', HAS]])
})
