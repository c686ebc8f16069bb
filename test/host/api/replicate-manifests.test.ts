import { once } from 'node:events'
import { expect, test, vi } from 'vitest'
import { replicateManifest } from '../../../src/host/api/replicate-manifests.ts'
import { unreachableError } from '../../../src/host/net/rpc/client.ts'
import { useFakeClock } from '../base/faults.ts'
import { readyStatus } from './fixtures.ts'

const SHOP = { name: 'shop', sha256: 'a'.repeat(64) }
type Other = 'stores' | 'hangs' | 'is down'

function spreadTo(others: readonly Other[], role: 'server' | 'agent' = 'server') {
  const { self } = readyStatus()
  const servers = others.map((_, at) => ({
    ...self,
    id: `${at}`,
    name: `node-${at}`,
    role: 'server' as const,
  }))
  async function* answer(id: string | null): AsyncGenerator<unknown> {
    const other = others[Number(id)]
    if (other === 'hangs') await new Promise(() => undefined)
    if (other === 'is down') throw unreachableError(`node-${id}`)

    yield SHOP.sha256
  }
  const status = { self, nodes: [{ ...self, role }, ...servers] }
  return replicateManifest(SHOP, { status, ask: async (id) => answer(id) })
}

test.each<[string, readonly Other[]]>([
  ['the cluster’s only server has stored it', []],
  ['two of three servers have stored it, even if the third hangs', ['hangs', 'stores']],
  ['two of three servers have stored it, even if the third is unreachable', ['is down', 'stores']],
])('a submitted Kubernetes manifest is accepted once %s', async (_, others) => {
  expect(await spreadTo(others)).toEqual({ ok: true, sha256: SHOP.sha256 })
})

test('a manifest that is not stored on a majority of the servers is rejected, and the error names the unreachable servers', async () => {
  expect(await spreadTo(['stores', 'is down', 'is down', 'is down'])).toMatchObject({
    ok: false,
    message: expect.stringContaining('node-1 does not answer'),
  })
})

test('a manifest that is submitted on an agent is accepted without waiting for the servers to store it', async () => {
  expect(await spreadTo(['hangs'], 'agent')).toMatchObject({ ok: true })
})

test('a manifest is rejected after 90 seconds if the other server is still fetching it', async () => {
  useFakeClock()
  const { self, nodes } = readyStatus()
  async function* slowFetch(signal: AbortSignal): AsyncGenerator<unknown> {
    await once(signal, 'abort')
    yield* []
  }
  const status = { self, nodes: nodes.slice(0, 2) }
  const spreading = replicateManifest(SHOP, {
    status,
    ask: async (_id, _call, _file, signal) => slowFetch(signal),
  })

  await vi.advanceTimersByTimeAsync(90_000)
  expect(await spreading).toMatchObject({
    ok: false,
    message: expect.stringContaining('rack-2 did not get it in time'),
  })
})
