/**
 * Lets servers read the repositories on this machine's disk. It needs neither Kubernetes nor the role of a server, so a
 * broken server and a former server can hand their backups over too.
 */
import type { CallHandlers } from '../calls.ts'
import { claimSchema } from '../core/record.ts'
import type { Repository } from '../restic.ts'
import type { BackupServer } from './backup-server.ts'

export interface StoredBackupsOptions extends Pick<BackupServer, 'localStore' | 'tools'> {
  /** Returns the cluster's backup key from this machine's disk, or null if the machine has never stored a backup. */
  savedKey(): Promise<string | null>
}

export function storedBackupHandlers({
  localStore,
  tools,
  savedKey,
}: StoredBackupsOptions): Pick<CallHandlers, 'repositories' | 'snapshots' | 'upload'> {
  const findRepository = async (claim: string): Promise<Repository | null> => {
    const key = await savedKey()
    return key === null ? null : await localStore.find(key, claim)
  }

  return {
    async repositories() {
      const key = await savedKey()
      const names = key === null ? [] : await localStore.claims(key)
      // Omit half-initialised repositories, whose names end with an underscore.
      return names.filter((name) => claimSchema.safeParse(name).success)
    },
    async snapshots({ claim }, signal) {
      const repository = await findRepository(claim)
      return repository === null ? [] : await tools.listSnapshots(repository, { signal, isUrgent: true })
    },
    async upload({ claim, repository, ids, isUrgent }, signal) {
      const source = await findRepository(claim)
      if (source === null) throw new Error(`the repository of ${claim} no longer exists`)

      // Use one connection, as a backup does (receive-window.ts).
      const target = { ...repository, args: ['--option=rest.connections=1'] }
      await tools.copySnapshots(source, target, ids, { signal, isUrgent })
      return null
    },
  }
}
