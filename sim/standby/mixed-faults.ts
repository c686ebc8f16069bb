/** Injects overlapping faults and commands, often at the steps of a move, and then checks that the cluster recovers. */
import { PREPARE_STOP_TIMEOUT_MS } from '../../src/host/daemon/exit.ts'
import type { Objects } from '../volumes/kubernetes.ts'
import { MINUTE } from '../volumes/world.ts'
import type { App } from './app.ts'
import { Cluster } from './cluster.ts'
import type { Site, SiteMachine } from './site.ts'

const FAULT_PHASE_MS = 5 * MINUTE
const DURATIONS_MS = [3_000, 15_000, 33_000, 38_000, 45_000, 90_000]

interface Injection {
  readonly cluster: Cluster
  readonly site: Site
  readonly app: App
  readonly host: SiteMachine
  readonly ms: number
  /** The datastore's backups. */
  readonly snapshots: readonly Objects[]
  /** Schedules the end of the fault, unless all faults end earlier. */
  until(end: () => void, ms?: number): void
}

const lasting =
  (fault: keyof SiteMachine['faultUntil']) =>
  ({ site, host, ms }: Injection): void => {
    host.faultUntil[fault] = site.now + ms
  }

function cut({ until }: Injection, from: SiteMachine, to: SiteMachine): void {
  if (from === to) return
  from.cutFrom.add(to)
  until(() => from.cutFrom.delete(to))
}

const FAULTS = {
  power({ cluster, host, until }) {
    cluster.cutPower(host)
    until(() => cluster.powerOn(host))
  },
  blackout({ cluster, site, until }) {
    for (const host of site.hosts) {
      cluster.cutPower(host)
      until(() => cluster.powerOn(host), site.random.pick(DURATIONS_MS))
    }
  },
  kill({ cluster, host, until }) {
    cluster.killDaemon(host)
    until(() => cluster.startDaemon(host))
  },
  stop({ cluster, host, until }) {
    void cluster.stopDaemon(host).then(() => until(() => cluster.startDaemon(host)))
  },
  reboot({ cluster, site, host, until }) {
    if (!host.hasDaemon) return
    void cluster.shutDown(host, site.random.pick(DURATIONS_MS)).then(() => until(() => cluster.powerOn(host)))
  },
  hang({ site, host, ms }) {
    if (host.hasDaemon) host.frozenUntil = Math.max(host.frozenUntil, site.now + ms)
  },
  isolate(injection) {
    for (const other of injection.site.hosts) {
      cut(injection, injection.host, other)
      cut(injection, other, injection.host)
    }
  },
  /** Cuts each link of the machine in one direction, in both, or not at all. */
  partition(injection) {
    const { site, host } = injection
    for (const other of site.hosts) {
      if (site.random.perMille(500)) cut(injection, host, other)
      if (site.random.perMille(500)) cut(injection, other, host)
    }
  },
  /** Cuts the primary from its standby, and perhaps from the leader, so that both try to change the pairing. */
  'pair-cut'(injection) {
    const { cluster, site, app } = injection
    const primary = app.ledger.writer
    for (const other of [cluster.standbyOf(app), site.random.pick([site.leader, null])]) {
      if (other) cut(injection, primary, other)
    }
  },
  loss: lasting('loss'),
  delay: lasting('delay'),
  disk: lasting('disk'),
  copies: lasting('copies'),
  kubelet: lasting('kubelet'),
  'two-leaders'(injection) {
    const { site } = injection
    lasting('two-leaders')({ ...injection, host: site.random.pick(site.servers), ms: 2 * injection.ms })
  },
  api({ site, ms }) {
    site.apiDownUntil = Math.max(site.apiDownUntil, site.now + ms)
  },
  rewind({ cluster, site, snapshots }) {
    if (site.isRestoring || site.leader === null) return
    const snapshot = site.random.pick(snapshots)
    site.log(`RESTORE snapshot ${snapshots.indexOf(snapshot)}`)
    cluster.restoreDatastore(snapshot)
  },
  drain({ cluster, site, host, ms, until }) {
    if (!site.kubeletReachesApi(host) || site.lockHolder !== null) return
    const by = site.random.pick(['muster', 'muster', 'kubectl'] as const)
    if (by === 'muster' && site.random.perMille(300)) site.lockHolder = host
    void cluster.drain(host, by)
    until(() => {
      cluster.cordon(host, false)
      site.lockHolder = null
    }, ms + 20_000)
  },
  move: (injection) => command('move', injection),
  restore: (injection) => command('restore', injection),
  annotation({ site, app, until }) {
    if (site.isRestoring) return
    for (const claim of site.random.pick([app.claims, app.claims.slice(0, 1)])) {
      app.annotate(claim, false)
      until(() => app.annotate(claim, true))
    }
  },
} satisfies Record<string, (injection: Injection) => void>

type MixedFault = keyof typeof FAULTS
export const MIXED_FAULTS = Object.keys(FAULTS) as MixedFault[]

function command(kind: 'move' | 'restore', { cluster, site, app }: Injection): void {
  const to = site.random.pick(site.hosts).name
  for (const claim of app.claims) void cluster.command({ kind, claim, to })
}

export async function runMixedFaults(seed: number, chosen?: readonly MixedFault[]) {
  const cluster = new Cluster(seed, 'standby mixed faults')
  const { site } = cluster
  const { random } = site
  // Most seeds have few kinds of fault, and all have one that moves volumes.
  const drawn = chosen ?? [
    random.pick(['power', 'isolate', 'drain'] as const),
    ...MIXED_FAULTS.filter(() => random.perMille(250)),
  ]
  // Rule 40 does not cover a restore of a claim without the annotation.
  const faults = drawn.filter((fault) => fault !== 'annotation' || !drawn.includes('restore'))
  const snapshots = [new Map(site.kubernetes.objects)]
  const takeSnapshot = (): void => {
    if (!faults.includes('rewind') || site.isRestoring) return
    site.log(`SNAPSHOT ${snapshots.length}`)
    snapshots.push(new Map(site.kubernetes.objects))
  }

  const endsAt = site.now + FAULT_PHASE_MS
  const inject = (suspects: readonly SiteMachine[]): void => {
    if (site.now >= endsAt) return
    const app = random.pick(cluster.apps)
    const { writer } = app.ledger
    const host = random.pick([
      ...suspects,
      writer,
      writer,
      cluster.standbyOf(app) ?? writer,
      site.leader ?? writer,
    ])
    const [fault, ms] = [random.pick(faults), random.pick(DURATIONS_MS)]
    const until = (end: () => void, afterMs = ms): void =>
      site.after(afterMs, () => site.now < endsAt && end())

    site.log(`FAULT ${fault} for ${ms} ms (machine ${host.name})`)
    FAULTS[fault]({ cluster, site, app, host, ms, snapshots, until })
  }

  for (let i = random.between(4, 12); i > 0; i--) {
    site.after(random.between(10_000, FAULT_PHASE_MS), () => inject([random.pick(site.hosts)]))
    site.after(random.below(FAULT_PHASE_MS), takeSnapshot)
  }
  const criticalPerMille = random.pick([0, 30, 80, 200])
  site.atCriticalStep = ({ name }) => {
    if (site.now < endsAt && random.perMille(100)) takeSnapshot()
    const suspects = site.hosts.filter((host) => host.name === name)
    if (random.perMille(criticalPerMille)) site.after(random.pick([0, 30, 1_500]), () => inject(suspects))
  }

  await site.run(FAULT_PHASE_MS + 1_000)
  await cluster.runUntil(MINUTE, () => !site.isRestoring)
  await requireRecovery(cluster)
  await cluster.requireAllWrites()
  return site
}

async function requireRecovery(cluster: Cluster): Promise<void> {
  const { site, apps } = cluster
  const [app] = apps
  // A daemon may still be stopping.
  await site.run(PREPARE_STOP_TIMEOUT_MS + 2_000)

  // A machine that is off may stay off. Its app must then fail over, or be reported.
  const lost = app.boundTo.find((host) => host?.isUp === false)
  if (lost !== undefined) {
    cluster.endFaults(lost)
    await cluster.requireRunningOrStranded(app, 8 * MINUTE)
  }
  if (site.violation !== null) return
  cluster.endFaults()
  // A hung daemon and delayed messages can still act.
  await site.run(90_000)

  for (let attempt = 0; attempt < 3; attempt++) {
    if (await cluster.runUntilProtected(2 * MINUTE)) return
    for (const each of apps) reunite(cluster, each)
  }
  site.check('liveness', false, 'the apps do not run with protection after the faults have ended')
}

/** An operator's command or a datastore restore can leave a pod's claims on two machines. The status asks for a move. */
function reunite(cluster: Cluster, { claims, boundTo: [first, second] }: App): void {
  const { site } = cluster
  if (first === undefined || second === undefined || first === second) return

  const hasCause = site.epoch > 1 || site.events.has('volume.ordered')
  site.require(41, hasCause, `muster has left the claims ${claims} on two machines`)
  site.events.add('claims reunited')
  for (const claim of claims.slice(1)) void cluster.command({ kind: 'move', claim, to: first.name })
}
