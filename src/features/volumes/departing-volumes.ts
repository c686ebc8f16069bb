/** Connects the volumes and their backups to the departure of a machine (rule 33 of docs/protocol.md). */
import { isKubernetes } from '../../core/base/settings.ts'
import type { DepartingData, Departure } from '../../core/membership/departure-data.ts'
import { datastoreExists } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DataOwner } from '../../host/departure/data-saver.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import {
  type DepartureServer,
  describeDepartingVolumes,
  saveDepartingVolumes,
} from './backup-server/departure.ts'
import type { ClusterView } from './core/record.ts'
import { listQuarantinedCopies } from './leftovers.ts'
import type { Volumes } from './volumes.ts'

export function departingVolumes(
  { settings, driver, ask }: Pick<FeatureContext, 'settings' | 'driver' | 'ask'>,
  volumes: Pick<Volumes, 'withServer' | 'lastSeen' | 'hadNoVolumes'>,
): DataOwner {
  function toDepartureServer(server: BackupServer, { node }: Departure): DepartureServer {
    const viewWith = (isIncluded: (id: string) => boolean): ClusterView => {
      const view = server.view()
      return { ...view, machines: view.machines.filter(({ id }) => isIncluded(id)) }
    }

    return {
      ...server,
      view() {
        // Another server that is leaving cannot keep any backups.
        const lock = driver.plan()?.act
        return viewWith((id) => id === node || lock?.kind !== 'remove' || lock.node !== id)
      },
      async listDirectories({ id }) {
        const { copies, silent } = await listQuarantinedCopies(
          { ...server, view: () => viewWith((one) => one === id) },
          ask,
        )
        if (silent[0] !== undefined) throw new Error(silent[0].why)
        return copies.map(({ path }) => path)
      },
    }
  }

  async function withVolumes(
    departure: Departure,
    use: (server: DepartureServer) => Promise<DepartingData[]>,
  ): Promise<DepartingData[]> {
    const plan = driver.plan()
    if (!isKubernetes(settings().distribution) || plan === null || !datastoreExists(plan)) return []

    try {
      return await volumes.withServer((server) => use(toDepartureServer(server, departure)))
    } catch (error) {
      // `muster reset` deletes nothing, and is the way out of a cluster whose Kubernetes cannot be repaired.
      const isHarmless = departure.kind === 'reset' ? volumes.lastSeen === null : volumes.hadNoVolumes
      if (isHarmless && departure.kind !== 'erase') return []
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
