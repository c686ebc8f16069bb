/** Injects one fault or race at a time into a healthy cluster, and checks what docs/volume-failover.md promises for it. */
import { MINUTE } from '../volumes/world.ts'
import { Cluster, type Setting } from './cluster.ts'
import { RACES } from './races.ts'
import { RESTORES } from './restores.ts'
import { STOPS } from './stops.ts'

const EPISODES_PER_SEED = 3

const EPISODES = {
  ...RACES,
  ...RESTORES,
  ...STOPS,

  async 'primary-lost'(setting) {
    setting.cluster.cutPower(setting.primary)
    await requireMove(setting, MINUTE)
    requireSmallLoss(setting)
  },

  async 'primary-cut-off'(setting) {
    setting.cluster.isolate(setting.primary)
    await requireMove(setting, MINUTE)
  },

  async 'daemon-lost'(setting) {
    setting.cluster.killDaemon(setting.primary)
    await requireMove(setting, MINUTE)
  },

  /** The primary is lost while its copies fail. The app must return with recent data, or be reported as stranded. */
  async 'copy-outdated'(setting) {
    const { cluster, app, primary } = setting
    const { site } = cluster
    primary.faultUntil.copies = site.now + site.random.between(10_000, MINUTE)
    await site.run(primary.faultUntil.copies - site.now)
    cluster.cutPower(primary)

    await cluster.requireRunningOrStranded(app, MINUTE)
    if (cluster.isRunning(app)) return requireSmallLoss(setting)

    site.events.add('stranded')
    const { size } = setting.standby.disk.directories
    const isKept = await cluster.runUntil(8 * MINUTE, () => setting.standby.disk.directories.size > size)
    site.require(41, isKept, 'the standby does not set its outdated copy aside')
  },

  async 'daemon-restart'(setting) {
    const { cluster, primary, standby } = setting
    const { site } = cluster
    const host = site.random.pick([primary, standby, site.leader ?? primary])
    cluster.killDaemon(host)
    site.after(site.random.between(1_000, 20_000), () => cluster.startDaemon(host))
    await requireNoStop(setting)
  },

  async election(setting) {
    setting.cluster.site.beginElection()
    await requireNoStop(setting)
  },

  async 'api-outage'(setting) {
    const { site } = setting.cluster
    site.apiDownUntil = site.now + 2 * MINUTE
    await requireNoStop(setting)
  },

  async 'standby-lost'(setting) {
    setting.cluster.cutPower(setting.standby)
    await requireNoStop(setting)
  },

  async 'standby-cut-off'(setting) {
    setting.primary.cutFrom.add(setting.standby)
    setting.standby.cutFrom.add(setting.primary)
    await requireNoStop(setting)
    await requireLastingProblem(setting)
  },

  /** The claims get the annotation on a machine that cannot enforce a fence. */
  async 'fence-unsupported'(setting) {
    const { app, primary } = setting
    primary.faultUntil.fence = Number.POSITIVE_INFINITY
    for (const hasFailover of [false, true]) {
      for (const claim of app.claims) app.annotate(claim, hasFailover)
      await requireNoStop(setting)
    }
    await requireLastingProblem(setting)
  },

  async 'planned-drain'(setting) {
    const { cluster, app, primary } = setting
    const by = cluster.site.random.pick(['muster', 'kubectl'] as const)
    app.ledger.lostMs = 0
    void cluster.drain(primary, by)
    await requireMove(setting, by === 'muster' ? 20_000 : 40_000)
    cluster.site.require(42, app.ledger.lostMs === 0, 'the drain has ended in a failover')
  },
} satisfies Record<string, (setting: Setting) => Promise<void>>

export type SingleFault = keyof typeof EPISODES
export const SINGLE_FAULTS = Object.keys(EPISODES) as SingleFault[]

async function requireMove({ cluster, app, primary }: Setting, withinMs: number): Promise<void> {
  const hasMoved = await cluster.runUntil(withinMs, () => app.ledger.writer !== primary)
  cluster.site.check('liveness', hasMoved, `${app.name} does not run elsewhere after ${withinMs} ms`)
}

async function requireNoStop({ cluster, app }: Setting): Promise<void> {
  const hasStopped = await cluster.runUntil(70_000, () => !cluster.isRunning(app))
  cluster.site.check('liveness', !hasStopped, `${app.name} has stopped`)
}

/** An alert needs a problem that stays. */
async function requireLastingProblem({ cluster, app }: Setting): Promise<void> {
  const hasPassed = await cluster.runUntil(45_000, () => cluster.problemsOf(app).length === 0)
  cluster.site.check('liveness', !hasPassed, `${app.name} is unprotected, and no problem says so`)
}

function requireSmallLoss({ cluster, app: { ledger }, primary }: Setting): void {
  const isSmall = ledger.lostMs <= 30_000 / primary.clockSpeed
  cluster.site.require(41, isSmall, `a power cut has cost the writes of ${ledger.lostMs} ms`)
}

export async function runSingleFaults(seed: number, faults: readonly SingleFault[] = SINGLE_FAULTS) {
  const cluster = new Cluster(seed, 'standby single faults')
  const { site } = cluster
  const [app] = cluster.apps
  const requireProtection = async (): Promise<void> =>
    site.check('liveness', await cluster.runUntilProtected(3 * MINUTE), 'the apps are not protected')

  await requireProtection()
  for (let i = 0; i < EPISODES_PER_SEED && site.violation === null; i++) {
    await site.run(site.random.below(20_000))
    const [fault, primary, standby] = [site.random.pick(faults), app.ledger.writer, cluster.standbyOf(app)]
    site.check('liveness', standby, 'the pairing has ended without a fault')
    if (standby === undefined) break

    site.log(`FAULT ${fault} (primary ${primary.name}, standby ${standby.name})`)
    await EPISODES[fault]({ cluster, app, primary, standby })
    if (site.violation !== null) break

    cluster.endFaults()
    // A machine that has just returned needs a moment to learn how its pairings have ended.
    await site.run(30_000)
    await requireProtection()
  }

  await cluster.requireAllWrites()
  return site
}
