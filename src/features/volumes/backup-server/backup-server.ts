/** What a server works with when it looks after volumes. */

import type { WriteLog } from '../../../host/base/log/log.ts'
import type { KubernetesApi } from '../../../host/distribution/kubernetes/api.ts'
import { type Call, Unanswered } from '../calls.ts'
import { type Machine, machineCalled, type Site } from '../core/record.ts'
import type { Container } from '../kubernetes/exec.ts'
import type { Pace } from '../tools.ts'
import type { Store } from './stores.ts'

export interface BackupServer {
  readonly api: Pick<KubernetesApi, 'request' | 'delete' | 'nodes'>
  readonly call: Call
  /** This server's disk. */
  readonly own: Store
  readonly external: readonly Store[]
  readonly log: WriteLog
  site(): Site
  /** This server's address in the mesh. */
  host(): string
  /** The cluster's key, from which the passwords of all repositories follow. */
  key(): Promise<string>
  exec(container: Container, command: string, signal: AbortSignal): Promise<void>
}

export interface Work extends Pace {
  /** Tells a person who follows it what is going on. */
  say(progress: string): void
}

export function livingMachine({ site }: BackupServer, name: string): Machine {
  const machine = machineCalled(site(), name)
  if (!machine?.alive) throw new Unanswered(name)
  return machine
}
