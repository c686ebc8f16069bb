/** Connects backups with a node's configuration, status and plan. */
import { join } from 'node:path'
import { digest, nodeId } from '../../core/ground/ids.ts'
import type { Secret } from '../../core/ground/secret.ts'
import type { ClusterSettings } from '../../core/ground/settings.ts'
import { type Command, type CommandAnswer, no } from '../../core/plan/commands.ts'
import type { EraRoot } from '../../core/plan/plan.ts'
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
  era(): EraRoot | null
}

export function startNodeBackups(config: Configured, { status, settings, era, ...node }: Node): Backups {
  const seen = (): BackupCluster | null => {
    const cluster = clusterSeen(status())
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

/** An opened backup is deleted after an hour. */
export async function refuseUnopened(
  command: Command,
  self: { readonly id: string; readonly name: string } | undefined,
  backups: Pick<Backups, 'hold'>,
): Promise<CommandAnswer | null> {
  if (command.verb !== 'restore' || self === undefined) return null
  // Another machine's disk cannot be checked from here. Without the backup it would wait for ever.
  if (![self.id, self.name].includes(command.node)) {
    const hint = 'run `muster snapshot restore` on the server that should restore it'
    return no('this machine cannot check whether the other one has unpacked the backup', hint)
  }
  if (await backups.hold(command.backup)) return null
  return no(
    'this machine no longer has the unpacked backup',
    'run `muster snapshot restore` again, and confirm within an hour',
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
    kind,
    self: { id: nodeId(self.id), name: self.name },
    isReady: self.stage === 'ready',
    isRestoring: act?.kind === 'reset',
    servers: nodes
      .filter(({ role }) => role === 'server')
      .map(({ id, name, alive }) => ({ id: nodeId(id), name, alive })),
  }
}
