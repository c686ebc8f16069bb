/** Stops daemons and machines cleanly, and checks that this costs no write and leaves nothing to clean up. */
import { SET_ASIDE_AFTER_MS } from '../../src/features/volumes/core/standby-copies.ts'
import { MINUTE } from '../volumes/world.ts'
import type { Cluster, Setting } from './cluster.ts'
import { isSetAside } from './disk.ts'

export const STOPS = {
  /** muster stays stopped on the primary, whose app must keep running. */
  async 'clean-stop'(setting) {
    const { cluster, app, primary } = setting
    void cluster.stopDaemon(primary)
    const hasStopped = await cluster.runUntil(2 * MINUTE, () => !cluster.isRunning(app))
    cluster.site.check('liveness', !hasStopped, `${app.name} has stopped with muster`)
  },

  /** No server can end the pairing, so the app stops. It must not fail over to an older copy. */
  'clean-stop-without-api': (setting) =>
    requireNoLoss(setting, async ({ site }) => {
      site.apiDownUntil = site.now + 20_000
      void setting.cluster.stopDaemon(setting.primary)
      await site.run(2 * MINUTE)
    }),

  /** The primary is powered off for good. If its pods end in time, the app fails over. */
  'clean-shutdown': (setting) =>
    requireNoLoss(setting, async (cluster) => {
      const { app, primary } = setting
      const podsEndMs = cluster.site.random.pick([0, 3_000, 8_000, 60_000])
      void cluster.shutDown(primary, podsEndMs)
      const hasMoved = await cluster.runUntil(2 * MINUTE, () => app.ledger.writer !== primary)
      cluster.site.check('liveness', hasMoved || podsEndMs > 8_000, `${app.name} does not fail over`)
    }),

  /** The standby is powered off just before the primary, and returns long before it. */
  'site-shutdown': (setting) =>
    requireNoLoss(setting, async (cluster) => {
      const { site } = cluster
      const { primary, standby } = setting
      site.apiDownUntil = site.now + MINUTE
      void cluster.shutDown(standby, 0)
      site.after(1_000, () => void cluster.shutDown(primary, 5_000))
      site.after(MINUTE, () => cluster.powerOn(standby))
      await site.run(8 * MINUTE)
    }),

  /** Nobody is there to delete what routine work sets aside. */
  async routine({ cluster, app }) {
    const { site } = cluster
    const countSetAside = (): number =>
      site.hosts.flatMap(({ disk }) => [...disk.directories.keys()].filter(isSetAside)).length
    const before = countSetAside()

    for (let i = 0; i < 4; i++) {
      const { writer } = app.ledger
      const kind = site.random.pick(['drain', 'cordon', 'restart', 'reboot'] as const)
      site.log(`ROUTINE ${kind}`)
      if (kind === 'drain') void cluster.drain(writer, 'muster')
      if (kind === 'cordon') cluster.cordon(cluster.standbyOf(app) ?? writer, true)
      if (kind === 'restart') void cluster.stopDaemon(writer).then(() => cluster.startDaemon(writer))
      if (kind === 'reboot') void cluster.shutDown(writer, 2_000)
      await site.run(MINUTE)
      cluster.endFaults()
      await cluster.runUntilProtected(3 * MINUTE)
    }
    await site.run(SET_ASIDE_AFTER_MS + MINUTE)
    site.check('liveness', countSetAside() === before, 'routine work has left a set-aside directory')

    const copies = site.hosts.filter(({ disk }) => app.paths.some((path) => disk.copies.has(path)))
    site.check('liveness', copies.length === 1, `${copies.length} machines keep a copy of ${app.name}`)
  },
} satisfies Record<string, (setting: Setting) => Promise<void>>

async function requireNoLoss(
  { cluster, app }: Setting,
  run: (cluster: Cluster) => Promise<void>,
): Promise<void> {
  const { lostWrites } = app.ledger
  await run(cluster)
  cluster.site.require(42, app.ledger.lostWrites === lostWrites, `a clean stop has cost ${app.name} writes`)
}
