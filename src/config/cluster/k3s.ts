/**
 * Reads the cluster-wide k3s settings from `muster.distribution:`, falling back to the Kairos blocks. k0s.ts shares the
 * readers and checks for downloads, image archives, arguments and node rules.
 */

import ipaddr from 'ipaddr.js'
import type { KubernetesKind, VpnMode } from '../../core/base/settings.ts'
import { needsHelmBootstrap } from '../../core/kubernetes/helm-bootstrap.ts'
import { K3S_FILES, type ReleaseArchitecture } from '../../core/kubernetes/k3s-release.ts'
import { clusterK3sSettings, type K3sSettings } from '../../core/kubernetes/k3s-settings.ts'
import { releasesWithMissingFeature } from '../../core/kubernetes/releases.ts'
import {
  defaultKubernetesSettings,
  type K3sArguments,
  type KubernetesSettings,
  kubernetesSettingsSchema,
  parseK3sVersion,
} from '../../core/kubernetes/settings.ts'
import {
  type ConfigIssue,
  type ConfigLocation,
  describeValue,
  formatKeyPath,
  NO_LOCATION,
} from '../config-error.ts'
import type { KairosArguments } from '../kairos/types.ts'
import { fileNameFromUrl, readChecksum } from '../reading/checksums.ts'
import {
  type ArgumentLocations,
  kubeletErrors,
  secretArgumentWarnings,
  startArgumentErrors,
} from './argument-checks.ts'
import { DISTRIBUTION_DEFAULTS } from './distribution.ts'
import { type KubernetesInputs, readManifests } from './manifests.ts'
import { KUBERNETES_RANGES, rangesOverlap } from './mesh-range.ts'

export const RELEASE_ARCHITECTURES = [
  'amd64',
  'arm64',
  'arm',
] as const satisfies readonly ReleaseArchitecture[]

export function readK3sSettings(
  inputs: KubernetesInputs,
  vpn: { readonly mode: VpnMode; readonly cidr: string },
): KubernetesSettings | null {
  const { muster, kairos, errors } = inputs
  const distribution = muster.values.distribution ?? {}
  const fromKairos = kairos.draft.k3s
  const errorCountBefore = errors.length

  const withoutManifests: KubernetesSettings = {
    ...defaultKubernetesSettings(),
    version: distribution.version ?? null,
    artefacts: readArtefacts(inputs, (arch) => K3S_FILES[arch]),
    images: readImageArchives(inputs),
    server: mergeRoleArguments(distribution, fromKairos.server),
    agent: mergeRoleArguments(distribution.agent ?? {}, fromKairos.agent),
    flannel: distribution.flannel ?? fromKairos.flannel ?? DISTRIBUTION_DEFAULTS.flannel,
    registry: distribution.registry ?? fromKairos.registry ?? false,
    external:
      distribution.external_db !== undefined ||
      distribution.external_db_file !== undefined ||
      fromKairos.externalDb !== null,
    kubevip: readKubevip(inputs, vpn.cidr),
    rules: readNodeRules(inputs),
  }
  const bootstrap = needsHelmBootstrap(withoutManifests)
  const settings = { ...withoutManifests, ...readManifests(inputs, { kind: 'k3s', bootstrap }) }

  const server = clusterK3sSettings(settings, 'server')
  checkRanges(inputs, server, vpn)
  checkKubernetesArguments(inputs, 'k3s', settings)
  return validateKubernetesSettings(inputs, 'k3s', settings, errorCountBefore)
}

export function checkKubernetesArguments(
  { muster, kairos, bootstrapErrors, warnings, mayBeMember }: KubernetesInputs,
  kind: KubernetesKind,
  settings: KubernetesSettings,
): void {
  const buildLocations = (musterKey: string, kairosKey: string): ArgumentLocations => ({
    argument: (index) =>
      muster.isSet(`${musterKey}.args`)
        ? muster.locationOf(`${musterKey}.args.${index}`)
        : kairos.locationOf(`${kairosKey}.args`),
    variable: (name) =>
      muster.isSet(`${musterKey}.env`)
        ? muster.locationOf(`${musterKey}.env.${name}`)
        : kairos.locationOf(`${kairosKey}.env`),
  })

  const roles = [
    ['server', buildLocations('distribution', 'k3s')],
    ['agent', buildLocations('distribution.agent', 'k3s-agent')],
  ] as const
  for (const [role, locations] of roles) {
    const roleArgs = settings[role]
    bootstrapErrors.push(...startArgumentErrors(kind, settings, role, locations, mayBeMember === true))
    // Skip this check for a possible member. A new machine must still be able to join from an image that contains such an
    // argument, because the cluster has removed the argument or does not use it.
    if (mayBeMember !== true) bootstrapErrors.push(...kubeletErrors(kind, roleArgs.args, locations))
    warnings.push(...secretArgumentWarnings(kind, roleArgs, locations))
  }
}

/** Converts a path in the stored settings to its configuration key: `server.env.X` to `distribution.env.X`. */
function toConfigKey(path: readonly PropertyKey[]): string {
  const [firstSegment, ...otherSegments] = path.map(String)
  const keySegments = firstSegment === 'server' ? otherSegments : path.map(String)
  return ['distribution', ...(firstSegment === 'artefacts' ? ['download'] : keySegments)].join('.')
}

/**
 * Validates the k3s or k0s settings from the configuration files.
 * @param errorCountBefore how many errors had already been found in other parts of the configuration
 */
export function validateKubernetesSettings(
  { muster, errors, bootstrapErrors }: KubernetesInputs,
  kind: KubernetesKind,
  settings: KubernetesSettings,
  errorCountBefore: number,
): KubernetesSettings | null {
  const { version, artefacts } = settings

  if (version !== null) {
    const location = muster.locationOf('distribution.version')
    const error = releaseError(version, kind)
    if (error !== null) errors.push({ ...location, ...error })
    const tooOldError = tooOldVersionError(version)
    if (tooOldError !== null) bootstrapErrors.push({ ...location, ...tooOldError })
  }

  if (artefacts.length > 0 && version === null && !muster.mayBeSet('distribution.version')) {
    errors.push({
      ...muster.locationOf('distribution.download'),
      message: `this key specifies a download of ${kind}, but muster.distribution.version is not set`,
      hint: 'set muster.distribution.version to the version of the downloaded binary',
    })
  }
  if (errors.length > errorCountBefore) return null

  const parsed = kubernetesSettingsSchema.safeParse(settings)
  if (parsed.success) return parsed.data

  const [issue] = parsed.error.issues
  const key = toConfigKey(issue?.path ?? [])
  const unit = issue?.code === 'too_big' && issue.origin === 'string' ? 'characters' : 'items'
  errors.push({
    ...muster.locationOf(key),
    key: formatKeyPath(['muster', ...key.split('.')]),
    message:
      issue?.code === 'too_big'
        ? `has more than ${issue.maximum} ${unit}`
        : (issue?.message ?? 'does not fit into the cluster’s plan'),
    hint: 'these settings have a size limit because every member stores them: shorten arguments, variables, rules and URLs',
  })
  return null
}

type IssueText = Pick<ConfigIssue, 'message' | 'hint'>
const EXAMPLE_VERSIONS = { k3s: 'v1.33.10+k3s1', k0s: 'v1.36.1+k0s.0' } as const

const releaseError = (version: string, kind: KubernetesKind): IssueText | null =>
  parseK3sVersion(version)?.kind === kind
    ? null
    : {
        message: `the version must be a release of ${kind} such as ${EXAMPLE_VERSIONS[kind]}, not ${describeValue(version)}`,
        hint: 'write the full release name, including its +k3s or +k0s suffix',
      }

/**
 * Returns an error if the configured k3s or k0s version is too old for muster. The error does not stop an existing
 * member, which runs the version in the plan instead of the version in its configuration file.
 */
function tooOldVersionError(version: string): IssueText | null {
  const releases = releasesWithMissingFeature('settings', version)
  const example = EXAMPLE_VERSIONS[parseK3sVersion(version)?.kind ?? 'k0s']
  if (releases === null) return null
  return {
    message: `this version is too old: muster needs ${releases}`,
    hint: `use a newer release, such as ${example}`,
  }
}

type ConfiguredArguments = {
  readonly args?: readonly string[] | undefined
  readonly env?: Readonly<Record<string, string>> | undefined
  readonly replace_args?: boolean | undefined
  readonly replace_env?: boolean | undefined
}

export const mergeRoleArguments = (
  configured: ConfiguredArguments,
  fromKairos: Partial<KairosArguments> = {},
): K3sArguments => ({
  args: [...(configured.args ?? fromKairos.args ?? [])],
  env: { ...(configured.env ?? fromKairos.env) },
  replaceArgs: configured.replace_args ?? fromKairos.replaceArgs ?? false,
  replaceEnv: configured.replace_env ?? fromKairos.replaceEnv ?? false,
})

/**
 * Reads the download URL and checksum for each architecture. `releaseName` returns the binary's name in checksum files.
 */
export function readArtefacts(
  { muster, errors, bootstrapErrors }: Pick<KubernetesInputs, 'muster' | 'errors' | 'bootstrapErrors'>,
  releaseName: (arch: ReleaseArchitecture) => string,
): KubernetesSettings['artefacts'] {
  const download = muster.values.distribution?.download ?? {}
  return RELEASE_ARCHITECTURES.flatMap((arch) => {
    const { url, checksum } = download[arch] ?? {}
    const key = `distribution.download.${arch}`
    if (url === undefined && checksum === undefined) return []
    if (checksum === undefined) return missingChecksum(muster.locationOf(`${key}.url`), errors)

    const name = url === undefined ? releaseName(arch) : fileNameFromUrl(url)
    const sha256 = readChecksum(checksum, name, muster.locationOf(`${key}.checksum`), bootstrapErrors)
    return sha256 === null ? [] : [{ arch, url: url ?? null, sha256 }]
  })
}

export function readImageArchives({
  muster,
  errors,
  bootstrapErrors,
}: KubernetesInputs): KubernetesSettings['images'] {
  const images = muster.values.distribution?.images ?? []
  const archives = images.flatMap(({ url, checksum, name }, index) => {
    const key = `distribution.images.${index}`
    const fileName = name ?? (url === undefined ? undefined : fileNameFromUrl(url))
    if (fileName === undefined) {
      const message = 'has neither url nor name'
      errors.push({ ...muster.locationOf(key), message, hint: 'set the archive’s url or name' })
      return []
    }
    if (checksum === undefined) return missingChecksum(muster.locationOf(key), errors)

    const sha256 = readChecksum(checksum, fileName, muster.locationOf(`${key}.checksum`), bootstrapErrors)
    // Cluster members accept only letters, digits, `.`, `_` and `-` in an archive's file name. Replace all other
    // characters, such as the `+` in the names of k0s archives.
    const safeName = fileName.replace(/^[^A-Za-z0-9]+|[^A-Za-z0-9._-]+/g, '-').replace(/^-+/, '')
    return sha256 === null ? [] : [{ name: safeName, url: url ?? null, sha256 }]
  })

  const duplicateIndex = archives.findIndex(({ name }, index) =>
    archives.some((other, otherIndex) => otherIndex < index && other.name === name),
  )
  if (duplicateIndex !== -1) {
    const message = `names ${describeValue(archives[duplicateIndex]?.name)} twice`
    errors.push({
      ...muster.locationOf('distribution.images'),
      message,
      hint: 'give each archive its own name',
    })
  }

  return archives
}

/** Reports a download that has no checksum. A checksum is required, because the file runs as root on every machine. */
function missingChecksum(location: ConfigLocation, errors: ConfigIssue[]): [] {
  const hint = 'set `checksum` to the SHA-256 hash, or to the path of the release’s checksum file'
  errors.push({
    ...location,
    message: 'this download has no checksum, which muster needs to verify the file',
    hint,
  })
  return []
}

function readKubevip(
  { muster, kairos, errors }: KubernetesInputs,
  vpnCidr: string,
): KubernetesSettings['kubevip'] {
  const kubevip = muster.values.distribution?.kubevip
  // Deploy kube-vip only if `muster.distribution.kubevip` is set. A Kairos `kubevip:` block alone does not deploy it,
  // because muster can provide the virtual IP itself.
  if (kubevip === undefined) return null

  const fromKairos = kairos.draft.k3s.kubevip
  const eip = kubevip.eip ?? (fromKairos.enabled === false ? null : fromKairos.eip)
  if (eip === null || eip === undefined) {
    const configuredKey = (['interface', 'mode', 'version', 'image'] as const).find(
      (key) => kubevip[key] !== undefined,
    )
    if (configuredKey !== undefined && !muster.mayBeSet('distribution.kubevip.eip')) {
      errors.push({
        ...muster.locationOf(`distribution.kubevip.${configuredKey}`),
        message: 'this kube-vip setting has no effect without distribution.kubevip.eip',
        hint: 'set eip to the virtual IP address that the servers share',
      })
    }
    return null
  }

  if (ipaddr.IPv4.isValid(eip) && rangesOverlap(`${eip}/32`, vpnCidr)) {
    errors.push({
      ...(kubevip.eip === undefined
        ? kairos.locationOf('kubevip.eip')
        : muster.locationOf('distribution.kubevip.eip')),
      message: `this address is in ${vpnCidr}, the range of the mesh`,
      hint: 'use a free address on the network through which clients reach the servers',
    })
  }

  const { mode, version, image } = DISTRIBUTION_DEFAULTS.kubevip
  return {
    eip,
    interface: kubevip.interface ?? fromKairos.interface,
    mode: kubevip.mode ?? (fromKairos.staticPod === true ? 'static-pod' : mode),
    version: kubevip.version ?? fromKairos.version ?? version,
    image: kubevip.image ?? fromKairos.image ?? image,
  }
}

export function readNodeRules({ muster, errors }: KubernetesInputs): KubernetesSettings['rules'] {
  return (muster.values.distribution?.rules ?? []).map(({ names, role, labels = {}, taints = [] }, index) => {
    if (Object.keys(labels).length === 0 && taints.length === 0) {
      const location = muster.locationOf(`distribution.rules.${index}`)
      errors.push({
        ...location,
        message: 'this node rule has neither labels nor taints, so it has no effect',
        hint: 'add labels or taints, or remove the rule',
      })
    }
    return { match: { names: names ?? null, role: role ?? null }, labels, taints }
  })
}

/** The address ranges of the pods or of the services. */
interface KubernetesRanges {
  readonly flag: string
  readonly description: string
  /** The location of the flag that sets the ranges, or null if the default of k3s applies. */
  readonly location: ConfigLocation | null
  readonly prefixes: readonly string[]
}

/** Checks the pod and service ranges of k3s, against each other and against the range of the mesh. */
function checkRanges(
  inputs: KubernetesInputs,
  server: K3sSettings,
  { mode, cidr }: { readonly mode: VpnMode; readonly cidr: string },
): void {
  const ranges = readRanges(inputs, server)
  const syntaxError = rangeSyntaxError(ranges)
  if (syntaxError !== null) {
    inputs.errors.push(syntaxError)
    return
  }

  checkIpv6Ranges(inputs, ranges, mode)
  if (mode !== 'none') checkMeshOverlap(inputs, ranges, cidr)
  checkPodServiceOverlap(inputs, ranges)
}

function readRanges({ muster, kairos }: KubernetesInputs, server: K3sSettings): KubernetesRanges[] {
  const hasMusterArgs = muster.values.distribution?.args !== undefined

  return KUBERNETES_RANGES.map(({ flag, what, range }) => {
    const origin = server.effective(flag).at(-1)?.origin
    if (origin?.kind !== 'argument') return { flag, description: what, location: null, prefixes: [range] }

    const location = hasMusterArgs
      ? muster.locationOf(`distribution.args.${origin.index}`)
      : kairos.locationOf('k3s.args')
    return { flag, description: what, location, prefixes: server.items(flag) }
  })
}

function rangeSyntaxError(ranges: readonly KubernetesRanges[]): ConfigIssue | null {
  for (const { flag, location, prefixes } of ranges) {
    const invalidRange = prefixes.find((range) => !ipaddr.isValidCIDR(range.trim()))
    if (invalidRange === undefined || location === null) continue

    const message = `--${flag} must be a prefix such as 10.52.0.0/16, not ${describeValue(invalidRange)}`
    return { ...location, message, hint: `write --${flag}=PREFIX` }
  }
  return null
}

/** Rejects IPv6 ranges, unless there is no mesh and a flag has only IPv6 ranges. */
function checkIpv6Ranges(
  { bootstrapErrors }: KubernetesInputs,
  ranges: readonly KubernetesRanges[],
  mode: VpnMode,
): void {
  for (const { flag, location, prefixes } of ranges) {
    const ipv6Range = prefixes.find((range) => range.includes(':'))
    if (ipv6Range === undefined || location === null) continue
    if (mode === 'none' && prefixes.every((range) => range.includes(':'))) continue

    const message = `--${flag} contains ${describeValue(ipv6Range)}, but muster gives k3s nodes only IPv4 addresses`
    bootstrapErrors.push({ ...location, message, hint: 'use only IPv4 ranges' })
  }
}

function checkMeshOverlap(
  { muster, errors }: KubernetesInputs,
  ranges: readonly KubernetesRanges[],
  cidr: string,
): void {
  for (const { description, location, prefixes } of ranges) {
    const range = prefixes.find((candidate) => rangesOverlap(candidate.trim(), cidr))
    if (range === undefined) continue

    const meshLocation = muster.locationOf('vpn.cidr')
    errors.push({
      ...(location ??
        (meshLocation.file === null ? { ...NO_LOCATION, key: 'muster.vpn.cidr' } : meshLocation)),
      message:
        location === null
          ? `${cidr} overlaps with ${range}, which k3s uses for ${description}`
          : `${range} for ${description} overlaps with ${cidr}, the range of the mesh`,
      hint: 'use another range: the mesh and the cluster must not share addresses',
    })
  }
}

function checkPodServiceOverlap(
  { errors }: KubernetesInputs,
  [pods, services]: readonly KubernetesRanges[],
): void {
  const location = services?.location ?? pods?.location ?? null
  if (pods === undefined || services === undefined || location === null) return

  const sharedRange = pods.prefixes.find((range) =>
    services.prefixes.some((other) => rangesOverlap(range.trim(), other.trim())),
  )
  if (sharedRange === undefined) return

  errors.push({
    ...location,
    message: `the ranges of pods and services overlap in ${sharedRange}`,
    hint: 'use two separate ranges, such as 10.52.0.0/16 and 10.53.0.0/16',
  })
}
