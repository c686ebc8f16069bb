/**
 * Parses arguments as k3s and k0s do, and lists the flags and variables that muster reserves. The same list is checked
 * when the configuration is read and when the distribution starts, so the two checks agree.
 */
import type { KubernetesKind } from '../base/settings.ts'

export interface Flag {
  /** The flag's long name, without leading dashes. */
  readonly name: string
  readonly value: string | null
}

/** Parses `--name=value`, `--name value`, `-n value` and `--name`. Other arguments are skipped. */
export function parseFlags(args: readonly string[], letters: Readonly<Record<string, string>>): Flag[] {
  const flags: Flag[] = []
  for (const [i, word] of args.entries()) {
    const match = /^--?([A-Za-z][A-Za-z0-9-]*)(?:=([\s\S]*))?$/.exec(word)
    const [, short] = match ?? []
    if (match === null || short === undefined) continue
    const next = args[i + 1]
    const value = match[2] ?? (next === undefined || next.startsWith('-') ? null : next)
    flags.push({ name: letters[short] ?? short, value })
  }
  return flags
}

const JOIN_REASON = 'muster decides which server initialises the cluster, and who joins it'
const TOKENS = (program: string): string => `muster makes the tokens of ${program}, and keeps them secret`
const CONFIG = (program: string): string => `muster writes the configuration of ${program}`
const PLAN_REASON = 'muster sets it from the cluster’s plan'
const RESTORE = 'only an operator may reset a datastore'
const CONTROL_PLANE_REASON = 'with muster, every server runs the whole control plane'
const PORTS = 'muster needs the default port'
const BIND_REASON = 'the API server must listen on both the loopback and the mesh address'
const DATA = 'use muster.distribution.data_dir instead'
const DATABASE = 'use muster.distribution.external_db instead, which is kept secret'
const RULES = 'use muster.distribution.rules instead'

/** Maps a reserved flag or variable name to the reason why users cannot set it, or to the setting to use instead. */
type Reasons = Readonly<Record<string, string>>

interface ReservedNames {
  readonly letters: Readonly<Record<string, string>>
  /**
   * The flags that determine the cluster's identity and this machine's role. Users cannot set these flags, because
   * overriding muster's values could create a second cluster.
   */
  readonly flags: Reasons
  readonly variables: Reasons
  /** The k3s or k0s flags that are rejected in configuration files, mostly because muster has a setting for them. */
  readonly keys: Reasons
}

export const RESERVED: Readonly<Record<KubernetesKind, ReservedNames>> = {
  k3s: {
    letters: { c: 'config', d: 'data-dir', i: 'node-ip', o: 'write-kubeconfig', s: 'server', t: 'token' },
    flags: {
      'advertise-address': PLAN_REASON,
      'agent-token': TOKENS('k3s'),
      'agent-token-file': TOKENS('k3s'),
      'cluster-init': JOIN_REASON,
      'cluster-reset': RESTORE,
      'cluster-reset-restore-path': RESTORE,
      config: CONFIG('k3s'),
      'data-dir': DATA,
      'datastore-endpoint': DATABASE,
      'disable-apiserver': CONTROL_PLANE_REASON,
      'disable-controller-manager': CONTROL_PLANE_REASON,
      'disable-etcd': CONTROL_PLANE_REASON,
      'https-listen-port': PORTS,
      'lb-server-port': PORTS,
      'node-ip': PLAN_REASON,
      'node-name': PLAN_REASON,
      server: JOIN_REASON,
      'supervisor-port': PORTS,
      token: TOKENS('k3s'),
      'token-file': TOKENS('k3s'),
      'with-node-id': PLAN_REASON,
    },
    variables: {
      K3S_AGENT_TOKEN: TOKENS('k3s'),
      K3S_AGENT_TOKEN_FILE: TOKENS('k3s'),
      K3S_CLUSTER_INIT: JOIN_REASON,
      K3S_CLUSTER_RESET: RESTORE,
      K3S_CLUSTER_SECRET: TOKENS('k3s'),
      K3S_CONFIG_FILE: CONFIG('k3s'),
      K3S_DATASTORE_ENDPOINT: DATABASE,
      K3S_DATA_DIR: DATA,
      K3S_LB_SERVER_PORT: PORTS,
      K3S_NODE_NAME: PLAN_REASON,
      K3S_SUPERVISOR_PORT: PORTS,
      K3S_TOKEN: TOKENS('k3s'),
      K3S_TOKEN_FILE: TOKENS('k3s'),
      K3S_URL: JOIN_REASON,
    },
    keys: {
      'bind-address': BIND_REASON,
      'disable-scheduler': CONTROL_PLANE_REASON,
      'embedded-registry': 'use muster.distribution.registry instead',
      'flannel-backend': 'use muster.distribution.flannel instead',
      'flannel-iface': PLAN_REASON,
    },
  },
  k0s: {
    // Maps the one-letter flags of k0s to their long names, as defined in its pkg/config/cli.go.
    letters: { c: 'config', l: 'logging', d: 'debug', v: 'verbose' },
    flags: {
      config: CONFIG('k0s'),
      'data-dir': DATA,
      'disable-components=control-api': 'other nodes join through it',
      'init-only': JOIN_REASON,
      'kubelet-root-dir': `it is in the data directory: ${DATA}`,
      labels: RULES,
      single: JOIN_REASON,
      taints: RULES,
      'token-file': TOKENS('k0s'),
    },
    variables: { K0S_TOKEN: TOKENS('k0s') },
    keys: {},
  },
}

/** The reserved kubelet flags, which k0s would pass on from `--kubelet-extra-args`. */
const RESERVED_OF_KUBELET: Reasons = { 'hostname-override': PLAN_REASON, 'node-ip': PLAN_REASON }

const KUBELET = '--kubelet-extra-args'

export interface SplitArguments {
  readonly own: readonly string[]
  /** The values of `--kubelet-extra-args`. k0s uses only one such flag, so muster merges all values into one. */
  readonly kubelet: readonly string[]
}

export function splitKubeletArguments(args: readonly string[]): SplitArguments {
  const own: string[] = []
  const kubelet: string[] = []
  const left = [...args]
  for (let word = left.shift(); word !== undefined; word = left.shift()) {
    if (word === KUBELET) kubelet.push(left.shift() ?? '')
    else if (word.startsWith(`${KUBELET}=`)) kubelet.push(word.slice(KUBELET.length + 1))
    else own.push(word)
  }
  return { own, kubelet: kubelet.filter((text) => text !== '') }
}

export interface ReservedWord {
  readonly name: string
  readonly why: string
}

/** Expands `--flag=a,b` to `flag`, `flag=a` and `flag=b`, so that a single value of a flag can be forbidden. */
const withValues = ({ name, value }: Flag): { readonly name: string }[] => [
  { name },
  ...(value?.split(',') ?? []).map((one) => ({ name: `${name}=${one}` })),
]

export function reservedFlag(kind: KubernetesKind, args: readonly string[]): ReservedWord | null {
  const { letters, flags } = RESERVED[kind]
  const { own, kubelet } = kind === 'k0s' ? splitKubeletArguments(args) : { own: args, kubelet: [] }
  const words = kubelet.flatMap((text) => text.split(/\s+/))
  return (
    firstOf(parseFlags(own, letters).flatMap(withValues), flags) ??
    firstOf(parseFlags(words, {}), RESERVED_OF_KUBELET)
  )
}

/** Checks whether a kubelet argument such as `node-ip=…` is reserved. Leading dashes are optional. */
export const reservedOfKubelet = (argument: string): ReservedWord | null =>
  firstOf(parseFlags([`--${argument.replace(/^-+/, '')}`], {}), RESERVED_OF_KUBELET)

export const reservedVariable = (
  kind: KubernetesKind,
  env: Readonly<Record<string, unknown>>,
): ReservedWord | null =>
  firstOf(
    Object.keys(env).map((name) => ({ name })),
    RESERVED[kind].variables,
  )

/** Returns why muster's configuration must not contain the flag, or null if the flag is allowed. */
export function reservedReason(kind: KubernetesKind, flag: string): string | null {
  const { flags, keys } = RESERVED[kind]
  return firstOf([{ name: flag }], { ...flags, ...keys })?.why ?? null
}

function firstOf(found: readonly { readonly name: string }[], reasons: Reasons): ReservedWord | null {
  for (const { name } of found) {
    const why = Object.hasOwn(reasons, name) ? reasons[name] : undefined
    if (why !== undefined) return { name, why }
  }
  return null
}
