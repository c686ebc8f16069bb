/** Reads the machine-local settings. The order of precedence is flags, environment, files, defaults. */

import { join, resolve } from 'node:path'
import type { HostProblem } from '../../core/base/problem.ts'
import { Secret } from '../../core/base/secret.ts'
import type { ReleaseSource } from '../../core/kubernetes/k3s-release.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import type { MachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import type { FileValue } from '../../host/base/files/read.ts'
import type { HostPort } from '../../host/base/host-port.ts'
import { type Listener, parseRelayAddress } from '../../host/base/host-port.ts'
import { proxyErrors } from '../../host/base/outbound/proxies.ts'
import { outboundVariables } from '../../host/base/outbound/settings.ts'
import { readArtefacts } from '../cluster/k3s.ts'
import { describeValue, formatLocation, NO_LOCATION } from '../config-error.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import { CONFIG_DEFAULTS, INTERFACE_PATTERN, SOCKET_PATH_BYTES_MAX } from '../merging/schema.ts'
import { isKairos } from '../reading/config-files.ts'
import { listenAddressError } from './addresses.ts'
import { type BackupSettings, readBackupSettings } from './backups.ts'
import { type EventSettings, readEventSettings } from './events.ts'
import { readExternalDb } from './external-db.ts'
import { readReleaseSource } from './k3s-release.ts'
import type { FileInputs } from './optional-files.ts'
import { type OsSettings, readOsSettings, trackCaFile } from './os.ts'

export interface HostFlags {
  readonly state?: string
  readonly socket?: string
  readonly interfaceName?: string
  readonly listen?: readonly string[]
}

export interface HostSettings {
  readonly stateDirectory: string
  readonly socketPath: string
  readonly interfaceName: string
  readonly listen: readonly string[]
  /** The UDP port of the WireGuard mesh. */
  readonly meshPort: number
  /** Whether to write machine names to /etc/hosts and, on servers, to the cluster DNS. */
  readonly writesHostNames: boolean
  readonly discovery: {
    readonly mdns: boolean
    readonly dht: boolean
    readonly peers: readonly string[]
    /** The multiaddrs of rendezvous servers or public DHT nodes, including peer IDs. */
    readonly rendezvous: readonly string[]
    readonly rendezvousProtocol: string
  }
  readonly origin: OriginSettings
  /** The rate limit for file transfers in bytes per second in each direction, or null for no limit. */
  readonly contentRate: number | null
  readonly backups: BackupSettings
  /** Where the dashboard listens. */
  readonly dashboard: Listener
  readonly remote: Listener & { readonly rendezvous: readonly HostPort[] }
  readonly os: OsSettings
  readonly events: EventSettings | null
  readonly k3s: LocalK3s
  /** The etcd release archives to download. The list is empty if etcd is not downloaded. */
  readonly etcd: KubernetesSettings['artefacts']
}

export interface OriginSettings {
  /** A PEM file with CA certificates to trust in addition to the system's. */
  readonly caFile: string | null
  /** The proxy and CA environment variables. They are secret, because proxy URLs may contain passwords. */
  readonly proxies: Secret<Readonly<Record<string, string>>>
  /** Where k3s releases are downloaded from. This is secret, because a mirror URL may contain a password. */
  readonly k3s: Secret<ReleaseSource>
}

/** Returns the CA file and the proxy variables in the form that the download functions accept. */
export const buildOriginOptions = ({ origin, stateDirectory }: HostSettings) => ({
  caFile: origin.caFile,
  env: {
    ...origin.proxies.reveal(),
    ...(origin.caFile !== null && { ORIGIN_CA_FILE: origin.caFile }),
    ORIGIN_CA_BUNDLE: join(stateDirectory, 'ca-bundle.pem'),
  },
})

/** The machine-local k3s settings, which are never shared with the cluster. */
export interface LocalK3s {
  /** The path of a preinstalled k3s or k0s binary. If null, muster searches directories such as /usr/local/bin. */
  readonly bin: string | null
  /** The directory for downloaded binaries, or null for the state directory. */
  readonly binDirectory: string | null
  /** The data directory of k3s or k0s, or null for its default. */
  readonly dataDirectory: string | null
  /** The shell commands to run before k3s first starts, and after k3s is ready. */
  readonly hooks: { readonly before: readonly string[]; readonly after: readonly string[] }
  /** The URL of an external datastore, or null if the servers run the datastore. */
  readonly externalDb: FileValue<Secret<string>> | null
}

export interface HostInputs extends FileInputs {
  readonly flags: HostFlags
  readonly env: Readonly<Record<string, string | undefined>>
  /** Null if the configuration is meant for other machines. */
  readonly machine: MachineEnvironment | null
  readonly root: string
  readonly kairos: ParsedKairosConfig
}

export const resolveStateDirectory = (
  { flags, env, root = '/' }: Pick<HostInputs, 'flags' | 'env'> & { readonly root?: string },
  configured?: string,
): string =>
  resolve(
    flags.state ??
      emptyToUndefined(env.MUSTER_STATE) ??
      configured ??
      (isKairos(root) ? CONFIG_DEFAULTS.stateOnKairos : CONFIG_DEFAULTS.state),
  )

/** Warns that muster needs a peer or rendezvous address to connect sites, whereas Kairos uses a public DHT. */
function warnIfLanOnly({ muster, kairos, warnings }: HostInputs): void {
  const { peers = [], rendezvous = [] } = muster.values.discovery ?? {}
  if (!kairos.draft.isDhtExplicit || peers.length + rendezvous.length > 0) return

  const location = ['p2p.dht_enabled', 'p2p.disable_dht']
    .map(kairos.locationOf)
    .find(({ file }) => file !== null)
  warnings.push({
    code: 'config.one-lan',
    message: `${formatLocation(location ?? NO_LOCATION)}: Kairos uses the DHT to discover machines across sites, but muster’s automatic discovery works only on one LAN`,
    hint: 'for several sites, set muster.discovery.peers or muster.discovery.rendezvous; for one LAN, remove this key',
  })
}

function proxyWarnings({ outbound, locationOf }: MachineEnvironment): HostProblem[] {
  return [...proxyErrors(outbound)].map(([name, { message }]) => {
    const location = locationOf(name)
    return {
      code: 'config.proxy',
      message: `${location === null ? '' : `${location.file}:${location.line}: `}${message}. Connections that need the proxy fail`,
      hint: `correct the variable in ${location?.file ?? 'the environment'}, and restart muster`,
    }
  })
}

export function readHostSettings(inputs: HostInputs): HostSettings {
  const { flags, env, machine, muster, kairos, errors } = inputs
  const { vpn, discovery, state, socket, listen, distribution, content, page, remote } = muster.values
  const socketPath = resolve(
    flags.socket ?? emptyToUndefined(env.MUSTER_SOCKET) ?? socket ?? CONFIG_DEFAULTS.socket,
  )

  const addError = (key: string, message: string, hint: string): void => {
    errors.push({ ...NO_LOCATION, key, message, hint })
  }

  if (Buffer.byteLength(socketPath) > SOCKET_PATH_BYTES_MAX) {
    const key = flags.socket === undefined ? 'MUSTER_SOCKET' : '--socket'
    addError(
      key,
      `must not be longer than ${SOCKET_PATH_BYTES_MAX} bytes`,
      'use a shorter path, such as /run/muster.sock',
    )
  }
  if (flags.interfaceName !== undefined && !INTERFACE_PATTERN.test(flags.interfaceName)) {
    const message = `is not a valid interface name: ${describeValue(flags.interfaceName)}`
    addError('--interface', message, 'use 1 to 15 letters, digits, _, . and -')
  }
  for (const address of flags.listen ?? []) {
    const message = listenAddressError(address)
    if (message !== null) addError('--listen', message, 'use IP or IP:PORT, such as 0.0.0.0')
  }

  warnIfLanOnly(inputs)
  if (machine !== null) inputs.warnings.push(...machine.warnings, ...proxyWarnings(machine))

  return {
    stateDirectory: resolveStateDirectory(inputs, state),
    socketPath,
    interfaceName: flags.interfaceName ?? vpn?.interface ?? CONFIG_DEFAULTS.vpn.interface,
    listen:
      flags.listen !== undefined && flags.listen.length > 0
        ? flags.listen
        : (listen ?? CONFIG_DEFAULTS.listen),
    meshPort: vpn?.port ?? CONFIG_DEFAULTS.vpn.port,
    writesHostNames: vpn?.names ?? kairos.draft.writesHostNames ?? CONFIG_DEFAULTS.vpn.names,
    discovery: {
      mdns: discovery?.mdns ?? CONFIG_DEFAULTS.discovery.mdns,
      dht: discovery?.dht ?? kairos.draft.dht ?? CONFIG_DEFAULTS.discovery.dht,
      peers: discovery?.peers ?? CONFIG_DEFAULTS.discovery.peers,
      rendezvous: discovery?.rendezvous ?? CONFIG_DEFAULTS.discovery.rendezvous,
      rendezvousProtocol: discovery?.rendezvous_protocol ?? CONFIG_DEFAULTS.discovery.rendezvousProtocol,
    },
    os: readOsSettings(inputs),
    events: readEventSettings(inputs),
    origin: {
      caFile: readCaFile(inputs),
      proxies: new Secret(machine?.outbound ?? outboundVariables(env)),
      k3s: new Secret(readReleaseSource(machine?.service ?? env, errors, machine?.locationOf)),
    },
    contentRate: content?.rate ?? null,
    backups: readBackupSettings(inputs),
    dashboard: {
      port: page?.port ?? CONFIG_DEFAULTS.page.port,
      listen: page?.listen ?? CONFIG_DEFAULTS.page.listen,
    },
    remote: {
      port: remote === undefined ? 0 : (remote.port ?? CONFIG_DEFAULTS.remote.port),
      listen: remote?.listen ?? CONFIG_DEFAULTS.remote.listen,
      rendezvous: (remote?.rendezvous ?? []).flatMap((text) => parseRelayAddress(text) ?? []),
    },
    // The etcd release archives, for a cluster that runs etcd without Kubernetes. An archive needs no URL if muster can
    // find the file by its checksum. The cluster does not store these checksums, so a member needs them too.
    etcd:
      distribution?.kind === 'etcd'
        ? readArtefacts({ muster, errors, bootstrapErrors: errors }, (arch) => `etcd-${arch}.tar.gz`)
        : [],
    k3s: {
      bin: distribution?.bin ?? null,
      binDirectory: distribution?.bin_dir ?? null,
      dataDirectory: distribution?.data_dir ?? kairos.draft.k3s.dataDirectory,
      hooks: { before: distribution?.hooks?.before ?? [], after: distribution?.hooks?.after ?? [] },
      externalDb: readExternalDb(inputs),
    },
  }
}

/** Validates the CA file at startup. Otherwise a typo would surface at the next download, perhaps months later. */
function readCaFile(inputs: HostInputs): string | null {
  const { muster } = inputs
  const path = muster.values.origin?.ca_file
  if (path === undefined) return null
  return trackCaFile(
    path,
    muster.locationOf('origin.ca_file'),
    'for HTTPS downloads, alerts and backups',
    inputs,
  )
}

/**
 * Treats an empty environment variable as unset, because service scripts often export unconfigured options as `NAME=`.
 */
export function emptyToUndefined(variable: string | undefined): string | undefined {
  return variable === '' ? undefined : variable
}
