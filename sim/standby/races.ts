/** Injects a second fault at the worst moment of a failover or a handover. Random faults rarely hit these moments. */
import { MINUTE } from '../volumes/world.ts'
import type { Setting } from './cluster.ts'

export const RACES = {
  async 'standby-restarts'(setting) {
    const { cluster, standby } = setting
    await cutPrimaryOff(setting, 10_000)
    cluster.killDaemon(standby)
    cluster.startDaemon(standby)
    await cluster.site.run(MINUTE)
  },

  /** The leader's first request for a takeover gets no answer in time. */
  async 'standby-hangs'(setting) {
    const { site } = setting.cluster
    site.atCriticalStep = (host) => {
      if (host !== setting.standby) return
      host.frozenUntil = site.now + 3_100
      site.atCriticalStep = () => undefined
    }
    await cutPrimaryOff(setting, MINUTE)
  },

  async 'primary-restarts'(setting) {
    const { cluster, primary } = setting
    await cutPrimaryOff(setting, cluster.site.random.below(MINUTE))
    cluster.killDaemon(primary)
    cluster.startDaemon(primary)
    await cluster.site.run(MINUTE)
  },

  /** Some of the primary's links return just as the standby takes over, and may fail again. */
  async 'primary-returns'(setting) {
    const { cluster, primary, standby } = setting
    const { site } = cluster
    standby.faultUntil.copies = site.now + MINUTE
    await cutPrimaryOff(setting, 0)
    await cluster.runUntil(MINUTE, () => standby.disk.grants.some(({ isTaken }) => isTaken))

    const others = site.hosts.filter((host) => host !== standby)
    for (const host of site.random.pick([[standby], others, site.hosts])) cluster.reconnect(primary, host)
    await site.run(8_000)
    if (site.random.perMille(500)) cluster.isolate(primary)
    await site.run(MINUTE)
  },

  /** A datastore restore brings back a pairing whose standby has missed its end. */
  async 'pairing-returns'({ cluster, app, primary, standby }) {
    const { site } = cluster
    const snapshot = new Map(site.kubernetes.objects)
    cluster.isolate(standby)
    await site.run(90_000)

    cluster.cutPower(primary)
    cluster.restoreDatastore(snapshot)
    for (const host of site.hosts) cluster.reconnect(standby, host)
    await cluster.requireRunningOrStranded(app, 2 * MINUTE)
  },

  async 'lost-in-handover'({ cluster, app, primary }) {
    const { site } = cluster
    let copiesLeft = site.random.between(1, app.claims.length + 1)
    site.atCriticalStep = (host, isUpload) => {
      if (isUpload && host === primary && --copiesLeft === 0) cluster.cutPower(primary)
    }
    void cluster.drain(primary, 'muster')
    await site.run(20_000)
    site.atCriticalStep = () => undefined
    await cluster.requireRunningOrStranded(app, MINUTE)
  },

  async 'handover-fails'({ cluster, primary }) {
    const { site } = cluster
    primary.faultUntil.copies = site.now + 15_000
    void cluster.drain(primary, 'muster')
    await site.run(MINUTE)
  },
} satisfies Record<string, (setting: Setting) => Promise<void>>

/** The primary's kubelet stays stalled, so that only the fence can stop its pods. */
async function cutPrimaryOff({ cluster, primary }: Setting, waitMs: number): Promise<void> {
  cluster.isolate(primary)
  primary.faultUntil.kubelet = Number.POSITIVE_INFINITY
  await cluster.site.run(waitMs)
}
