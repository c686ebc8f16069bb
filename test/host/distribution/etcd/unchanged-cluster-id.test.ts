import { expect, it } from 'vitest'
import {
  recordUnchangedClusterId,
  unchangedClusterIdWarning,
} from '../../../../src/host/distribution/etcd/unchanged-cluster-id.ts'
import { testDirectory } from '../../../directories.ts'
import { k3sOrder, member } from '../k3s/fixtures.ts'

it('if a datastore restore could not assign a new etcd cluster ID, muster shows a warning until the other servers have rejoined', async () => {
  const state = testDirectory()
  const bob = member('bob', '10.86.0.2')
  const order = k3sOrder({ epoch: 2, servers: [k3sOrder().self, bob] })
  expect(await unchangedClusterIdWarning(state, order)).toBeNull()
  await recordUnchangedClusterId(state, order, 'unknown field')
  expect((await unchangedClusterIdWarning(state, order))?.message).toMatch(
    /\(unknown field\).* data on bob could/,
  )
  expect(await unchangedClusterIdWarning(state, { ...order, members: [bob] })).toBeNull()
  expect(await unchangedClusterIdWarning(state, { ...order, epoch: 3 })).toBeNull()
})
