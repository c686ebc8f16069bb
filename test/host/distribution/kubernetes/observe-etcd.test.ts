/** Tests observing a local etcd that serves no clients, like a new etcd 3.6 voter in its first fifteen seconds. */

import { expect, it } from 'vitest'
import { type EtcdClient, EtcdError, type EtcdMember } from '../../../../src/host/distribution/etcd/client.ts'
import { observeEtcd, readCredentials } from '../../../../src/host/distribution/kubernetes/observe-etcd.ts'
import { testDirectory } from '../../../directories.ts'
import { k3sOrder, member } from '../k3s/fixtures.ts'

const bob = member('bob', '10.86.0.2')
const order = k3sOrder({ action: 'join', members: [bob] })
const refused = (): Promise<never> =>
  Promise.reject(new EtcdError('MUSTER_E_ETCD_UNREACHABLE', 'connection refused'))
/** Accepts the connection, but never answers. */
const unresponsive = (): Promise<never> => new Promise(() => undefined)

/**
 * A fake client for a cluster in which only bob's etcd answers.
 * @param isLearner whether the local member, which has not published its name, is a learner
 * @param own how the local member responds to clients
 */
function etcdOfBob(isLearner: boolean, own: () => Promise<never>): EtcdClient {
  const members: EtcdMember[] = [
    { id: '1', name: 'bob-0a1b2c3d', peerUrls: ['https://10.86.0.2:2380'], isLearner: false },
    { id: '2', name: '', peerUrls: [`https://${order.self.address}:2380`], isLearner },
  ]
  const ofBob =
    <T>(answer: T) =>
    (url: string): Promise<T> =>
      url.includes(bob.address) ? Promise.resolve(answer) : own()
  const client: Partial<EtcdClient> = {
    members: ofBob({ clusterId: 'c', members }),
    status: ofBob({
      ...{ clusterId: 'c', memberId: '1', version: '3.6.1', isLearner: false },
      ...{ hasLeader: true, isFull: false, logIndex: 7 },
    }),
    linearizableRead: ofBob(undefined),
  }
  return client as EtcdClient
}
const poll = (early: 'voter' | 'learner' | null, own = unresponsive) =>
  observeEtcd(
    order,
    etcdOfBob(early === 'learner', own),
    (name) => name.replace(/-\w+$/, ''),
    async () => early,
  )

it('muster learns from another etcd member that the local member is a voter if the local etcd does not answer clients yet', async () => {
  const seen = await poll('voter')
  expect(seen).toMatchObject({ memberState: 'voter', isStarting: true, hasQuorum: true, isLeaderless: false })
  expect(seen.members.map(({ node, isHealthy }) => [node, isHealthy])).toEqual([
    ['bob', true],
    [order.self.name, true],
  ])
})

it('a server recognises its own etcd member as a learner, even though a learner serves no client requests', async () => {
  const seen = await poll('learner')
  expect(seen).toMatchObject({ memberState: 'learner', hasQuorum: false })
  expect(seen.members.at(-1)).toMatchObject({ node: order.self.name, isLearner: true })
})

it('the etcd member state is unknown if the local etcd refuses connections', async () => {
  expect(await poll(null, refused)).toMatchObject({ memberState: 'unknown', isStarting: false, members: [] })
})

it.each([
  ['gets the member list from the second member if the first is down', [member('cyd', '10.86.0.3'), bob], 2],
  ['knows no members if no other member answers', [member('cyd', '10.86.0.3')], 0],
])('a learner %s', async (_, members, count) => {
  const seen = await observeEtcd(
    { ...order, members },
    etcdOfBob(true, refused),
    String,
    async () => 'learner',
  )
  expect([seen.memberState, seen.members.length]).toEqual(['learner', count])
})

it('credentials that cannot be read count as missing', async () => {
  const directory = testDirectory()
  expect(await readCredentials(directory, directory, directory)).toBeNull()
})
