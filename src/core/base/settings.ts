/**
 * Defines a node's settings. The `cluster` part is only the initial value for a new cluster; once the cluster has
 * formed, the settings in the replicated cluster state (the plan) apply.
 */

import type * as z from 'zod'
import type { clusterSettingsSchema } from '../plan/cluster-settings.ts'
import { type Digest, type NodeId, nodeId } from './ids.ts'

/** The supported Kubernetes distributions. Each one embeds its own datastore. */
export type KubernetesKind = 'k3s' | 'k0s'
export type DistributionKind = KubernetesKind | 'etcd' | 'none'
export type ServerTarget = 'auto' | 1 | 3 | 5 | 7
export type VpnMode = 'wireguard' | 'none'

export type ClusterSettings = Readonly<z.infer<typeof clusterSettingsSchema>>

/** The maximum number of operator keys and read-only keys combined. */
export const AUTHORIZED_KEYS_MAX = 16
/** The maximum length of a key's label. A history entry is limited to 256 characters, and also names the key. */
export const KEY_LABEL_LENGTH_MAX = 200

/** The prefix that marks a read-only key in the configuration's `operators` list. */
const READER_PREFIX = 'reader:'

export interface AuthorizedKeys {
  readonly operators: readonly NodeId[]
  readonly readers: readonly NodeId[]
}

type KeySettings = Pick<ClusterSettings, 'operators' | 'readers'>

/** Splits the configuration's `operators` list into operator keys and read-only keys. */
export function parseAuthorizedKeys(entries: readonly NodeId[]): KeySettings {
  const readers = entries.flatMap((entry) =>
    entry.startsWith(READER_PREFIX) && entry !== READER_PREFIX
      ? [nodeId(entry.slice(READER_PREFIX.length))]
      : [],
  )
  return {
    operators: entries.filter((entry) => !entry.startsWith(READER_PREFIX)),
    ...(readers.length > 0 && { readers }),
  }
}

/** Joins operator keys and read-only keys into the configuration's `operators` list. */
export const formatAuthorizedKeys = ({ operators, readers = [] }: KeySettings): readonly NodeId[] => [
  ...operators,
  ...readers.map((key) => nodeId(`${READER_PREFIX}${key}`)),
]

/** Servers are replaced after 15 minutes by default, which is enough time for a reboot or a short power cut. */
export const MEMBERSHIP_DEFAULTS: Pick<ClusterSettings, 'promote' | 'replaceAfterMs' | 'operators'> = {
  promote: 'founders',
  replaceAfterMs: 15 * 60_000,
  operators: [],
}

export interface Settings {
  /** The network's name, which is a DNS label. */
  readonly network: string
  /** The network's ID. It is derived from the token, but is not secret. */
  readonly networkId: Digest
  /** How many machines to wait for before forming the cluster, from 1 to 512. */
  readonly expect: number
  /** The ID of the only cluster that this node's token may join, or null if the token is not restricted. */
  readonly pin: Digest | null
  /** How long bootstrap waits for another machine to appear. */
  readonly settleMs: number
  /** If set, only these nodes may form the cluster (rule 9 of docs/protocol.md). */
  readonly founders: readonly NodeId[] | null
  /**
   * Whether this machine should become a server. With `never` it also does not propose a new cluster, because a
   * proposal must contain at least one server.
   */
  readonly serverPreference: 'prefer' | 'neutral' | 'avoid' | 'never'
  /** Lets the node participate even if its state directory does not survive a reboot. Intended for labs. */
  readonly allowEphemeral: boolean
  readonly cluster: ClusterSettings
  /** The paths of the cluster settings that the local configuration does not set, such as `k3s.server.args`. */
  readonly omittedKeys?: readonly string[]
}

export const isKubernetes = (kind: DistributionKind): kind is KubernetesKind =>
  kind === 'k3s' || kind === 'k0s'
