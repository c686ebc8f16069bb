/** The core's configuration. `cluster` enters the plan at founding, and from then on the plan wins. */

import type * as z from 'zod'
import type { clusterSettingsSchema } from '../plan/genesis.ts'
import { type Digest, type NodeId, nodeId } from './ids.ts'

/** With a datastore of their own. */
export type KubernetesKind = 'k3s' | 'k0s'
export type DistributionKind = KubernetesKind | 'etcd' | 'none'
export type ServerTarget = 'auto' | 1 | 3 | 5 | 7
export type VpnMode = 'wireguard' | 'none'

export type ClusterSettings = Readonly<z.infer<typeof clusterSettingsSchema>>

/** Of operators and readers together. */
export const KEYS_MAX = 16

/** People write both kinds of keys in one list, those of readers with this in front. */
const READER = 'reader:'

export interface AuthorizedKeys {
  readonly operators: readonly NodeId[]
  readonly readers: readonly NodeId[]
}

type KeySettings = Pick<ClusterSettings, 'operators' | 'readers'>

export function readKeys(words: readonly NodeId[]): KeySettings {
  const readers = words.flatMap((word) =>
    word.startsWith(READER) && word !== READER ? [nodeId(word.slice(READER.length))] : [],
  )
  return {
    operators: words.filter((word) => !word.startsWith(READER)),
    ...(readers.length > 0 && { readers }),
  }
}

export const writtenKeys = ({ operators, readers = [] }: KeySettings): readonly NodeId[] => [
  ...operators,
  ...readers.map((key) => nodeId(`${READER}${key}`)),
]

/** 15 minutes: after a reboot or a power cut, machines are back by then, or not soon. */
export const MEMBERSHIP_DEFAULTS: Pick<ClusterSettings, 'promote' | 'replaceAfterMs' | 'operators'> = {
  promote: 'founders',
  replaceAfterMs: 15 * 60_000,
  operators: [],
}

export interface Settings {
  /** A DNS label. */
  readonly network: string
  /** Derived from the token; not secret. */
  readonly networkId: Digest
  /** Machines on the first day, 1…512. */
  readonly expect: number
  /** The only genesis that a pinned token joins. */
  readonly pin: Digest | null
  /** How long a founding waits for one more machine. */
  readonly settleMs: number
  /** If set, only these nodes may found (rule 9). */
  readonly founders: readonly NodeId[] | null
  /** `never`: such a machine stands in no founding either, because whoever founds must be able to serve. */
  readonly serverPreference: 'prefer' | 'neutral' | 'avoid' | 'never'
  /** Take part although the state directory does not survive a reboot (labs). */
  readonly allowEphemeral: boolean
  readonly cluster: ClusterSettings
  /** Those of `cluster` that this machine's files leave to their defaults, such as `k3s.server.args`. */
  readonly unsaid?: readonly string[]
}

export const isKubernetes = (kind: DistributionKind): kind is KubernetesKind =>
  kind === 'k3s' || kind === 'k0s'
