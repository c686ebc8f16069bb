/** Tests for a reset of the datastore: one member continues with its data, and the others rejoin. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { commandLine, type EtcdLabMember } from './etcd-lab.ts'

/**
 * @param a one of three members of epoch 1, of which only `c` is running
 * @param run restarts a member with its previous desired state
 */
export function resetContract(
  a: EtcdLabMember,
  b: EtcdLabMember,
  c: EtcdLabMember,
  run: (member: EtcdLabMember) => void,
): void {
  it('form a new etcd cluster from one surviving member’s data after the other members are lost, and then accept new members', async () => {
    run(a)
    await a.untilHealthy()
    await a.etcdctl('put', 'last words', 'before the fire')
    await c.stop()
    await a.until('it reports its log position', ({ healthy, logIndex }) => !healthy && logIndex !== null)
    await a.leave()
    const reset = a.order('reset', { epoch: 2 })
    await a.runUntilKilled(reset, 'datastore.kept')
    a.start()
    expect(a.facts.dataEpoch).toBe(1)
    a.apply('reset', { epoch: 2 })
    await a.untilHealthy()
    expect(a.facts).toMatchObject({ dataEpoch: 2, voter: true })
    expect(a.facts.members).toEqual([{ name: 'node-1', voter: true, healthy: true }])
    expect(commandLine(a.etcdPid ?? 0)).not.toContain('force-new-cluster')
    expect(await a.etcdctl('get', 'last words')).toBe('last words\nbefore the fire')
    expect(existsSync(join(a.directory, 'data.aside-1-before-2/etcd/member/wal'))).toBe(true)
    a.apply('run', { epoch: 2, clusterId: a.facts.clusterId })
    b.apply('join', { epoch: 2, clusterId: a.facts.clusterId, members: [a.self] })
    await b.untilHealthy()
    expect(b.facts.members).toHaveLength(2)
    expect(existsSync(join(b.directory, 'data.aside-1-1/etcd/member/wal'))).toBe(true)
    expect(await b.etcdctl('get', 'motto')).toBe('motto\none token')
    // A member that still has its old data must not join the reset cluster.
    run(c.start())
    await c.until('it does not serve', ({ running, healthy }) => running && !healthy)
    expect(b.facts.healthy).toBe(true)
    await c.stop()
  })
}
