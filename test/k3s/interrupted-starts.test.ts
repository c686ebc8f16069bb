/** Forms clusters despite varying start orders and power cuts, without configured roles or addresses. */
import { existsSync } from 'node:fs'
import { describe, expect, it, type TestContext } from 'vitest'
import { blankLog } from '../../lab/machines/etcd-log.ts'
import { type LabHost, pathOn } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { isReady } from '../../lab/machines/view.ts'
import {
  type Cluster,
  type ClusterOptions,
  genesisOf,
  logged,
  startAll,
  statusOf,
  untilView,
} from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { describeNeeds, itNeeds, testedK3s } from './tested-program.ts'

const ETCD = '/var/lib/rancher/k3s/server/db/etcd'

async function make({ onTestFinished }: TestContext, options: ClusterOptions): Promise<Cluster> {
  const cluster = await createK3sCluster(options)
  onTestFinished(() => cluster.lab.destroy())
  return cluster
}

describeNeeds(['node'], 'five machines with an expected cluster size of five', () => {
  // Timing bugs need many rounds, so the weekly run has ten on the fake.
  const isLong = testedK3s.has.includes('night') && testedK3s.has.includes('fake')
  const rounds = Array.from({ length: isLong ? 10 : 2 }, (_, i) => i + 1)

  it.for(rounds)(
    'form one cluster with three servers regardless of the order in which they start (run %i)',
    async (round, test) => {
      const cluster = await make(test, { name: `k3s-five-${round}`, hosts: 5 })
      const { hosts } = cluster.lab
      // Vary the start order and the delays in each round. All delays are shorter than a k3s startup.
      const order = hosts.toSorted(
        (a, b) => ((a.index * 7 + round * 3) % 5) - ((b.index * 7 + round * 3) % 5),
      )
      if (round % 2 === 1) await startAll(order)
      else for (const host of order) await host.startDaemon()
      await expectOneCluster(cluster, hosts, 3)
      genesisOf(await untilView(hosts, 'all ready', (seen) => isReady(seen, 5), TIMEOUT_MS))
    },
  )
})

/** The startup stages of k3s, in order. The server that initialises the datastore skips `member-added`. */
const STAGES = ['start', 'member-added', 'etcd-started', 'api-ready'] as const
const ALL_STAGES = [...STAGES, 'voter'] as const
type Stage = (typeof ALL_STAGES)[number]

/** Makes the fake k3s hang once at each given startup stage, so that the test can cut the power at that stage. */
class StageHangs {
  readonly #cluster: Cluster
  readonly #seen = new Map<LabHost, Stage[]>()

  private constructor(cluster: Cluster) {
    this.#cluster = cluster
  }

  static async of(cluster: Cluster, stages: readonly Stage[]): Promise<StageHangs> {
    const orders = Object.fromEntries(stages.map((stage) => [stage, { do: 'hang', times: 1 }]))
    for (const host of cluster.lab.hosts) await machineOf(cluster, host).injectFailures({ stages: orders })
    return new StageHangs(cluster)
  }

  /** Waits until a machine hangs at a stage that it has not reached before. */
  async next(): Promise<{ readonly host: LabHost; readonly stage: Stage }> {
    const { hosts } = this.#cluster.lab
    const poll = (): { host: LabHost; stage: Stage } | null => {
      for (const host of hosts) {
        const before = this.#seen.get(host) ?? []
        // A power cut loses the end of the log, but the fake syncs its list of reached stages before it logs.
        const done = machineOf(this.#cluster, host).read('own/_var_lib/upper/rancher/k3s/fake.done')
        const stage = stagesIn(done)[before.length]
        if (stage === undefined || !this.#logOf(host).includes(`told to hang at ${stage}`)) continue
        this.#seen.set(host, [...before, stage])
        return { host, stage }
      }
      return null
    }
    const describe = (): string => hosts.map((host) => `\n--- ${host.name}\n${this.#logOf(host)}`).join('')
    return until('k3s hangs on a machine', poll, { timeoutMs: TIMEOUT_MS, everyMs: 50, describe })
  }

  async end(): Promise<void> {
    for (const host of this.#cluster.lab.hosts) await machineOf(this.#cluster, host).injectFailures({})
  }

  #logOf(host: LabHost): string {
    return machineOf(this.#cluster, host).read('disk/state/k3s/k3s.log')
  }
}

const stagesIn = (lines: string): Stage[] =>
  lines.split('\n').flatMap((name) => ALL_STAGES.find((stage) => stage === name) ?? [])

itNeeds(
  ['fake'],
  'a single server initialises etcd again if a power cut left etcd’s data without a member list',
  async (test) => {
    const cluster = await make(test, { name: 'k3s-blank-log', hosts: 1 })
    const { lab } = cluster
    const hangs = await StageHangs.of(cluster, ['voter'])
    await startAll(lab.hosts)
    const { host } = await hangs.next()
    await lab.powerOff(host)
    await lab.powerOn(host)
    blankLog(pathOn(host, ETCD))
    await hangs.end()
    await host.startDaemon()
    await expectOneCluster(cluster, lab.hosts, 1)
    expect(logged(host, 'datastore.moved-aside')).toHaveLength(1)
  },
)

/** Until the next boot, the leader cannot send its snapshot to this machine, so the learner cannot be promoted. */
const BLOCK_SNAPSHOT =
  'add table ip cut; add chain ip cut input { type filter hook input priority 0; }; add rule ip cut input tcp dport 2380 drop'

/** Cuts all power while a server joins, and leaves that server with an etcd log that lists no members. */
async function expectRejoin(test: TestContext, { isNamed }: { isNamed: boolean }): Promise<void> {
  const cluster = await make(test, { name: 'k3s-blank-learner', hosts: 3 })
  const { lab } = cluster
  const nextWithLog = (except?: LabHost) =>
    until(
      'etcd has created its log',
      () =>
        lab.hosts.find((host) => host !== except && existsSync(pathOn(host, `${ETCD}/member/wal`))) ?? null,
      { timeoutMs: TIMEOUT_MS, everyMs: 5 },
    )
  await startAll(lab.hosts)
  const first = await nextWithLog()
  for (const host of lab.hosts.filter((other) => other !== first))
    expect(await host.exec(['nft', BLOCK_SNAPSHOT])).toMatchObject({ exitCode: 0 })
  const joiner = await nextWithLog(first)
  if (isNamed)
    await until('the learner has a name', async () =>
      (await machineOf(cluster, first).members()).some(({ isLearner, node }) => isLearner && node !== ''),
    )
  // A power cut could lose the new log, so stop etcd and sync the log first.
  await joiner.exec(['sh', '-c', `pkill -STOP 'etcd|k3s'; sync -f ${ETCD}`])
  await Promise.all(lab.hosts.map((host) => lab.powerOff(host)))
  for (const host of lab.hosts) await lab.powerOn(host)
  await startAll(lab.hosts)
  await expectOneCluster(cluster, lab.hosts, 3)
  expect(logged(joiner, 'datastore.moved-aside')).toHaveLength(1)
  if (isNamed) expect(logged(joiner, 'datastore.evicted')).toHaveLength(1)
}

describeNeeds(['real'], 'a joining server that loses power before its etcd has saved the member list', () => {
  it('joins the etcd cluster successfully after it restarts', (test) =>
    expectRejoin(test, { isNamed: false }))

  it('joins after it restarts, even if the etcd cluster already has a member with that server’s name', (test) =>
    expectRejoin(test, { isNamed: true }))
})

describe('three machines that bootstrap a k3s cluster', () => {
  itNeeds(
    ['fake'],
    'end up with a single datastore even if power cuts interrupt each stage of each server’s k3s start-up',
    async (test) => {
      const cluster = await make(test, { name: 'k3s-cuts', hosts: 3 })
      const { lab } = cluster
      const hangs = await StageHangs.of(cluster, STAGES)
      await startAll(lab.hosts)
      const cuts = new Map<LabHost, Stage[]>()
      const areAllCutsDone = (): boolean => {
        const all = [...cuts.values()].map((stages) => stages.join())
        const joiners = all.filter((stages) => stages === STAGES.join())
        // Wait for both joining servers, because the second may hang before the first has had its last power cut.
        return all.includes('start,etcd-started,api-ready') && joiners.length === lab.hosts.length - 1
      }
      while (!areAllCutsDone()) {
        const { host, stage } = await hangs.next()
        await lab.powerOff(host)
        cuts.set(host, [...(cuts.get(host) ?? []), stage])
        await lab.powerOn(host)
        if (areAllCutsDone()) await hangs.end()
        await host.startDaemon()
      }
      await expectOneCluster(cluster, lab.hosts, 3)
    },
  )

  itNeeds(
    ['fake', 'night'],
    'initialise the datastore on another server if the first server is wiped during initialisation',
    async (test) => {
      const more = { promote: 'any', replace_after: '5s' }
      const cluster = await make(test, { name: 'k3s-wiped', hosts: 3, more })
      const { lab } = cluster
      const hangs = await StageHangs.of(cluster, ['etcd-started'])
      await startAll(lab.hosts)
      const { host: initialiser } = await hangs.next()
      const before = (await statusOf(initialiser)).self
      expect(before.role).toBe('server')
      await hangs.end()
      await lab.powerOff(initialiser)
      lab.wipe(initialiser)
      await lab.powerOn(initialiser)
      await initialiser.startDaemon()
      // The other servers initialise the datastore. The wiped machine then joins them with a new identity.
      await expectOneCluster(cluster, lab.hosts, 3)
      const after = (await statusOf(initialiser)).self
      expect(after.id).not.toBe(before.id)
      expect(after.address).not.toBe(before.address)
    },
  )
})
