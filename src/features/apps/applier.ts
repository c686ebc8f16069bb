/** What differs between k3s and k0s when muster reads back what became of a manifest. */
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'
import type { ManifestContent } from './manifest-content.ts'
import type { Verdict } from './refusals.ts'

/** One look at a manifest whose present text lies in this server's folder. */
export interface Look {
  readonly api: Requests
  readonly node: string
  /** Only the leader is sure to have the newest text. */
  readonly isLeader: boolean
  /** What k3s calls the Addon, and k0s the stack. */
  readonly owner: string
  readonly sha256: string
  /** When the file was written, in milliseconds since 1970. */
  readonly writtenAt: number
  content(): Promise<ManifestContent>
  /** For how many milliseconds the applier has been at this stage. Another stage starts at 0. */
  stalledMs(stage: string): number
  /** Has the applier try again. It does nothing if the last time was within a minute. */
  touch(): Promise<void>
}

export type ReadApplier = (look: Look) => Promise<Verdict>

/** More refusals than these are not read by anybody, and each is a request. */
export const DRY_RUNS_MAX = 20
