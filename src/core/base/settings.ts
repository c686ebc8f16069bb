/** The core's configuration. `cluster` enters the plan at founding, and from then on the plan wins. */

import type { KubernetesSettings } from '../kubernetes/settings.ts'
import { type Digest, type NodeId, nodeId } from './ids.ts'

/** With a datastore of their own. */
export type KubernetesKind = 'k3s' | 'k0s'
export type DistributionKind = KubernetesKind | 'etcd' | 'none'
export type ServerTarget = 'auto' | 1 | 3 | 5 | 7
export type VpnMode = 'wireguard' | 'none'

export interface ClusterSettings {
  readonly servers: ServerTarget
  readonly admission: 'open' | 'approve'
  /** Agents that may become servers without a person. */
  readonly promote: 'founders' | 'any'
  /** 0: never without a person. */
  readonly replaceAfterMs: number
  /** Ed25519 public keys, as peer IDs. With `reader:` in front one may only look. */
  readonly operators: readonly NodeId[]
  /** 1…4096. */
  readonly maxNodes: number
  readonly vpnMode: VpnMode
  /** IPv4, /8…/24. */
  readonly vpnCidr: string
  readonly distribution: DistributionKind
  /** Null for neither. Stored plans keep the name from before k0s. */
  readonly k3s: KubernetesSettings | null
  /** One server at a time holds it. Absent if there is none, as in stored plans. */
  readonly address?: string | undefined
}

const READER = 'reader:'

export interface AuthorizedKeys {
  readonly operators: readonly NodeId[]
  readonly readers: readonly NodeId[]
}

export const authorizedKeysIn = ({ operators }: Pick<ClusterSettings, 'operators'>): AuthorizedKeys => ({
  operators: operators.filter((word) => !word.startsWith(READER)),
  readers: operators.flatMap((word) => (word.startsWith(READER) ? [nodeId(word.slice(READER.length))] : [])),
})

/** Plans have both in one list: a release without readers takes `reader:…` for a key that nobody has. */
export const authorizedKeysSetting = ({ operators, readers }: AuthorizedKeys): readonly NodeId[] => [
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
