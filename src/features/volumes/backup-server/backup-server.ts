/** Defines the dependencies of volume jobs. The daemon provides real ones, and the simulator provides fakes. */

import type { Clock } from '../../../host/base/clock.ts'
import type { WriteLog } from '../../../host/base/log/log.ts'
import type { KubernetesApi } from '../../../host/distribution/kubernetes/api.ts'
import { type CallMachine, NoResponseError } from '../calls.ts'
import { type ClusterView, type Machine, machineNamed } from '../core/record.ts'
import { requireFreeSpace, withFreeSpaceGuard } from '../free-space.ts'
import type { Container } from '../kubernetes/exec.ts'
import type { PlacementReplicas } from '../placement/replicas.ts'
import { checkRepository, copySnapshots, forgetAndPrune, listSnapshots } from '../restic.ts'
import type { JobOptions } from '../tools.ts'
import { readTemplate } from './repository-template.ts'
import { serveRepository } from './rest-server.ts'
import type { BackupStore } from './stores.ts'

export const BACKUP_TOOLS = {
  copySnapshots,
  forgetAndPrune,
  lend: serveRepository,
  listSnapshots,
  readBack: checkRepository,
  readTemplate,
  requireRoom: requireFreeSpace,
  withinRoom: withFreeSpaceGuard,
}

export interface BackupServer {
  readonly tools: typeof BACKUP_TOOLS
  readonly clock: Clock
  readonly api: Pick<KubernetesApi, 'request' | 'nodes'>
  readonly call: CallMachine
  readonly placements: PlacementReplicas
  /** The backup storage on this server's own disk. */
  readonly localStore: BackupStore
  readonly offSiteStores: readonly BackupStore[]
  readonly log: WriteLog
  view(): ClusterView
  /** This server's address in the mesh. */
  host(): string
  /** Returns the cluster's key, from which all repository passwords are derived. */
  key(): Promise<string>
  exec(container: Container, command: string, signal: AbortSignal): Promise<void>
}

export interface JobContext extends JobOptions {
  /** Sets the progress text that the CLI shows. */
  report(progress: string): void
}

export function requireAliveMachine({ view }: Pick<BackupServer, 'view'>, name: string): Machine {
  const machine = machineNamed(view(), name)
  if (!machine?.alive) throw new NoResponseError(name)
  return machine
}

/** Tells all servers that a volume's record has changed. A server that misses the call notices at its next poll. */
export function wakeServers({ view, call }: BackupServer): void {
  for (const peer of view().machines.filter(({ isServer, alive }) => isServer && alive)) {
    void call(peer, 'wake', null, new AbortController().signal).catch(() => undefined)
  }
}
