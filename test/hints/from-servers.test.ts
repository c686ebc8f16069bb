import { expect, it } from 'vitest'
import type { StatusDocument } from '../../src/core/status/status.ts'
import {
  type BinaryRequest,
  requestBinaryFromServers,
} from '../../src/host/distribution/kubernetes/binary/from-servers.ts'
import { readyStatus } from '../host/api/fixtures.ts'

const REQUEST: BinaryRequest = { kind: 'k3s', arch: 'amd64', version: 'v1.33.10+k3s1' }
const ANSWER = { version: 'v1.33.10+k3s1', sha256: 'ab'.repeat(32) }

const node = (name: string, role: 'server' | 'agent', alive = true) =>
  ({ ...readyStatus().nodes[0], id: name, name, role, alive }) as StatusDocument['nodes'][number]

const status = {
  ...readyStatus(),
  self: { ...readyStatus().self, id: 'me' },
  nodes: [
    node('me', 'server'),
    node('a', 'agent'),
    node('off', 'server', false),
    node('b', 'server'),
    node('c', 'server'),
  ],
  cluster: { ...readyStatus().cluster, leader: 'c' },
} as StatusDocument

async function asked(answers: Readonly<Record<string, unknown>>) {
  const names: string[] = []
  const ask = async (id: string | null) => {
    const name = String(id)
    names.push(name)
    if (!(name in answers)) throw new Error('an older release')
    return (async function* () {
      if (answers[name] !== null) yield answers[name]
    })()
  }
  return {
    given: await requestBinaryFromServers({ status, ask }, REQUEST, new AbortController().signal),
    names,
  }
}

it('a machine that needs the checksum of the k3s binary asks the leader first, and then the other reachable servers', async () => {
  expect(await asked({ c: ANSWER })).toEqual({ given: ANSWER, names: ['c'] })
  expect(await asked({ c: null, b: ANSWER })).toEqual({ given: ANSWER, names: ['c', 'b'] })
})

it('a machine that needs the checksum of the k3s binary skips servers that do not support the request or return invalid data', async () => {
  expect(await asked({ b: { version: 'x', sha256: '../../etc' } })).toEqual({
    given: null,
    names: ['c', 'b'],
  })
})
