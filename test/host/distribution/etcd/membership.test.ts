import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { DatastoreMember } from '../../../../src/core/plan/specs.ts'
import { type EtcdClient, EtcdError, type EtcdMember } from '../../../../src/host/distribution/etcd/client.ts'
import {
  addAsLearner,
  flushCommitIndex,
  type JoiningMember,
  OrphanedMembers,
  promoteLocalLearner,
  removeStaleLearner,
} from '../../../../src/host/distribution/etcd/membership.ts'
import { hostFromUrl } from '../../../../src/host/distribution/etcd/observe.ts'
import { promoteLearner } from '../../../../src/host/distribution/kubernetes/promote-learner.ts'
import { NOTHING_OBSERVED } from '../../../../src/host/distribution/reconciler/observation.ts'

const member = (n: number, more: Partial<EtcdMember> = {}): EtcdMember => ({
  id: `${n}`,
  name: `node-${n}`,
  peerUrls: [`https://10.86.0.${n}:2380`],
  isLearner: false,
  ...more,
})

/** A fake etcd cluster that applies and records membership changes. */
function cluster(members: EtcdMember[]) {
  const done: string[] = []
  const list = () => ({ clusterId: 'c1', members })
  const api: Partial<EtcdClient> = {
    linearizableRead: async () => undefined,
    members: async () => list(),
    addLearner: async (_url, peerUrl) => {
      done.push(`add ${peerUrl}`)
      members.push({ id: '9', name: '', peerUrls: [peerUrl], isLearner: true })
      return list()
    },
    promote: async (_url, id) => {
      done.push(`promote ${id}`)
      return true
    },
    remove: async (_url, id) => {
      done.push(`remove ${id}`)
      members.splice(0, members.length, ...members.filter((other) => other.id !== id))
    },
  }
  return { api: api as EtcdClient, done }
}

const joining = (n: number): JoiningMember => ({
  name: `node-${n}`,
  peerUrl: `https://10.86.0.${n}:2380`,
  clusterId: 'c1',
  members: [{ name: 'node-1', clientUrl: 'https://10.86.0.1:2379' }],
})

describe('a machine that joins the etcd cluster', () => {
  it('adds itself as a learner, and gets the peer URLs of the other members', async () => {
    const { api, done } = cluster([member(1), member(2)])
    expect(await addAsLearner(api, joining(3))).toEqual(['https://10.86.0.1:2380', 'https://10.86.0.2:2380'])
    expect(done).toEqual(['add https://10.86.0.3:2380'])
  })

  it('reuses the unstarted learner entry from an earlier join attempt instead of adding a second learner', async () => {
    const { api, done } = cluster([member(1), member(3, { name: '', isLearner: true })])
    expect(await addAsLearner(api, joining(3))).toEqual(['https://10.86.0.1:2380'])
    expect(done).toEqual([])
  })

  it('replaces its stale member entry if the entry is a learner, but fails with datastore.stale-member if the entry is a voter', async () => {
    const { api, done } = cluster([member(1), member(3, { isLearner: true })])
    await addAsLearner(api, joining(3))
    expect(done).toEqual(['remove 3', 'add https://10.86.0.3:2380'])
    const voters = cluster([member(1), member(3)])
    await expect(addAsLearner(voters.api, joining(3))).rejects.toMatchObject({
      problem: { code: 'datastore.stale-member' },
    })
    expect(voters.done).toEqual([])
  })

  it('fails with datastore.wrong-cluster and changes no member if etcd’s cluster ID differs from the ID in the plan', async () => {
    const { api, done } = cluster([member(1)])
    await expect(addAsLearner(api, { ...joining(3), clusterId: 'c2' })).rejects.toMatchObject({
      problem: { code: 'datastore.wrong-cluster' },
    })
    expect(done).toEqual([])
  })

  it('reports datastore.change-refused if etcd already has another learner', async () => {
    const refuse = async (): Promise<never> => {
      throw new EtcdError('MUSTER_E_ETCD_REFUSED', 'etcdserver: too many learner members in cluster')
    }
    const { api } = cluster([member(1)])
    const busy = { ...api, addLearner: refuse, promote: async () => false }
    await expect(addAsLearner(busy, joining(3))).rejects.toMatchObject({
      problem: { code: 'datastore.change-refused' },
    })
    const own = { ...member(3, { isLearner: true }), node: 'node-3', isLocal: true, isHealthy: true }
    const url = 'https://10.86.0.1:2379'
    expect(await promoteLocalLearner(busy, url, { members: [own] })).toBe(false)
    expect(await promoteLocalLearner(api, url, { members: [own] })).toBe(true)
  })
})

describe('a k3s server that rejoins etcd with an empty data directory', () => {
  const remove = (api: EtcdClient) => removeStaleLearner(api, 'https://10.86.0.1:2379', '10.86.0.3')

  it.each([
    [
      'removes its old learner from the etcd member list if the learner has run before',
      member(3, { isLearner: true }),
      ['remove 3'],
    ],
    [
      'leaves its old learner in the etcd member list if the learner has never run',
      member(3, { isLearner: true, name: '' }),
      [],
    ],
    ['does not remove its old etcd member entry if that entry is a voter', member(3), []],
    [
      'does not remove an etcd learner that has the same name but another address',
      member(2, { isLearner: true, name: 'node-3' }),
      [],
    ],
  ])('%s', async (_, listed, changes) => {
    const { api, done } = cluster([member(1), listed])
    expect(await remove(api)).toBe(changes.length > 0)
    expect(done).toEqual(changes)
  })

  it('removes no etcd member if etcd has no leader to confirm that the member list is current', async () => {
    const { api, done } = cluster([member(1), member(3, { isLearner: true })])
    const linearizableRead = () => Promise.reject(new EtcdError('MUSTER_E_ETCD_REFUSED', 'no leader'))
    expect(await remove({ ...api, linearizableRead })).toBe(false)
    expect(done).toEqual([])
  })
})

describe('the clean-up of stale etcd members', () => {
  const known: DatastoreMember[] = [1, 2].map((n) => ({
    id: nodeId(`id-${n}`),
    name: `node-${n}`,
    address: `10.86.0.${n}`,
  }))
  const timeouts = { removalMs: 0, evictMs: 10_000, unstartedMs: 10_000 }
  /** A member that never started has no name, and the plan has no name for its address. */
  const unstarted = member(4, { name: '', isLearner: true })

  /** Returns which members node-1, a voter, removes and when, given the member lists that it sees over time. */
  async function watch(
    seen: readonly (readonly [now: number, members: readonly EtcdMember[]])[],
    plan: { gone?: string[]; evict?: string[]; knownMembers?: DatastoreMember[] },
    more: Partial<typeof timeouts> = {},
  ): Promise<string[]> {
    const orphans = new OrphanedMembers()
    const removed: string[] = []
    for (const [now, members] of seen) {
      const { api } = cluster([...members])
      const observed = members.map((each) => ({
        ...each,
        node: each.name || hostFromUrl(each.peerUrls[0] ?? ''),
        isLocal: each.id === '1',
        isHealthy: each.name !== '' && !each.isLearner,
      }))
      const found = await orphans.remove(
        { members: observed },
        { knownMembers: known, gone: [], evict: [], ...plan },
        { ...timeouts, ...more },
        { client: api, url: 'https://10.86.0.1:2379' },
        now,
      )
      for (const { event, name } of found) removed.push(`${event} ${name} at ${now}`)
    }
    return removed
  }

  it('removes an unknown learner only after the learner has been in the member list for ten seconds without a break', async () => {
    const members = [member(1), unstarted]
    const evicted = 'datastore.evicted 10.86.0.4'
    expect(
      await watch(
        [
          [1_000, members],
          [10_999, members],
          [11_000, members],
        ],
        {},
      ),
    ).toEqual([`${evicted} at 11000`])
    expect(
      await watch(
        [
          [0, members],
          [5_000, [member(1)]],
          [10_000, members],
        ],
        {},
      ),
    ).toEqual([])
  })

  it('keeps the local member, the members in the plan, and voters whose machines have not left the cluster', async () => {
    const members = [1, 2, 4].map((n) => member(n, { isLearner: n < 3 }))
    const evict = ['node-1', 'node-2', 'node-4']
    const hour = [0, 3_600_000].map((now) => [now, members] as const)
    expect(await watch(hour, { evict })).toEqual([])
  })

  it('removes the voter of a departed machine, but not a current machine’s voter with the same name', async () => {
    const others = [{ id: nodeId('id-2'), name: 'node-3', address: '10.86.0.2' }]
    const members = [member(1), member(2, { name: 'node-3' }), member(3), member(4)]
    const removed = await watch([[0, members]], { gone: ['node-1', 'node-3'], knownMembers: others })
    expect(removed).toEqual(['datastore.removed node-3 at 0'])
  })
})

describe('while some etcd members are down', () => {
  const down = (url: string): Promise<never> =>
    Promise.reject(new EtcdError('MUSTER_E_ETCD_UNREACHABLE', `${url} is down`))
  const members = [1, 2, 3].map((n) => ({ name: `node-${n}`, clientUrl: `url-${n}` }))

  it('a machine joins through the third member if the first hangs and the second is down', async () => {
    const { api } = cluster([member(1)])
    const asked: string[] = []
    const client: EtcdClient = {
      ...api,
      async linearizableRead(url) {
        if (url === 'url-1') await new Promise(() => undefined)
        if (url === 'url-2') await down(url)
      },
      addLearner(url, peerUrl) {
        asked.push(url)
        return api.addLearner(url, peerUrl)
      },
    }
    await addAsLearner(client, { ...joining(4), members })
    expect(asked).toEqual(['url-3'])
  })

  it('a machine that reaches no member reports the error of each', async () => {
    const client = { ...cluster([]).api, linearizableRead: down }
    await expect(addAsLearner(client, { ...joining(4), members })).rejects.toMatchObject({
      problem: {
        code: 'datastore.no-member-reachable',
        message: expect.stringContaining('url-1 is down; url-2 is down; url-3 is down'),
      },
    })
  })

  it('a membership change does not fail because its commit index cannot be flushed', async () => {
    await expect(flushCommitIndex({ deleteAll: down }, 'url-1')).resolves.toBeUndefined()
  })

  it('a k3s or k0s server whose request for promotion fails stays a learner without an error', async () => {
    const own = { ...member(3, { isLearner: true }), node: 'node-3', isLocal: true, isHealthy: true }
    expect(
      await promoteLearner({ ...NOTHING_OBSERVED, members: [own] }, { promote: down }, '10.86.0.1'),
    ).toBe(false)
  })
})
