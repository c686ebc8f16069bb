/** Connects backups with a node's configuration, status and plan. */
import { join } from 'node:path'
import { digest, nodeId } from '../../core/base/ids.ts'
import type { Secret } from '../../core/base/secret.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Manifest } from '../../core/kubernetes/settings.ts'
import { isSameSet } from '../../core/plan/backup.ts'
import { type Command, type CommandAnswer, no } from '../../core/plan/commands.ts'
import type { GenerationRoot } from '../../core/plan/plan.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import {
  type BackupCluster,
  type BackupOptions,
  type BackupSettings,
  type Backups,
  startBackups,
} from './backups.ts'

interface Configured {
  readonly stateDirectory: string
  readonly backups: BackupSettings
  readonly contentRate: number | null
  readonly origin: {
    readonly caFile: string | null
    readonly proxies: Secret<Readonly<Record<string, string>>>
  }
}

interface Node
  extends Pick<BackupOptions, 'log' | 'count' | 'distribution' | 'content' | 'tokens' | 'isNew'> {
  status(): StatusDocument
  settings(): { readonly settings: ClusterSettings } | null
  era(): GenerationRoot | null
}

export function startNodeBackups(config: Configured, { status, settings, era, ...node }: Node): Backups {
  const seen = (): BackupCluster | null => {
    // A slow machine looks for due backups before its core has begun.
    const cluster = settings() === null ? null : clusterSeen(status())
    return (
      cluster && {
        ...cluster,
        kubernetes: settings()?.settings.k3s ?? null,
        isOwnDatastore: settings()?.settings.k3s?.external !== true,
        isFounder: era()?.first.plan.members.some(({ id }) => id === cluster.self.id) === true,
      }
    )
  }
  return startBackups({
    ...node,
    directory: join(config.stateDirectory, 'backups'),
    settings: config.backups,
    origin: { caFile: config.origin.caFile, env: config.origin.proxies.reveal() },
    bytesPerSecond: config.contentRate,
    cluster: seen,
  })
}

interface Restoring {
  readonly self: { readonly id: string; readonly name: string } | undefined
  /** The cluster's. */
  readonly manifests: readonly Manifest[]
  readonly isSigned: boolean
}

/**
 * Checks that a restore's backup is still open here, for it is deleted after an hour. A restore that does not say
 * what becomes of the manifests, as from a script or an older release, gets those that fit the backup.
 * @returns the command to give, or why not
 */
export async function prepareRestore(
  command: Command,
  { self, manifests: present, isSigned }: Restoring,
  backups: Pick<Backups, 'hold'>,
): Promise<Command | CommandAnswer> {
  if (command.verb !== 'restore' || self === undefined) return command
  // Another machine's disk cannot be checked from here. Without the backup it would wait for ever.
  if (![self.id, self.name].includes(command.node)) {
    const hint = 'run `muster snapshot restore` on the server that should restore it'
    return no('this machine cannot check whether the other one has unpacked the backup', hint)
  }
  const fitting = await backups.hold(command.backup)
  if (fitting === null)
    return no(
      'this machine no longer has the unpacked backup',
      'run `muster snapshot restore` again, and confirm within an hour',
    )
  const { manifests = fitting, ...plain } = command
  if (!isSigned) return isSameSet(manifests, present) ? plain : { ...plain, manifests: [...manifests] }
  if (command.manifests !== undefined || isSameSet(fitting, present)) return command
  return no(
    'the cluster’s manifests are not those of the backup, and would delete restored objects',
    'update muster on the machine where you sign, or run `muster snapshot restore` on the server without --key',
  )
}

const isKept = (kind: string): kind is BackupCluster['kind'] => ['etcd', 'k3s', 'k0s'].includes(kind)

function clusterSeen({
  self,
  cluster,
  nodes,
  distribution,
  act,
}: StatusDocument): Omit<BackupCluster, 'kubernetes' | 'isOwnDatastore' | 'isFounder'> | null {
  const { kind } = distribution
  if (cluster.id === null || self.role === 'pending' || !isKept(kind)) return null
  return {
    id: digest(cluster.id),
    network: cluster.network,
    level: cluster.level,
    kind,
    self: { id: nodeId(self.id), name: self.name },
    isReady: self.stage === 'ready',
    isRestoring: act?.kind === 'reset',
    servers: nodes
      .filter(({ role }) => role === 'server')
      .map(({ id, name, alive }) => ({ id: nodeId(id), name, alive })),
  }
}
