import { expect, it } from 'vitest'
import * as z from 'zod'
import type { StatusDocument } from '../../../../src/core/status/status.ts'
import { peerCall } from '../../../../src/host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../../../src/host/net/rpc/collect.ts'
import type { QueryPeer } from '../../../../src/host/net/rpc/peers.ts'

const NAMES = peerCall({
  about: 'names',
  request: z.object({}),
  item: z.string(),
  itemsMax: 2,
  timeoutMs: 200,
})
const STATUS = {
  self: { id: 'self' },
  nodes: [
    { id: 'agent', role: 'agent', alive: true },
    { id: 'off', role: 'server', alive: false },
    { id: 'second', role: 'server', alive: true },
    { id: 'self', role: 'server', alive: true },
  ],
} as unknown as StatusDocument

type Response = (signal: AbortSignal) => AsyncIterable<unknown>

async function* working(): AsyncIterable<unknown> {
  yield* ['one', 'two', 'too many']
}

const FAILURES: readonly (readonly [string, Response])[] = [
  [
    'breaks off',
    async function* () {
      yield 'partial'
      throw new Error('the connection is closed')
    },
  ],
  [
    'sends an invalid item',
    async function* () {
      yield 42
    },
  ],
  [
    'hangs',
    async function* () {
      yield await new Promise(() => undefined)
    },
  ],
  [
    'ends its response at the timeout',
    async function* (signal) {
      yield 'partial'
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
    },
  ],
]

it.concurrent.for(FAILURES)(
  'a call goes to the next reachable server if the first %s',
  async ([, failing]) => {
    const asked: (string | null)[] = []
    const ask: QueryPeer = async (id, _call, _request, signal) => {
      asked.push(id)
      return id === 'self' ? failing(signal) : working()
    }

    expect(await itemsFromAnyServer({ status: () => STATUS, ask }, NAMES, {})).toEqual(['one', 'two'])
    expect(asked).toEqual(['self', 'second'])
  },
)

it('a call to any server returns null if no server answers', async () => {
  const ask: QueryPeer = () => Promise.reject(new Error('it does not answer'))
  expect(await itemsFromAnyServer({ status: () => STATUS, ask }, NAMES, {})).toBeNull()
})
