/** The types that the steps of an app deployment share. */
import type { AppArchive } from '../../../core/kubernetes/app-archives.ts'
import type { AppObject, AppReport, ReleaseReport } from '../app-report.ts'
import type { AppOptions } from './app-options.ts'
import type { ChartPreview } from './charts/preview.ts'

/** What the cluster has under an app's name. */
export interface InstalledAppState {
  readonly name: string
  readonly installedApp: AppReport | undefined
  readonly otherApps: readonly AppReport[]
  /** Whether Kubernetes has objects of an earlier app with this name. Null if no server can tell. */
  readonly hasLeftovers: boolean | null
  readonly archives: readonly AppArchive[]
}

/** What an app is to become. */
export interface AppTarget {
  readonly text: string
  readonly objects: readonly AppObject[]
  /** Describes the content for the result, such as "3 objects". */
  readonly summary: string
  /** What the user must confirm if the manifest changes. */
  readonly warnings?: readonly string[]
  /** The namespace to create if it is missing. */
  readonly namespace?: string | undefined
  readonly chart?: ChartPreview & { readonly name: string; readonly release: ReleaseReport }
}

export interface DeployOptions extends AppOptions {
  readonly namespace?: string | undefined
  readonly isRollback?: true
  readonly allowEmptyVolumes?: true
  readonly wait?: true
  readonly image?: readonly string[]
}
