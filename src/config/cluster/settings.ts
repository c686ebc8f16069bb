/** Builds the bootstrap and cluster-wide settings from the merged configuration. */
import { SETTINGS, settingsWhere } from '../../core/base/setting-keys.ts'
import {
  type ClusterSettings,
  type DistributionKind,
  isKubernetes,
  MEMBERSHIP_DEFAULTS,
  parseAuthorizedKeys,
  type Settings,
} from '../../core/base/settings.ts'
import { deriveKeys } from '../../core/base/token.ts'
import { withoutUndefined } from '../../core/base/without-undefined.ts'
import { fromOldKubernetes, OLD_SETTINGS_VARIABLES } from '../../core/old-formats/settings.ts'
import { bootstrapQuorum } from '../../core/plan/genesis.ts'
import { addressCapacity } from '../../core/plan/mesh-addresses.ts'
import { type ConfigLocation, formatLocation, NO_LOCATION } from '../config-error.ts'
import { isKairosK3sKey } from '../kairos/kairos.ts'
import { CONFIG_DEFAULTS } from '../merging/schema.ts'
import { DISTRIBUTION_DEFAULTS } from './distribution.ts'
import { readK0sSettings } from './k0s.ts'
import { readK3sSettings } from './k3s.ts'
import type { KubernetesInputs } from './manifests.ts'
import { isPrivateRange, kubernetesOverlapError } from './mesh-range.ts'
import type { ConfiguredToken, TokenText } from './network-token.ts'
import { readSharedAddress } from './shared-address.ts'

const FREE_RANGE_HINT = 'use a private range that none of your networks uses, such as 10.86.0.0/16'

export interface SettingsInputs extends KubernetesInputs {
  readonly tokenText: TokenText | null
  readonly token: ConfiguredToken | null
}

export function readSettings(inputs: SettingsInputs): Settings | null {
  const { muster, token, errors, warnings } = inputs
  const { values } = muster
  const expect = readExpectedMachineCount(inputs)
  checkNetworkId(inputs)
  const cluster = readCluster(inputs)
  if (expect === null || cluster === null || token === null) return null

  const { maxNodes, servers } = cluster
  if (expect > maxNodes) {
    const hasConfiguredMaxNodes = values.max_nodes !== undefined
    errors.push({
      ...muster.locationOf(hasConfiguredMaxNodes ? 'max_nodes' : 'vpn.cidr'),
      message: `this setting allows only ${maxNodes} nodes, but the cluster is configured to start with ${expect} machines`,
      hint: hasConfiguredMaxNodes ? 'increase max_nodes' : 'use a larger address range',
    })
  }
  if (typeof servers === 'number' && servers > expect) {
    warnings.push({
      code: 'config.servers',
      message: `\`servers\` is ${servers}, but the cluster is configured to start with only ${expect} machines, so there will be fewer servers`,
      hint: 'reduce `servers` to at most the number of initial machines, or set it to auto',
    })
  }

  checkFounders(inputs, expect)
  const { networkId } = deriveKeys(token.token)
  return {
    network: token.token.network,
    networkId,
    expect,
    pin: token.token.pin,
    settleMs: values.settle ?? defaultSettleMs(expect, (values.discovery?.rendezvous ?? []).length > 0),
    founders: values.founders ?? null,
    serverPreference: readServerPreference(inputs),
    allowEphemeral: values.allow_ephemeral ?? CONFIG_DEFAULTS.allowEphemeral,
    cluster,
  }
}

export function readCluster(inputs: KubernetesInputs): ClusterSettings | null {
  const { muster, kairos, errors, warnings } = inputs
  const { values } = muster
  const kind = readDistributionKind(inputs)
  const vpnCidr = values.vpn?.cidr ?? CONFIG_DEFAULTS.vpn.cidr
  const vpnMode = values.vpn?.mode ?? kairos.draft.vpnMode ?? CONFIG_DEFAULTS.vpn.mode
  const k3s = withoutOldVariables(inputs, readKubernetes(inputs, kind, { mode: vpnMode, cidr: vpnCidr }))

  if (kind === 'k0s') warnIgnoredK3sKeys(inputs, kind)
  if (kind !== null && !isKubernetes(kind)) {
    checkUnusedKubernetesKeys(inputs, kind)
    const message = kubernetesOverlapError(vpnCidr)
    if (message !== null) errors.push({ ...muster.locationOf('vpn.cidr'), message, hint: FREE_RANGE_HINT })
  }

  const maxNodes = values.max_nodes ?? Math.min(CONFIG_DEFAULTS.maxNodes, addressCapacity(vpnCidr))
  if (!isPrivateRange(vpnCidr)) {
    warnings.push({
      code: 'config.public-range',
      message: `${formatLocation(muster.locationOf('vpn.cidr'))}: ${vpnCidr} is not a private range, so internet hosts in that range cannot be reached`,
      hint: 'use a range within 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 or 100.64.0.0/10',
    })
  }
  if (maxNodes > addressCapacity(vpnCidr)) {
    errors.push({
      ...muster.locationOf('max_nodes'),
      message: `the node limit is ${maxNodes}, but the range ${vpnCidr} has addresses for only ${addressCapacity(vpnCidr)} nodes`,
      hint: 'use a larger vpn.cidr, or a smaller max_nodes',
    })
  }

  if (kind === null) return null
  return {
    servers: values.servers ?? kairos.draft.servers ?? CONFIG_DEFAULTS.servers,
    admission: values.admission ?? CONFIG_DEFAULTS.admission,
    maxNodes,
    vpnMode,
    vpnCidr,
    distribution: kind,
    k3s,
    promote: values.promote ?? MEMBERSHIP_DEFAULTS.promote,
    replaceAfterMs: values.replace_after ?? MEMBERSHIP_DEFAULTS.replaceAfterMs,
    ...parseAuthorizedKeys(values.operators ?? MEMBERSHIP_DEFAULTS.operators),
    ...readVerbatimSettings(values),
    ...readSharedAddress(inputs, { kind, vpnCidr, k3s }),
  }
}

/** Reads the settings that are stored exactly as configured, without a default. */
function readVerbatimSettings(values: object): Partial<ClusterSettings> {
  const valueAt = (key: string): unknown =>
    key.split('.').reduce<unknown>((inner, name) => Reflect.get(Object(inner), name), values)

  const names = settingsWhere(({ isCopiedUnchanged }) => isCopiedUnchanged === true)
  return withoutUndefined(Object.fromEntries(names.map((name) => [name, valueAt(SETTINGS[name].keys[0])])))
}

/** Rejects and removes the environment variables in which earlier releases stored muster's own settings. */
function withoutOldVariables(
  { muster, bootstrapErrors }: KubernetesInputs,
  k3s: ClusterSettings['k3s'],
): ClusterSettings['k3s'] {
  if (k3s === null) return null

  for (const name of OLD_SETTINGS_VARIABLES.filter((variable) => variable in k3s.server.env)) {
    bootstrapErrors.push({
      ...muster.locationOf('distribution.env'),
      message: `this key sets the environment variable ${name}, which is reserved for muster`,
      hint: 'remove this variable. If you set it to tune failover, use muster.failover_after instead',
    })
  }

  const { etcdHeartbeatMs: _, ...cleanedSettings } = fromOldKubernetes(k3s)
  return cleanedSettings
}

function defaultSettleMs(expect: number, hasRendezvous: boolean): number {
  if (expect > 1) return CONFIG_DEFAULTS.settleMs
  return hasRendezvous ? CONFIG_DEFAULTS.settleAfarMs : CONFIG_DEFAULTS.settleAloneMs
}

/** Returns this machine's preference for becoming a server. Only `role: agent` rules out the server role entirely. */
function readServerPreference({ muster, kairos, errors }: SettingsInputs): Settings['serverPreference'] {
  const { role, server_preference: preference } = muster.values
  const isAgent = (role ?? (kairos.draft.isAgent ? 'agent' : CONFIG_DEFAULTS.role)) === 'agent'
  if (!isAgent) return preference ?? kairos.draft.serverPreference ?? CONFIG_DEFAULTS.serverPreference

  if (preference !== undefined && preference !== 'avoid') {
    errors.push({
      ...muster.locationOf('server_preference'),
      message: `the server preference is ${preference}, but ${formatLocation(role === undefined ? kairos.locationOf('p2p.role') : muster.locationOf('role'))} specifies that this machine is never a server`,
      hint: 'remove one of the two conflicting settings',
    })
  }
  return 'never'
}

function readDistributionKind({ muster, kairos }: KubernetesInputs): DistributionKind | null {
  const kind = muster.values.distribution?.kind
  if (kind !== undefined) return kind
  if (muster.mayBeSet('distribution.kind')) return null
  return kairos.draft.kind ?? DISTRIBUTION_DEFAULTS.kind
}

function readKubernetes(
  inputs: KubernetesInputs,
  kind: DistributionKind | null,
  vpn: Parameters<typeof readK3sSettings>[1],
): ReturnType<typeof readK3sSettings> {
  if (kind === 'k3s') return readK3sSettings(inputs, vpn)
  return kind === 'k0s' ? readK0sSettings(inputs, vpn) : null
}

/** Reports Kubernetes keys in a cluster without Kubernetes: as errors in `muster:`, as warnings in Kairos blocks. */
function checkUnusedKubernetesKeys(inputs: KubernetesInputs, kind: DistributionKind): void {
  const { muster, errors } = inputs
  const { distribution = {}, failover_after: failover } = muster.values
  const keys = Object.keys(distribution)
    .filter((key) => key !== 'kind' && !(key === 'download' && kind === 'etcd'))
    .map((key) => `distribution.${key}`)

  for (const key of failover === undefined ? keys : [...keys, 'failover_after']) {
    errors.push({
      ...muster.locationOf(key),
      message: `this key cannot be used when distribution.kind is ${kind}`,
      hint: 'remove this key, or set distribution.kind to k3s',
    })
  }
  warnIgnoredK3sKeys(inputs, kind)
}

function warnIgnoredK3sKeys({ kairos, warnings }: KubernetesInputs, kind: DistributionKind): void {
  for (const key of kairos.providedKeys.filter(isKairosK3sKey)) {
    if (kairos.hasWarning(key)) continue
    warnings.push({
      code: 'config.ignored',
      message: `${formatLocation(kairos.locationOf(key))}: this key is ignored, because distribution.kind is ${kind}`,
      hint: 'remove this key, or write `muster: {distribution: {kind: k3s}}`',
    })
  }
}

/** Returns how many machines form the cluster: from the token, else from `muster.expect`, else from Kairos' keys. */
function readExpectedMachineCount(inputs: SettingsInputs): number | null {
  const { muster, kairos, tokenText, token, errors, warnings } = inputs
  const configuredCount = muster.values.expect
  const fromKairos = kairos.draft.expect
  if (tokenText === null || token === null) return null

  const fromToken = token.token.expect
  if (fromToken !== null) {
    const location =
      configuredCount !== undefined ? muster.locationOf('expect') : kairos.locationOf('p2p.minimum_nodes')
    const statedCount =
      configuredCount ??
      (tokenText.isKairos && fromKairos?.isFrom === 'minimum_nodes' ? fromKairos.count : fromToken)
    if (statedCount !== fromToken) {
      errors.push({
        ...location,
        message: `the initial number of machines is set to ${statedCount} here, but the token in ${formatLocation(tokenText.location)} was created for ${fromToken} machines`,
        hint: 'remove this key to use the token’s number, or give all machines a new token from `muster token new --expect N`',
      })
    }
    return fromToken
  }

  if (configuredCount !== undefined) return configuredCount
  if (fromKairos === null) {
    if (!muster.mayBeSet('expect')) {
      errors.push({
        ...NO_LOCATION,
        key: 'muster.expect',
        message: `this key is missing: the token in ${formatLocation(tokenText.location)} does not say how many machines form the cluster`,
        hint: 'set this key to the same number on every machine, or use a token from `muster token new`, which includes the number',
      })
    }
    return null
  }

  const isFromMasterNodes = fromKairos.isFrom === 'master_nodes'
  const location: ConfigLocation = kairos.locationOf(
    isFromMasterNodes ? 'p2p.auto.ha.master_nodes' : 'p2p.minimum_nodes',
  )
  const meaning = `"${fromKairos.count} initial machines"; further machines join as agents`
  const explanation = {
    minimum_nodes: 'is read as',
    master_nodes: 'together with the first server, it is read as',
    default: `is not set: Kairos’ default of ${fromKairos.count} is read as`,
  }[fromKairos.isFrom]
  warnings.push({
    code: 'config.minimum-nodes',
    message: `${formatLocation(location)}: ${explanation} ${meaning}`,
    hint: 'set muster.expect to the number of machines that boot together',
  })
  return fromKairos.count
}

/**
 * Rejects a `p2p.network_id` that differs from the network name in the token, because the user probably wants a
 * separate cluster but would join the token's cluster.
 */
function checkNetworkId({ kairos, tokenText, token, errors }: SettingsInputs): void {
  const networkId = kairos.draft.networkId
  if (tokenText?.isKairos !== true || token === null || token.isForeign || networkId === null) return
  if (networkId === token.token.network) return

  errors.push({
    ...kairos.locationOf('p2p.network_id'),
    message: `this network name differs from the token’s network, ${token.token.network}`,
    hint: 'remove this key, or create a token for this network: `muster token new --network NAME`',
  })
}

function checkFounders({ muster, errors }: SettingsInputs, expect: number): void {
  const { founders } = muster.values
  const quorum = bootstrapQuorum(expect)
  if (founders === undefined || new Set(founders).size >= quorum) return
  errors.push({
    ...muster.locationOf('founders'),
    message: `this list allows only ${new Set(founders).size} of the machines to form the cluster, but forming a cluster of ${expect} machines needs at least ${quorum}`,
    hint: 'list more of the initial machines, or remove this key',
  })
}
