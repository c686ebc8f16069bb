/** The types that the parts of the backup feature share. */

import type { BackupSettings } from '../../config/local/backups.ts'
import type { Digest, NodeId } from '../../core/base/ids.ts'
import type { Token } from '../../core/base/token.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { Distribution } from '../../host/distribution/reconciler/reconciler.ts'
import type { Content } from '../../host/downloads/content.ts'
import type { CheckedBackup } from './backup-file.ts'
import type { LastRestore } from './core/last-restore.ts'
import type { ClusterSetup, UploadedImage } from './core/setup.ts'
import type { ListedBackup } from './list-backups.ts'
import type { S3Target } from './s3-target.ts'
import type { OtherSettings, VolumeIndex } from './saved-settings.ts'
import type { Takeover } from './takeover.ts'

export interface BackupCluster {
  readonly id: Digest
  readonly network: string
  readonly kind: 'etcd' | 'k3s' | 'k0s'
  readonly self: { readonly id: NodeId; readonly name: string }
  readonly setup: ClusterSetup
  readonly lastRestore: LastRestore | null
  readonly isReady: boolean
  readonly isRestoring: boolean
  readonly isTokenRotated: boolean
  readonly hasManagedDatastore: boolean
  readonly isBootstrapMember: boolean
  /** All servers, including this machine if it is a server. */
  readonly servers: readonly { readonly id: NodeId; readonly name: string; readonly alive: boolean }[]
}

export interface BackupOptions extends Pick<FeatureContext, 'origin' | 'isNew' | 'clock' | 'log' | 'count'> {
  readonly directory: string
  readonly settings: Omit<BackupSettings, 's3'>
  /** Returns the bucket in effect, which can change while the daemon runs. */
  bucket(): S3Target | null
  readonly distribution: Pick<Distribution, 'save' | 'checkBackup'>
  /** The file store that holds the manifests. */
  readonly content: Pick<Content, 'find' | 'ensure' | 'adoptLocal' | 'hideFromAgents'>
  /** The bandwidth limit for transfers to other servers. */
  readonly bytesPerSecond: number | null
  /** Returns the cluster to back up, or null if this machine is not in a cluster that has a datastore. */
  cluster(): BackupCluster | null
  /** Returns the current network token (null if this machine does not know it), followed by the earlier ones that it knows. */
  tokens(): readonly [Token | null, ...Token[]]
  volumeIndex?(): Promise<VolumeIndex | undefined>
  otherSettings?(): OtherSettings
}

export interface SavedBackup extends ListedBackup {
  /** The reachable servers and the external destinations that did not get a copy. */
  readonly missing: readonly { readonly name: string; readonly why: string; readonly hint: string }[]
}

export interface RestorableBackup extends CheckedBackup {
  /**
   * How restoring this backup would change the cluster's manifests. Null if the cluster runs etcd without Kubernetes.
   */
  readonly takeover: Takeover | null
}

export interface RecoverableBackup extends RestorableBackup {
  /** The cluster settings and list of uploaded images at the time of the backup. Null for backups of 0.3.0 or older. */
  readonly setup: ClusterSetup | null
  readonly otherSettings: OtherSettings
  readonly volumes?: VolumeIndex | undefined
  /** The container image archives of the backup that could not be copied to this machine, each with the reason. */
  readonly lostImages: readonly (UploadedImage & { readonly why: string })[]
}
