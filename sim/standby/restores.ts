/** Gives an operator reasons to restore a volume: a primary that is cut off, or that has lost its data disk. */
import { SET_ASIDE_AFTER_MS } from '../../src/features/volumes/core/standby-copies.ts'
import { MINUTE } from '../volumes/world.ts'
import type { Setting } from './cluster.ts'
import { isSetAside, stepsOf } from './disk.ts'
import type { SiteMachine } from './site.ts'

/** The operator restores a directory, which muster refuses for one of several claims while their pod exists. */
const withOneClaim =
  (episode: (setting: Setting) => Promise<void>) =>
  async (setting: Setting): Promise<void> => {
    if (setting.app.claims.length === 1) await episode(setting)
  }

export const RESTORES = {
  /** The primary can renew its lease for as long as the partition lasts, or needs none. */
  'restore-in-partition': withOneClaim(async (setting) => {
    const { cluster, primary, standby } = setting
    const { site } = cluster
    const variant = site.random.pick(['with standby', 'standby reachable', 'unpaired'] as const)
    if (variant === 'unpaired') {
      void cluster.stopDaemon(primary)
      await site.run(10_000)
    }

    const minority = variant === 'with standby' ? [primary, standby] : [primary]
    const majority = site.hosts.filter((host) => host !== primary && host !== standby)
    for (const host of minority) for (const other of majority) cluster.disconnect(host, other)
    primary.faultUntil.kubelet = Number.POSITIVE_INFINITY
    await restoreRepeatedly(setting, site.random.pick(majority))
  }),

  /** No failover is possible, but the standby can still promise that the lease has ended. */
  'restore-stranded': withOneClaim(async (setting) => {
    const { cluster, app, primary, standby } = setting
    await strand(setting)
    await restoreRepeatedly(setting, standby)
    cluster.site.check('liveness', app.ledger.writer !== primary, `${app.name} cannot be restored`)
  }),

  /** The primary reaches a server again just after the standby's promise, and asks it to end the pairing. */
  'restore-races-primary': withOneClaim(async (setting) => {
    const { cluster, primary, standby } = setting
    const { site } = cluster
    await strand(setting)
    site.atCriticalStep = () => {
      if (!standby.disk.grants.some(({ isTaken }) => isTaken)) return
      site.atCriticalStep = () => undefined
      standby.frozenUntil = site.now + 2_400
      for (const host of site.hosts) cluster.reconnect(primary, host)
      site.after(2_400, () => cluster.isolate(primary))
    }
    await restoreRepeatedly(setting, standby)
    site.atCriticalStep = () => undefined
  }),

  /** The primary stays up without its data. Whatever happens next, the standby's copy must become restorable. */
  async 'data-disk-lost'({ cluster, app, primary, standby }) {
    const { site } = cluster
    const copied = app.paths.map((path) => standby.disk.copies.get(path)?.directory.head)
    app.loseDirectories(primary)

    const next = site.random.pick(['nothing', 'cordon', 'annotation', 'restart', 'drain'] as const)
    site.log(`THEN ${next}`)
    if (next === 'cordon') cluster.cordon(standby, true)
    if (next === 'annotation') for (const claim of app.claims) app.annotate(claim, false)
    if (next === 'restart' || next === 'drain')
      void cluster.stopDaemon(primary).then(() => cluster.startDaemon(primary))
    if (next === 'drain') site.after(MINUTE, () => void cluster.drain(primary, 'muster'))

    const isRestorable = (): boolean => {
      const asides = [...standby.disk.directories].filter(([path]) => isSetAside(path))
      return copied.every((step) =>
        asides.some(([, { head }]) => stepsOf(head).some((kept) => kept === step)),
      )
    }
    const isKept = await cluster.runUntil(SET_ASIDE_AFTER_MS + 3 * MINUTE, isRestorable)
    site.require(41, isKept, 'the only copy has not been set aside')
  },
} satisfies Record<string, (setting: Setting) => Promise<void>>

/** Cuts the primary off after its copy has become outdated. Its kubelet stays stalled, so only the fence stops its pods. */
async function strand({ cluster, primary }: Setting): Promise<void> {
  const { site } = cluster
  primary.faultUntil.copies = Number.POSITIVE_INFINITY
  await site.run(35_000)
  cluster.isolate(primary)
  primary.faultUntil.kubelet = Number.POSITIVE_INFINITY
}

async function restoreRepeatedly({ cluster, app, primary }: Setting, to: SiteMachine): Promise<void> {
  for (let attempt = 0; attempt < 20 && app.ledger.writer === primary; attempt++) {
    for (const claim of app.claims) void cluster.command({ kind: 'restore', claim, to: to.name })
    await cluster.site.run(10_000)
  }
  await cluster.site.run(MINUTE)
}
