import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { isReady, type LabView } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import {
  type Cluster,
  counterTotal,
  createCluster,
  genesisOf,
  historyOf,
  logged,
  startAll,
  TIMEOUT_MS,
  untilReady,
  untilView,
} from './cluster.ts'

/** Fakes a terabyte of memory in the file that libuv reads. */
const FAKE_MEMORY = [
  'sed "s/^MemTotal:.*/MemTotal: 1073741824 kB/" /proc/meminfo > "$1/meminfo"',
  'mount --bind "$1/meminfo" /proc/meminfo',
].join(' && ')

describe('a nine-machine cluster with one configured peer address and no multicast', () => {
  let cluster: Cluster
  let founders: readonly LabHost[]
  let formed: LabView
  /** A machine that knows only this agent has to discover the servers. */
  let agent: LabHost

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'written',
      hosts: 9,
      discovery: { mdns: false, peers: ['10.77.0.1'] },
    })
    founders = [...cluster.lab.hosts]
    await startAll(founders)
    // There are fewer servers at first if some machines missed the bootstrap.
    const hasServers = ({ nodes }: StatusDocument): boolean =>
      nodes.filter(({ role }) => role === 'server').length === 5
    formed = await untilView(
      founders,
      'ready, with five servers',
      (view) => isReady(view, founders.length) && [...view.values()].every(hasServers),
    )
    const found = founders.find((host) => formed.get(host.index)?.self.role === 'agent')
    if (found === undefined) throw new Error('all of them are servers')
    agent = found
  })
  afterAll(() => cluster?.lab.destroy())

  const discovery = (peer: LabHost) => ({ mdns: false, peers: [peer.address] })

  it('admits a new machine that is given only an agent’s address and must look up other members in the distributed hash table', async () => {
    const late = await cluster.lab.addHost()
    const { exitCode, stderr } = await late.exec(['sh', '-c', FAKE_MEMORY, 'sh', DISK_PATH])
    expect(exitCode, stderr).toBe(0)
    const upArguments = cluster.upWith('late', {
      discovery: discovery(agent),
      more: { server_preference: 'prefer' },
    })
    await late.startDaemon({ upArguments })
    const view = await untilReady([...founders, late])
    expect(genesisOf(view)).toBe(genesisOf(formed))
    expect(view.get(late.index)?.self.role).toBe('agent')
    expect(await counterTotal(late, 'network.dht.lookup', { found: 'yes' })).toBeGreaterThan(0)
    for (const status of view.values()) {
      const servers = status.nodes.filter((node) => node.role === 'server').map((node) => node.id)
      const before = [...formed.values()]
        .filter(({ self }) => self.role === 'server')
        .map(({ self }) => self.id)
      expect(servers.toSorted()).toEqual(before.toSorted())
    }
    // The history may have earlier admissions, of machines that missed the bootstrap.
    const admitted = (await historyOf(late)).filter(({ cause }) => cause === 'admitted')
    const own = view.get(late.index)?.self.id
    expect(admitted.filter(({ node }) => node === own)).toHaveLength(1)
    expect(admitted.at(-1)?.node).toBe(own)
  })

  it('admits a machine whose network token is pinned to this cluster’s ID, but not a machine whose token is pinned to another ID', async () => {
    const pin = async (genesis: string): Promise<string> => {
      const result = await agent.muster(['token', 'pin', '--token-file', '-', '--genesis', genesis], {
        input: `${cluster.token}\n`,
      })
      expect(result.exitCode, result.stderr).toBe(0)
      return result.stdout.trim()
    }
    const genesis = genesisOf(formed)
    const other = genesis.replace(/^./, (digit) => (digit === 'f' ? '0' : 'f'))
    const right = await cluster.lab.addHost()
    const wrong = await cluster.lab.addHost()
    const up = async (name: string, id: string) =>
      cluster.upWith(name, { token: await pin(id), discovery: discovery(agent) })
    await wrong.startDaemon({ upArguments: await up('wrong', other) })
    await right.startDaemon({ upArguments: await up('right', genesis) })
    const view = await untilReady(
      [...founders, right].filter((host) => host.running),
      TIMEOUT_MS,
    )
    expect(view.get(right.index)?.self.role).toBe('agent')

    // The machine sees all members, but does not join a cluster with a different genesis.
    const status = await wrong.untilStatus(
      'it sees the others',
      ({ nodes }) => nodes.length >= founders.length + 1,
      TIMEOUT_MS,
    )
    expect(status.cluster.id).toBeNull()
    expect(status.self).toMatchObject({ stage: 'discovering', role: 'pending', address: null })
    expect(status.waitingFor.join()).toContain(`cluster ${other.slice(0, 12)}, which the token is pinned to`)
    expect(logged(wrong, 'cluster.joined')).toEqual([])
    const names = [...view.values()].flatMap(({ nodes }) => nodes.filter((node) => node.role !== 'pending'))
    expect(names.map((node) => node.id)).not.toContain(status.self.id)
  })
})

it('a machine joins using only mDNS discovery', async ({ onTestFinished }) => {
  const { lab, host } = await createCluster({
    name: 'multicast',
    hosts: 2,
    expect: 1,
    discovery: { mdns: true, dht: false, peers: [] },
    // On a busy host, the second machine could miss the first for two seconds and form its own cluster.
    more: { settle: '20s' },
  })
  onTestFinished(() => lab.destroy())
  await host(1).startDaemon()
  const genesis = genesisOf(await untilReady([host(1)]))
  await host(2).startDaemon()
  const view = await untilReady(lab.hosts)
  expect(genesisOf(view)).toBe(genesis)
  expect(view.get(2)?.self.role).toBe('agent')
})
