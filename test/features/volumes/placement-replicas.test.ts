import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { type Placement, placementSchema } from '../../../src/features/volumes/core/placement.ts'
import { placementCalls, placementHandlers } from '../../../src/features/volumes/placement/calls.ts'
import {
  DELETED_CLAIMS_MAX,
  PlacementFiles,
} from '../../../src/features/volumes/placement/placement-files.ts'
import { PlacementReplicas } from '../../../src/features/volumes/placement/replicas.ts'
import { type PeerClient, startPeers } from '../../../src/host/net/rpc/peers.ts'
import { defined } from '../../defined.ts'
import { putFile, testDirectory } from '../../directories.ts'

const placement = (fields: Partial<Placement> = {}): Placement =>
  placementSchema.parse({
    cluster: 'shop',
    claim: 'shop/till',
    machine: 'a',
    path: '/storage/till',
    epoch: 1,
    generation: 1,
    object: { metadata: { name: 'pvc-1' }, spec: {} },
    isDeleted: false,
    former: [],
    ...fields,
  })

/** Connects the servers a, b and c and the agent d. `failures` names the error with which a machine's calls fail. */
function createServers() {
  const directory = testDirectory()
  const stores = new Map([...'abcd'].map((id) => [id, new PlacementFiles(join(directory, id))]))
  const state = { epoch: 1, failures: {} as Record<string, string> }
  const machines = [...'abcd'].map((id) => ({
    id,
    name: id,
    address: '',
    isServer: id !== 'd',
    alive: true,
    isReady: true,
  }))
  const storeOf = (id: string) => defined(stores.get(id))

  const send: PeerClient['send'] = async (id, ...call) => {
    if (id in state.failures) throw Object.assign(new Error('failed'), { name: state.failures[id] })
    return await startPeers({ self: id, handlers: () => placementHandlers(storeOf(id)) } as never).send(
      id,
      ...call,
    )
  }

  const replicasOf = (id: string) =>
    new PlacementReplicas({
      ...placementCalls(send, () => 'shop'),
      store: storeOf(id),
      view: () => ({ cluster: 'shop', machines }),
      epoch: () => state.epoch,
    })
  return { state, storeOf, replicasOf }
}

it('a server’s disk keeps the newest placement of a claim across a restart, and ignores a damaged file', async () => {
  const directory = testDirectory()
  const store = new PlacementFiles(directory)
  for (const generation of [1, 3, 2]) await store.merge(placement({ generation }))
  putFile(join(directory, 'damaged.json'), '{')
  expect(new PlacementFiles(directory).all()).toEqual([placement({ generation: 3 })])
})

it('a server’s disk forgets the oldest deleted claims, but no claim that exists', async () => {
  const directory = testDirectory()
  for (let i = 0; i < DELETED_CLAIMS_MAX; i++) {
    putFile(
      join(directory, `${i}.json`),
      JSON.stringify(placement({ claim: `shop/old-${i}`, isDeleted: true })),
    )
  }
  const store = new PlacementFiles(directory)
  await store.merge(placement())
  expect(store.all()).toHaveLength(DELETED_CLAIMS_MAX + 1)
  await store.merge(placement({ claim: 'shop/last', isDeleted: true }))
  expect(store.all().slice(-2)).toMatchObject([{ claim: 'shop/till' }, { claim: 'shop/last' }])
  expect(readdirSync(directory)).toHaveLength(DELETED_CLAIMS_MAX + 1)
})

it('a server that missed a write finds the placement in the next epoch, although the writer is down', async () => {
  const { state, storeOf, replicasOf } = createServers()
  const c = replicasOf('c')
  await c.local()
  state.failures = { c: 'Error' }
  await replicasOf('a').publish(placement())
  Object.assign(state, { epoch: 2, failures: { a: 'Error' } })
  expect([...(await c.local()).values()]).toEqual([placement()])
  expect(storeOf('d').all()).toEqual([])
})

it('a read returns the newest placement that any server has, and none from an agent or of another cluster', async () => {
  const { storeOf, replicasOf } = createServers()
  for (const [id, generation] of Object.entries({ a: 1, b: 3, c: 2, d: 4 }))
    await storeOf(id).merge(placement({ generation }))
  await storeOf('a').merge(placement({ cluster: 'lost', generation: 9 }))
  expect(await replicasOf('d').collect()).toEqual([placement({ generation: 3 })])
  expect([...(await replicasOf('a').local()).values()]).toEqual([placement({ generation: 3 })])
})

it('a read or write fails if fewer than half of the servers respond', async () => {
  const { state, replicasOf } = createServers()
  const a = replicasOf('a')
  state.failures = { b: 'Error', c: 'Error' }
  await expect(a.publish(placement())).rejects.toThrow('only 1 of 3 servers responded')
  await expect(a.local()).rejects.toThrow('only 1 of 3 servers responded')
})

it('a list of placements that exceeds one message is read completely', async () => {
  const { storeOf, replicasOf } = createServers()
  const object = {
    metadata: { name: 'pvc-1', labels: {}, annotations: { note: 'x'.repeat(200_000) } },
    spec: {},
  }
  for (const name of 'edcba') await storeOf('b').merge(placement({ claim: `shop/${name}`, object }))
  expect((await replicasOf('a').collect()).map(({ claim }) => claim.at(-1)).join('')).toBe('abcde')
})

it('a placement in its first stored format can be read', () => {
  const store = new PlacementFiles(join(import.meta.dirname, '../../fixtures/volume-placement'))
  expect(store.all()).toMatchObject([
    { claim: 'shop/till', machine: 'rack-2', former: [{ machine: 'rack-1' }] },
  ])
})
