/**
 * Lists the flags and variables that muster reserves. The same list is checked when the configuration is read and when
 * the distribution starts, so the two checks agree.
 */
import type { KubernetesKind } from '../base/settings.ts'
import { K3S_SHORT_FLAGS } from './k3s-flags.ts'
import { k3sSettings } from './k3s-settings.ts'

export interface Flag {
  /** The flag's long name, without leading dashes. */
  readonly name: string
  readonly value: string | null
}

/**
 * Parses `--name=value`, `--name value`, `-n value` and `--name`, and skips other arguments. It serves k0s, the kubelet
 * and the conversion of Kairos' arguments. What k3s makes of its arguments is in k3s-settings.ts.
 */
export function parseFlags(args: readonly string[], shortFlags: Readonly<Record<string, string>>): Flag[] {
  const flags: Flag[] = []
  for (const [index, arg] of args.entries()) {
    const match = /^--?([A-Za-z][A-Za-z0-9-]*)(?:=([\s\S]*))?$/.exec(arg)
    const [, writtenName] = match ?? []
    if (match === null || writtenName === undefined) continue

    const nextArg = args[index + 1]
    const value = match[2] ?? (nextArg === undefined || nextArg.startsWith('-') ? null : nextArg)
    flags.push({ name: shortFlags[writtenName] ?? writtenName, value })
  }
  return flags
}

const JOIN_REASON = 'muster decides which server initialises the cluster, and who joins it'

const tokenReason = (distribution: string): string =>
  `muster makes the tokens of ${distribution}, and keeps them secret`

const configReason = (distribution: string): string => `muster writes the configuration of ${distribution}`
const PLAN_REASON = 'muster sets it from the cluster’s plan'
const RESET_REASON = 'only an operator may reset a datastore'
const CONTROL_PLANE_REASON = 'with muster, every server runs the whole control plane'
const PORT_REASON = 'muster needs the default port'
const BIND_REASON = 'the API server must listen on both the loopback and the mesh address'
const VPN_REASON = 'it would replace the addresses that muster gives to the nodes'
const DATA_DIR_HINT = 'use muster.distribution.data_dir instead'
const EXTERNAL_DB_HINT = 'use muster.distribution.external_db instead, which is kept secret'
const RULES_HINT = 'use muster.distribution.rules instead'

/** Maps a reserved flag or variable name to the reason why users cannot set it, or to the setting to use instead. */
type Reasons = Readonly<Record<string, string>>

interface ReservedNames {
  /** Maps one-letter flags to their long names. */
  readonly shortFlags: Readonly<Record<string, string>>
  /**
   * The flags that determine the cluster's identity and this machine's role. Users cannot set these flags, because
   * overriding muster's values could create a second cluster.
   */
  readonly flags: Reasons
  readonly variables: Reasons
  /** The k3s or k0s flags that are rejected in configuration files, mostly because muster has a setting for them. */
  readonly keys: Reasons
}

export const RESERVED_NAMES: Readonly<Record<KubernetesKind, ReservedNames>> = {
  k3s: {
    shortFlags: Object.fromEntries(K3S_SHORT_FLAGS),
    flags: {
      'advertise-address': PLAN_REASON,
      'agent-token': tokenReason('k3s'),
      'agent-token-file': tokenReason('k3s'),
      'cluster-init': JOIN_REASON,
      'cluster-reset': RESET_REASON,
      'cluster-reset-restore-path': RESET_REASON,
      config: configReason('k3s'),
      'data-dir': DATA_DIR_HINT,
      'datastore-endpoint': EXTERNAL_DB_HINT,
      'disable-apiserver': CONTROL_PLANE_REASON,
      'disable-controller-manager': CONTROL_PLANE_REASON,
      'disable-etcd': CONTROL_PLANE_REASON,
      'https-listen-port': PORT_REASON,
      'lb-server-port': PORT_REASON,
      'node-ip': PLAN_REASON,
      'node-name': PLAN_REASON,
      server: JOIN_REASON,
      'supervisor-port': PORT_REASON,
      token: tokenReason('k3s'),
      'token-file': tokenReason('k3s'),
      'with-node-id': PLAN_REASON,
    },
    variables: {
      K3S_AGENT_TOKEN: tokenReason('k3s'),
      K3S_AGENT_TOKEN_FILE: tokenReason('k3s'),
      K3S_CLUSTER_INIT: JOIN_REASON,
      K3S_CLUSTER_RESET: RESET_REASON,
      K3S_CLUSTER_SECRET: tokenReason('k3s'),
      K3S_CONFIG_FILE: configReason('k3s'),
      K3S_DATASTORE_ENDPOINT: EXTERNAL_DB_HINT,
      K3S_DATA_DIR: DATA_DIR_HINT,
      K3S_LB_SERVER_PORT: PORT_REASON,
      K3S_NODE_NAME: PLAN_REASON,
      K3S_SUPERVISOR_PORT: PORT_REASON,
      K3S_TOKEN: tokenReason('k3s'),
      K3S_TOKEN_FILE: tokenReason('k3s'),
      K3S_URL: JOIN_REASON,
    },
    keys: {
      'bind-address': BIND_REASON,
      'disable-scheduler': CONTROL_PLANE_REASON,
      'embedded-registry': 'use muster.distribution.registry instead',
      'flannel-backend': 'use muster.distribution.flannel instead',
      'flannel-iface': 'pod traffic would leave the encrypted mesh',
      rootless: 'muster runs k3s as root',
      'vpn-auth': VPN_REASON,
      'vpn-auth-file': VPN_REASON,
    },
  },
  k0s: {
    // Maps the one-letter flags of k0s to their long names, as defined in its pkg/config/cli.go.
    shortFlags: { c: 'config', l: 'logging', d: 'debug', v: 'verbose' },
    flags: {
      config: configReason('k0s'),
      'data-dir': DATA_DIR_HINT,
      'disable-components=control-api': 'other nodes join through it',
      'init-only': JOIN_REASON,
      'kubelet-root-dir': `it is in the data directory: ${DATA_DIR_HINT}`,
      labels: RULES_HINT,
      single: JOIN_REASON,
      taints: RULES_HINT,
      'token-file': tokenReason('k0s'),
    },
    variables: { K0S_TOKEN: tokenReason('k0s') },
    keys: {},
  },
}

/** The reserved kubelet flags, which k0s would pass on from `--kubelet-extra-args`. */
const RESERVED_KUBELET_FLAGS: Reasons = { 'hostname-override': PLAN_REASON, 'node-ip': PLAN_REASON }

const RANGE_HINT = 'use --cluster-cidr or --service-cidr instead'
const RESERVED_CONTROLLER_FLAGS: Reasons = {
  'cluster-cidr': RANGE_HINT,
  'service-cluster-ip-range': RANGE_HINT,
}

/** For each k3s flag that passes arguments to a component, the arguments that would override what muster relies on. */
const RESERVED_COMPONENT_FLAGS = new Map<string, Reasons>([
  ['kubelet-arg', RESERVED_KUBELET_FLAGS],
  ['kube-proxy-arg', { 'cluster-cidr': RANGE_HINT, 'hostname-override': PLAN_REASON }],
  ['kube-controller-manager-arg', RESERVED_CONTROLLER_FLAGS],
  ['kube-controller-arg', RESERVED_CONTROLLER_FLAGS],
  [
    'kube-apiserver-arg',
    {
      'advertise-address': PLAN_REASON,
      'etcd-servers': EXTERNAL_DB_HINT,
      'secure-port': PORT_REASON,
      'service-cluster-ip-range': RANGE_HINT,
    },
  ],
  [
    'etcd-arg',
    {
      'advertise-client-urls': PLAN_REASON,
      'data-dir': DATA_DIR_HINT,
      'force-new-cluster': RESET_REASON,
      'initial-advertise-peer-urls': PLAN_REASON,
      'initial-cluster': JOIN_REASON,
      'initial-cluster-state': JOIN_REASON,
      name: PLAN_REASON,
      'wal-dir': DATA_DIR_HINT,
    },
  ],
])

export const reservedComponentReason = (flag: string, name: string): string | null =>
  findReserved([{ name }], RESERVED_COMPONENT_FLAGS.get(flag) ?? {})?.why ?? null

const KUBELET_ARGS_FLAG = '--kubelet-extra-args'

export interface SplitArguments {
  readonly k0s: readonly string[]
  /** The values of `--kubelet-extra-args`. k0s uses only one such flag, so muster merges all values into one. */
  readonly kubelet: readonly string[]
}

export function splitKubeletArguments(args: readonly string[]): SplitArguments {
  const k0sArgs: string[] = []
  const kubeletArgs: string[] = []
  const remainingArgs = [...args]

  for (let arg = remainingArgs.shift(); arg !== undefined; arg = remainingArgs.shift()) {
    if (arg === KUBELET_ARGS_FLAG) {
      kubeletArgs.push(remainingArgs.shift() ?? '')
    } else if (arg.startsWith(`${KUBELET_ARGS_FLAG}=`)) {
      kubeletArgs.push(arg.slice(KUBELET_ARGS_FLAG.length + 1))
    } else {
      k0sArgs.push(arg)
    }
  }

  return { k0s: k0sArgs, kubelet: kubeletArgs.filter((text) => text !== '') }
}

export interface ReservedName {
  readonly name: string
  readonly why: string
}

/** Expands `--flag=a,b` to `flag`, `flag=a` and `flag=b`, so that a single value of a flag can be forbidden. */
const withValues = ({ name, value }: Flag): { readonly name: string }[] => [
  { name },
  ...(value?.split(',') ?? []).map((listItem) => ({ name: `${name}=${listItem}` })),
]

export function firstReservedFlag(kind: KubernetesKind, args: readonly string[]): ReservedName | null {
  const { shortFlags, flags } = RESERVED_NAMES[kind]
  if (kind === 'k3s') {
    const { assignments, mistakes } = k3sSettings({ role: 'server', args })
    return findReserved(
      [...assignments, ...mistakes].map(({ flag }) => ({ name: flag ?? '' })),
      flags,
    )
  }

  const { k0s: distributionArgs, kubelet: kubeletArgs } = splitKubeletArguments(args)
  const kubeletWords = kubeletArgs.flatMap((text) => text.split(/\s+/))

  return (
    findReserved(parseFlags(distributionArgs, shortFlags).flatMap(withValues), flags) ??
    findReserved(parseFlags(kubeletWords, {}), RESERVED_KUBELET_FLAGS)
  )
}

export const firstReservedVariable = (
  kind: KubernetesKind,
  env: Readonly<Record<string, unknown>>,
): ReservedName | null =>
  findReserved(
    Object.keys(env).map((name) => ({ name })),
    RESERVED_NAMES[kind].variables,
  )

/** Returns why muster's configuration must not contain the flag, or null if the flag is allowed. */
export function reservedReason(kind: KubernetesKind, flag: string): string | null {
  const { flags, keys } = RESERVED_NAMES[kind]
  return findReserved([{ name: flag }], { ...flags, ...keys })?.why ?? null
}

function findReserved(
  candidates: readonly { readonly name: string }[],
  reasons: Reasons,
): ReservedName | null {
  for (const { name } of candidates) {
    const reason = Object.hasOwn(reasons, name) ? reasons[name] : undefined
    if (reason !== undefined) return { name, why: reason }
  }
  return null
}
