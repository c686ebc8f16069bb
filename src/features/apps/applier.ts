/**
 * Defines the interface for checking whether the manifest controller of k3s or k0s (the applier) applied a manifest.
 */
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'
import type { ManifestContent } from './manifest-content.ts'
import type { Verdict } from './refusals.ts'

/** The input for one check of a manifest whose current version is in this server's manifest directory. */
export interface ManifestCheck {
  readonly api: Requests
  readonly node: string
  /** Whether this server is the leader. Only the leader is guaranteed to have the latest version of the manifest. */
  readonly isLeader: boolean
  /** The name of the manifest's Addon (k3s) or stack (k0s). */
  readonly owner: string
  readonly sha256: string
  /** When the file was written, in milliseconds since 1970. */
  readonly writtenAt: number
  content(): Promise<ManifestContent>
  /**
   * Returns how long k3s or k0s has made no progress on the manifest. Passing a different `stage` restarts the timer.
   */
  stalledMs(stage: string): number
  /** Updates the manifest file's mtime, at most once per minute, so that k3s or k0s tries to apply it again. */
  touch(): Promise<void>
}

export type ReadApplier = (check: ManifestCheck) => Promise<Verdict>

/** Limits the dry runs per check, because each one is an API request and only the first errors are shown. */
export const DRY_RUNS_MAX = 20
