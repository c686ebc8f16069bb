import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { commonLeader } from '../../lab/machines/view.ts'
import { atLeast } from '../defined.ts'
import {
  type Cluster,
  cachedProgram,
  counterTotal,
  createCluster,
  genesisOf,
  historyOf,
  logged,
  startAll,
  statusOf,
  TIMEOUT_MS,
  untilReady,
  untilSeen,
  untilView,
} from './cluster.ts'

const BYZANTINE_DAEMON = join(import.meta.dirname, '../../lab/hostile/byzantine-daemon.ts')

/** The kinds of forged messages, as named in the log. The tests expect a rejection of each kind. */
const BEFORE_GENESIS = ['promise', 'propose', 'genesis']
const REFUSED = [...BEFORE_GENESIS, 'frame', 'record', 'poll', 'lead', 'plan', 'join']
/** The log events for traffic that the network layer rejects. */
const BROKEN = [
  'network.frame.oversized',
  'network.frame.malformed',
  'network.message.flood',
  'network.dht.refused',
]

const wasRefused = (host: LabHost, what: string): boolean =>
  logged(host, 'message.refused').some((line) => line.what === what)

describe('on a LAN with a malicious peer (valid network token) and an outsider (wrong token),', () => {
  let cluster: Cluster
  let founders: readonly LabHost[]
  let maliciousPeer: LabHost
  let outsider: LabHost

  beforeAll(async () => {
    cluster = await createCluster({ name: 'hostile', hosts: 5, expect: 3 })
    const [first, second, third, fourth, fifth] = atLeast(5, atLeast(3, cluster.lab.hosts))
    founders = [first, second, third]
    maliciousPeer = fourth
    outsider = fifth
    const peers = founders.map((host) => host.address)
    cluster.lab.share('token', cluster.token)
    const command = [
      `exec ${process.execPath} ${BYZANTINE_DAEMON} --token ${SHARED_PATH}/token --directory ${DISK_PATH}/liar`,
      `--peers ${peers.join()} > ${DISK_PATH}/liar.log 2>&1`,
    ]
    maliciousPeer.spawn(['sh', '-c', command.join(' ')])
    await until('attacker is seen', async () => (await maliciousPeerLog()).includes('lying as'), {
      describe: maliciousPeerLog,
    })
    const upArguments = cluster.upWith('stranger', {
      token: await newToken(await cachedProgram(), 3),
      discovery: { peers },
    })
    await outsider.startDaemon({ upArguments })
    const two = [first, second]
    // The malicious peer counts as a founder, so two honest machines are enough to ask for its promise.
    await startAll(two)
    for (const what of BEFORE_GENESIS) {
      await untilSeen(two, `${what} is refused`, () => two.some((host) => wasRefused(host, what)))
    }
    expect((await statusOf(first)).cluster.id).toBeNull()
    await third.startDaemon()
  })
  afterAll(() => cluster?.lab.destroy())

  const maliciousPeerLog = async (): Promise<string> =>
    (await maliciousPeer.exec(['cat', `${DISK_PATH}/liar.log`])).stdout

  it('three machines form one cluster, and the malicious peer does not become a server', async () => {
    const view = await untilView(
      founders,
      'three of three ready',
      (seen) =>
        seen.size === 3 &&
        [...seen.values()].every(({ self }) => self.stage === 'ready') &&
        commonLeader(seen) !== null,
    )
    genesisOf(view)
    const ids = [...view.values()].map(({ self }) => self.id)
    for (const { nodes } of view.values()) {
      const servers = nodes.filter((node) => node.role === 'server').map((node) => node.id)
      expect(servers.toSorted()).toEqual(ids.toSorted())
    }
  })

  it('the members reject, count and log the malicious peer’s forged messages', async () => {
    for (const what of REFUSED) {
      await untilSeen(founders, `${what} is refused`, () => founders.some((host) => wasRefused(host, what)))
    }
    for (const host of founders) {
      expect(await counterTotal(host, 'message.refused')).toBeGreaterThan(0)
      const word = { from: expect.any(String), what: expect.any(String), why: expect.any(String) }
      for (const line of logged(host, 'message.refused')) expect(line).toMatchObject(word)
    }
  })

  it('every member counts and logs invalid traffic, such as oversized or malformed frames', async () => {
    for (const host of founders) {
      for (const event of BROKEN) {
        await untilSeen(
          founders,
          `${event} on ${host.name}`,
          async () => (await counterTotal(host, event)) > 0,
        )
        expect(logged(host, event).length, event).toBeGreaterThan(0)
      }
    }
  })

  it('the outsider discovers no members, and every member logs the outsider’s IP address', async () => {
    const status = await outsider.untilStatus(
      'the outsider reports a token mismatch',
      ({ problems }) => problems.some((problem) => problem.code === 'network.peer-refused'),
      TIMEOUT_MS,
    )
    expect(status.nodes.map((node) => node.id)).toEqual([status.self.id])
    expect(status.cluster).toMatchObject({ id: null, state: 'discovering' })
    for (const host of founders) {
      await untilSeen(
        founders,
        'it is counted',
        async () => (await counterTotal(host, 'network.stranger')) > 0,
      )
      expect(logged(host, 'network.stranger').map((line) => line.ip)).toContain(outsider.address)
      const nodes = (await statusOf(host)).nodes.map((node) => node.id)
      expect(nodes).not.toContain(status.self.id)
    }
  })

  it('a legitimate machine that starts after bootstrap still joins the cluster as an agent', async () => {
    const late = await cluster.lab.addHost()
    await late.startDaemon()
    const honest = [...founders, late]
    const view = await untilReady(honest)
    expect(view.get(late.index)?.self.role).toBe('agent')
    genesisOf(view)
    for (const host of honest) {
      expect(host.running).toBe(true)
      expect(logged(host, 'node.started')).toHaveLength(1)
      expect(logged(host, 'daemon.rejection')).toEqual([])
      const history = await historyOf(host)
      // The history may have earlier admissions, of machines that missed the bootstrap.
      const admitted = history.filter(({ cause }) => cause === 'admitted').map(({ node }) => node)
      expect(admitted.at(-1)).toBe(view.get(late.index)?.self.id)
      const ids = honest.map(({ index }) => view.get(index)?.self.id)
      expect(ids).toEqual(expect.arrayContaining(admitted))
      expect(new Set(admitted).size).toBe(admitted.length)
    }
    for (const host of honest) {
      const before = await counterTotal(host, 'message.refused')
      await untilSeen(honest, 'forgeries', async () => (await counterTotal(host, 'message.refused')) > before)
    }
  })
})
