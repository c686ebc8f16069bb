/** Connects the volumes and their backups to the departure of a machine (rule 33 of docs/protocol.md). */
import { isKubernetes } from '../../core/base/settings.ts'
import type { DepartingData, Departure } from '../../core/membership/departure-data.ts'
import { datastoreExists } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DataOwner } from '../../host/departure/data-saver.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import { describeDepartingVolumes, saveDepartingVolumes } from './backup-server/departure.ts'
import type { Volumes } from './volumes.ts'

export function departingVolumes(
  { settings, driver }: Pick<FeatureContext, 'settings' | 'driver'>,
  volumes: Pick<Volumes, 'withServer' | 'lastSeen' | 'hadNoVolumes'>,
): DataOwner {
  /** Hides another machine that is leaving, because it cannot keep any backups. */
  const withoutOtherLeavers = (server: BackupServer, { node }: Departure): BackupServer => ({
    ...server,
    view() {
      const view = server.view()
      const lock = driver.plan()?.act
      const otherLeaver = lock?.kind === 'remove' && lock.node !== node ? lock.node : null
      return { ...view, machines: view.machines.filter(({ id }) => id !== otherLeaver) }
    },
  })

  async function withVolumes(
    departure: Departure,
    use: (server: BackupServer) => Promise<DepartingData[]>,
  ): Promise<DepartingData[]> {
    const plan = driver.plan()
    if (!isKubernetes(settings().distribution) || plan === null || !datastoreExists(plan)) return []

    try {
      return await volumes.withServer((server) => use(withoutOtherLeavers(server, departure)))
    } catch (error) {
      // `muster reset` deletes nothing, and is the way out of a cluster whose Kubernetes cannot be repaired.
      if (departure.kind === 'reset' && volumes.lastSeen === null) return []
      if (departure.kind !== 'erase' && volumes.hadNoVolumes) return []
      throw error
    }
  }

  return {
    departingData: (departure, signal) =>
      withVolumes(departure, (server) => describeDepartingVolumes(server, departure, signal)),
    saveDepartingData: (departure, signal, report) =>
      withVolumes(departure, (server) =>
        saveDepartingVolumes(server, departure, { signal, isUrgent: true, report }),
      ),
  }
}
