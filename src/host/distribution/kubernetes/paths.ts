/** Defines the ports and paths that k3s and k0s have in common. */
import type { KubernetesKind } from '../../../core/base/settings.ts'
import type { BinaryInfo } from './binary/binary-info.ts'

export const API_PORT = 6443
export const ETCD_CLIENT_PORT = 2379
export const ETCD_PEER_PORT = 2380
export const KUBELET_PORT = 10_250

export const SEARCH_PATH = process.env.PATH ?? '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

export const DEFAULT_DATA_DIRECTORY: Readonly<Record<KubernetesKind, string>> = {
  k3s: '/var/lib/rancher/k3s',
  k0s: '/var/lib/k0s',
}

export interface KubernetesPaths {
  readonly binaryInfo: BinaryInfo
  /** muster's persistent state directory for this distribution. */
  readonly state: string
  /** muster's runtime directory for this distribution, under /run. */
  readonly run: string
  /** The `data-dir` of k3s or k0s. */
  readonly data: string
  /** The directory with a server's datastore, CA keys and tokens, which are always moved aside together. */
  readonly server: string
  /** The path of etcd's data directory. */
  readonly etcd: string
  readonly marker: string
  readonly images: string
  readonly manifests: string
  readonly config: string
  /** The machine's /etc. */
  readonly etc: string
  /** The path at which muster installs a downloaded k3s or k0s binary. */
  readonly binary: string
  readonly log: string
}

/** Where containerd keeps the images, within the data directory. */
export const IMAGE_FOLDER = { k3s: 'agent/containerd', k0s: 'containerd' } as const

export interface PathOptions {
  readonly directory: string
  readonly runDirectory: string
  readonly root: string
  readonly dataDirectory: string
  readonly binDirectory: string | null
}

export const serverUrl = (address: string, port = API_PORT): string =>
  `https://${address.includes(':') ? `[${address}]` : address}:${port}`
