/** The types that describe Kairos' configuration keys. */
import type { ProblemCode } from '../../core/base/problem.ts'
import type { ServerTarget, VpnMode } from '../../core/base/settings.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'

/** The k3s arguments and environment from a Kairos block. A null field is not set. */
export interface KairosArguments {
  args: readonly string[] | null
  env: Readonly<Record<string, string>> | null
  replaceArgs: boolean | null
  replaceEnv: boolean | null
}

export interface KairosK3s {
  readonly server: KairosArguments
  /** The `k3s-agent:` block of a Kairos configuration. Its arguments apply only if `enabled` is true. */
  readonly agent: KairosArguments & { enabled: boolean }
  registry: boolean | null
  externalDb: string | null
  externalDbKey: string
  flannel: KubernetesSettings['flannel'] | null
  dataDirectory: string | null
  readonly kubevip: {
    eip: string | null
    enabled: boolean | null
    staticPod: boolean | null
    interface: string | null
    version: string | null
    image: string | null
  }
}

/** The Kairos configuration, translated to muster settings. A null field is not set. */
export interface KairosDraft {
  token: string | null
  /** The raw `p2p.network_id`. It is converted to a DNS label to form the network name. */
  networkId: string | null
  /**
   * How many machines to wait for before forming the cluster, and the Kairos key from which that number was derived.
   */
  expect: { readonly count: number; readonly isFrom: 'minimum_nodes' | 'master_nodes' | 'default' } | null
  servers: ServerTarget | null
  vpnMode: VpnMode | null
  dht: boolean | null
  /** Whether the file explicitly enables the DHT that Kairos uses to discover machines over the internet. */
  isDhtExplicit: boolean
  writesHostNames: boolean | null
  serverPreference: 'prefer' | null
  isAgent: boolean
  readonly k3s: KairosK3s
  /** The Kubernetes distribution that Kairos would start. */
  kind: 'k3s' | 'k0s' | null
}

export type Warn = (code: ProblemCode, message: string, hint: string) => void

export interface KairosEntry {
  readonly key: string
  /** The equivalent key under `muster:`, which takes precedence over this Kairos key. */
  readonly musterKey: string | null
  /** Whether this Kairos key has no effect, as with `k3s-agent.args` while `k3s-agent.enabled` is false. */
  isInactive?(draft: KairosDraft): boolean
  validate(value: unknown): string | null
  /** Translates the Kairos key's value to muster settings in `draft`. `value` is undefined if the key is not set. */
  apply(value: unknown, draft: KairosDraft, warn: Warn): void
}
