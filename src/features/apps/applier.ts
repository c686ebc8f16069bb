/**
 * Defines the interface for checking whether the manifest controller of k3s or k0s (the applier) applied a manifest.
 */
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import type { ManifestContent } from './manifest-content.ts'
import type { ApplyVerdict } from './refusals.ts'

/** The inputs for checking whether k3s or k0s has applied a manifest file that this server has written. */
export interface ManifestCheck {
  readonly api: ApiRequester
  readonly node: string
  /** Whether this server is the leader. Only the leader is guaranteed to have the latest version of the manifest. */
  readonly isLeader: boolean
  /** The name of the manifest's Addon (k3s) or stack (k0s). */
  readonly owner: string
  readonly sha256: string
  /** When the file was written, in milliseconds since 1970. */
  readonly writtenAt: number
  content(): Promise<ManifestContent>
  /** Returns how long applying the manifest has been stuck at `stage`. The timer restarts when `stage` changes. */
  stalledMs(stage: string): number
  /** Updates the manifest file's mtime, at most once per minute, so that k3s or k0s tries to apply it again. */
  touch(): Promise<void>
}

export type ReadApplyVerdict = (check: ManifestCheck) => Promise<ApplyVerdict>

/** Limits the dry runs per check, because each one is an API request and only the first errors are shown. */
export const DRY_RUNS_MAX = 20
