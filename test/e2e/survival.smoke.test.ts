// @module-tag root
import { describe, expect, it } from 'vitest'
import { commonLeader, leaderHost } from '../../lab/machines/view.ts'
import { expectBootstrappedOnce, expectServes, genesisOf, untilReady, untilView } from './cluster.ts'
import { formedCluster } from './formed.ts'

describe('a formed cluster', () => {
  const cluster = formedCluster()

  it('has gone through bootstrap exactly once, and has one genesis and one datastore on all machines', () =>
    expectBootstrappedOnce(cluster().hosts, cluster().formed))

  it('elects a new leader if the leader loses power, and lets the former leader rejoin after booting', async () => {
    const { lab, hosts, formed, expectSame } = cluster()
    const before = await untilView(hosts, 'a leader', (view) => leaderHost(view) !== null)
    const dead = hosts.find((host) => host.index === leaderHost(before))
    if (dead === undefined) throw new Error('nobody leads')
    const deadId = before.get(dead.index)?.self.id
    const survivors = hosts.filter((host) => host !== dead)
    await lab.powerOff(dead)

    const view = await untilView(survivors, 'a new leader sees the old one as unreachable', (seen) => {
      const leader = seen.size === 2 ? commonLeader(seen) : null
      return (
        leader !== null &&
        leader !== deadId &&
        [...seen.values()].every(({ cluster: { state }, nodes, problems }) => {
          const unresponsive = nodes.filter((node) => !node.alive).map((node) => node.id)
          return (
            state === 'degraded' &&
            unresponsive.join() === deadId &&
            problems.some((problem) => problem.code === `node.silent.${dead.name}`)
          )
        })
      )
    })
    for (const { cluster: seen, nodes, self } of view.values()) {
      expect(seen.id).toBe(genesisOf(formed))
      expect(seen.term).toBeGreaterThan(before.get(dead.index)?.cluster.term ?? 0)
      expect(nodes.find((node) => node.id === seen.leader)).toMatchObject({ role: 'server', alive: true })
      expect(nodes.find((node) => node.id === self.id)).toMatchObject({ alive: true, path: 'self' })
    }
    await expectServes(survivors, view, 'without the leader')

    await lab.powerOn(dead)
    await dead.startDaemon()
    expectSame(await untilReady(hosts))
  })
})
