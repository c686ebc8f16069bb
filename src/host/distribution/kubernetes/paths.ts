import type { KubernetesKind } from '../../../core/base/settings.ts'
import type { ProgramInfo } from './program/program-info.ts'

export const API_PORT = 6443
export const ETCD_CLIENT_PORT = 2379
export const ETCD_PEER_PORT = 2380

export const PATH = process.env.PATH ?? '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

export type NodeRole = 'server' | 'agent'

export const DEFAULT_DATA_DIRECTORY: Readonly<Record<KubernetesKind, string>> = {
  k3s: '/var/lib/rancher/k3s',
  k0s: '/var/lib/k0s',
}

export interface KubernetesPaths {
  readonly program: ProgramInfo
  /** muster's own. */
  readonly state: string
  /** muster's own, in /run. */
  readonly run: string
  /** The program's `data-dir`. */
  readonly data: string
  /** What makes a machine a server: datastore, CA keys, tokens. Moved aside as a whole. */
  readonly server: string
  /** etcd's `data-dir`. */
  readonly etcd: string
  readonly marker: string
  readonly images: string
  readonly manifests: string
  readonly config: string
  /** Where muster installed it. */
  readonly binary: string
  readonly log: string
}

export interface PathOptions {
  readonly directory: string
  readonly runDirectory: string
  readonly root: string
  readonly dataDirectory: string
  readonly binDirectory: string | null
}

export const serverUrl = (address: string, port = API_PORT): string =>
  `https://${address.includes(':') ? `[${address}]` : address}:${port}`
