/** The machines and tools of one step of a ledger run. */
import type { Random } from '../../../sim/engine/random.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import type { ExecResult, LabHost } from '../../machines/host.ts'
import type { LabView } from '../../machines/view.ts'
import type { Audit } from './audit.ts'
import type { Session } from './session.ts'

export interface Scene {
  readonly session: Session
  readonly audit: Audit
  readonly random: Random
  /** The status of all machines before the step. */
  readonly view: LabView
  /** The server on which the operator types. It is neither the target nor the machine that loses its power. */
  readonly terminal: LabHost
  readonly target: LabHost
  readonly isInstalled: boolean
  /** The names of the datastore backups that the operator has saved. */
  readonly snapshots: string[]
  /** After this time, the operator interrupts the command. */
  readonly timeoutMs: number
}

export const type = ({ session, terminal, timeoutMs }: Scene, ...words: string[]): Promise<ExecResult> =>
  session.type(terminal, words, timeoutMs)

export function selfOf({ view }: Pick<Scene, 'view'>, host: LabHost): StatusDocument['self'] {
  const status = view.get(host.index)
  if (status === undefined) throw new Error(`${host.name} did not answer before the step`)
  return status.self
}
