/** Connects the volumes and their backups to the departure of a machine (rule 33 of docs/protocol.md). */
import { isKubernetes } from '../../core/base/settings.ts'
import type { DepartingData, Departure } from '../../core/membership/departure-data.ts'
import { datastoreExists, type Plan } from '../../core/plan/plan.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DataOwner } from '../../host/departure/data-saver.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import { describeDepartingVolumes, saveDepartingVolumes } from './backup-server/departure.ts'
import type { Volumes } from './volumes.ts'

/**
 * Returns the members as they will be once a removal or demotion that is under way has ended. No restore or backup may go
 * to the leaving machine meanwhile, and its backups no longer count.
 */
export function membersAfterDeparture(
  members: readonly ClusterMember[],
  lock: Plan['act'],
): readonly ClusterMember[] {
  if (lock?.kind !== 'remove') return members
  return members.flatMap((member) => {
    if (member.id !== lock.node) return member
    return lock.why === 'demoted' ? { ...member, role: 'agent' as const } : []
  })
}

export function departingVolumes(
  { settings, driver }: Pick<FeatureContext, 'settings' | 'driver'>,
  volumes: Pick<Volumes, 'withServer' | 'lastSeen' | 'hadNoVolumes'>,
): DataOwner {
  async function withVolumes(
    departure: Departure,
    use: (server: BackupServer) => Promise<DepartingData[]>,
  ): Promise<DepartingData[]> {
    const plan = driver.plan()
    if (!isKubernetes(settings().distribution) || plan === null || !datastoreExists(plan)) return []

    try {
      return await volumes.withServer(use)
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
