/** Defines the schema and defaults of `muster:`. Every key is optional here, because files are merged later. */
import { isIP } from 'node:net'
import { peerIdFromString } from '@libp2p/peer-id'
import * as z from 'zod'
import { nodeId } from '../../core/base/ids.ts'
import { MESH_INTERFACE, MESH_PORT } from '../../core/base/mesh-defaults.ts'
import type { ServerTarget, VpnMode } from '../../core/base/settings.ts'
import { DISCOVERY_GRACE_MS, FAILOVER_AFTER_MAX_MS } from '../../core/base/timing.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { distributionKeys } from '../cluster/distribution.ts'
import { meshCidrError } from '../cluster/mesh-range.ts'
import { addressKey } from '../cluster/shared-address-keys.ts'
import { describeValue } from '../config-error.ts'
import {
  listenAddressError,
  peerAddressError,
  relayAddressError,
  rendezvousAddressError,
} from '../local/addresses.ts'
import { backupKeys } from '../local/backup-keys.ts'
import { eventKeys } from '../local/event-keys.ts'
import { osKeys } from '../local/os-keys.ts'
import {
  absolutePath,
  checkedString,
  duration,
  expecting,
  oneOf,
  rate,
  section,
  text,
  trueOrFalse,
  wholeNumber,
} from '../reading/values.ts'

export const CONFIG_DEFAULTS = {
  /** `auto` means 1 server for up to 2 machines, 3 for up to 6, and otherwise 5, as etcd recommends. */
  servers: 'auto',
  admission: 'open',
  /** The default node limit. In larger clusters, a full WireGuard mesh becomes too expensive. */
  maxNodes: 1_000,
  vpn: {
    mode: 'wireguard',
    /**
     * The default mesh range, which LANs, container runtimes and Kubernetes rarely use. It has room for 65,534
     * machines.
     */
    cidr: '10.86.0.0/16',
    interface: MESH_INTERFACE,
    port: MESH_PORT,
    names: true,
  },
  discovery: {
    mdns: true,
    dht: true,
    peers: [],
    /**
     * There are no default rendezvous servers, so muster contacts no external host for discovery unless configured to.
     */
    rendezvous: [],
    /** The protocol ID of the IPFS DHT. */
    rendezvousProtocol: '/ipfs/kad/1.0.0',
  },
  role: 'auto',
  serverPreference: 'neutral',
  allowEphemeral: false,
  /**
   * How long to wait for more machines before forming a cluster, because machines finish booting at different times.
   */
  settleMs: 10_000,
  /**
   * If the cluster is configured to start with one machine, that machine searches for peers for this long before it
   * forms the cluster. Otherwise it could overlook an existing machine and form a second cluster.
   */
  settleAloneMs: DISCOVERY_GRACE_MS,
  /**
   * If the cluster is configured to start with one machine and uses a rendezvous server, that machine searches for
   * peers for this long before it forms the cluster. A lookup in a public DHT takes about a minute.
   */
  settleAfarMs: 3 * 60_000,
  /** By default, listen on all IPv4 and IPv6 addresses. Machines without IPv6 ignore `::`. */
  listen: ['0.0.0.0', '::'],
  state: '/var/lib/muster',
  /** The state directory on Kairos, where only /usr/local survives an OS upgrade. */
  stateOnKairos: '/usr/local/muster',
  socket: '/run/muster.sock',
  /** The default port of the dashboard, which is one above the peer-to-peer port. */
  page: { port: 7947, listen: [] },
  /** The remote API listens only if the configuration has a `remote` section. */
  remote: { port: 7948, listen: ['0.0.0.0', '::'] },
} as const

/** The maximum length of a Unix socket path: the size of sun_path without its terminating NUL. */
export const SOCKET_PATH_BYTES_MAX = 107
export const INTERFACE_PATTERN = /^[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}$/

const SETTLE_MAX_MS = 3_600_000
const REPLACE_AFTER_MAX_MS = 720 * 3_600_000

const founderError = (value: string): string | null =>
  isEd25519(value)
    ? null
    : 'is not a node ID, which begins with 12D3KooW: see self.id in `muster status --json`'

const operatorError = (value: string): string | null =>
  isEd25519(value.replace(/^reader:/, ''))
    ? null
    : 'is not an operator’s public key, which begins with 12D3KooW: see `muster operator new`'

function isEd25519(value: string): boolean {
  try {
    return peerIdFromString(value).type === 'Ed25519'
  } catch {
    // The value is not a libp2p peer ID. Ignore libp2p's error message, which would not help the user.
    return false
  }
}

const SERVER_TARGETS: readonly ServerTarget[] = ['auto', 1, 3, 5, 7]
const VPN_MODES: readonly VpnMode[] = ['wireguard', 'none']

/** The schema is built lazily, because building takes 10 ms and most commands read no configuration. */
let cachedKeys: ReturnType<typeof buildKeys> | undefined
const getKeys = () => (cachedKeys ??= buildKeys())

function buildKeys() {
  const backups = backupKeys()
  const events = eventKeys()
  const os = osKeys()
  const distribution = distributionKeys()
  const vpn = vpnKeys()
  const discovery = discoveryKeys()
  const origin = { ca_file: absolutePath }
  const content = { rate }
  const listener = listenerKeys()
  const remote = {
    ...listener,
    rendezvous: z
      .array(checkedString('an address', relayAddressError), expecting('a list of addresses'))
      .max(3, 'has more than 3 items'),
  }

  const muster = {
    token: z.string(expecting('a token')).min(1, expecting('a token')),
    token_file: text('a path'),
    expect: wholeNumber(1, 512),
    servers: oneOf(SERVER_TARGETS, 'auto, 1, 3, 5 or 7'),
    admission: oneOf(['open', 'approve'], 'open or approve'),
    promote: oneOf(['founders', 'any'], 'founders or any'),
    replace_after: duration(REPLACE_AFTER_MAX_MS, '720h', 'never'),
    failover_after: duration(FAILOVER_AFTER_MAX_MS, '5m', 'never'),
    volume_backups: duration(7 * 86_400_000, '168h', 'never').refine((ms) => ms === 0 || ms >= 60_000, {
      error: 'must be at least a minute, or never',
    }),
    operators: z
      .array(
        checkedString('a public key', operatorError).transform(nodeId),
        expecting('a list of public keys'),
      )
      .max(16, 'has more than 16 items'),
    max_nodes: wholeNumber(1, 4_096),
    address: addressKey(),
    vpn: section(vpn),
    distribution: section(distribution.distribution),
    origin: section(origin),
    content: section(content),
    backups: section(backups),
    page: section(listener),
    remote: section(remote),
    discovery: section(discovery),
    events: section(events),
    os: section(os),
    /** The only machines that may bootstrap the cluster. */
    founders: z
      .array(checkedString('a node ID', founderError).transform(nodeId), expecting('a list of node IDs'))
      .min(1, 'is empty, so no machine could form the cluster')
      .max(512, 'has more than 512 items'),
    role: oneOf(['auto', 'agent'], 'auto or agent'),
    server_preference: oneOf(['prefer', 'neutral', 'avoid'], 'prefer, neutral or avoid'),
    allow_ephemeral: trueOrFalse,
    settle: duration(SETTLE_MAX_MS, '60m'),
    listen: z
      .array(checkedString('an IP address', listenAddressError), expecting('a list of IP addresses'))
      .min(1, 'has no address to listen on')
      .max(32, 'has more than 32 items'),
    state: absolutePath,
    socket: absolutePath.refine((path) => Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX, {
      error: `must not be longer than ${SOCKET_PATH_BYTES_MAX} bytes`,
    }),
  }

  const sections: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
    vpn,
    os,
    distribution: distribution.distribution,
    origin,
    content,
    backups,
    page: listener,
    remote,
    discovery,
    events,
    ...Object.fromEntries(
      Object.entries(distribution.sections).map(([name, shape]) => [`distribution.${name}`, shape]),
    ),
  }
  return { muster, sections, schema: section(muster) }
}

function vpnKeys() {
  return {
    mode: oneOf(VPN_MODES, 'wireguard or none'),
    cidr: checkedString('an IPv4 prefix', meshCidrError),
    interface: text('the name of an interface').regex(
      INTERFACE_PATTERN,
      expecting('an interface name of 1 to 15 letters, digits, _, . and -'),
    ),
    port: wholeNumber(1, 65_535),
    names: trueOrFalse,
  }
}

function discoveryKeys() {
  return {
    mdns: trueOrFalse,
    dht: trueOrFalse,
    peers: z
      .array(checkedString('an address', peerAddressError), expecting('a list of addresses'))
      .max(256, 'has more than 256 items'),
    rendezvous: z
      .array(checkedString('an address', rendezvousAddressError), expecting('a list of addresses'))
      .max(32, 'has more than 32 items'),
    rendezvous_protocol: checkedString('the name of a protocol', (value) =>
      /^(\/[\w.-]+)+$/.test(value)
        ? null
        : `must be the name of a protocol, such as /ipfs/kad/1.0.0, not ${describeValue(value)}`,
    ),
  }
}

/** The keys that the dashboard and the remote API have in common. */
function listenerKeys() {
  return {
    port: wholeNumber(0, 65_535),
    listen: z
      .array(
        checkedString('an IP address', (value) =>
          isIP(value) === 0 ? `must be an IP address of this machine, not ${describeValue(value)}` : null,
        ),
        expecting('a list of IP addresses'),
      )
      .max(32, 'has more than 32 items'),
  }
}

export const musterSchema = () => getKeys().schema
export type MusterKeys = z.output<ReturnType<typeof musterSchema>>

/** Lists all configuration keys as dotted paths under `muster:`. */
export function musterKeys(): string[] {
  const { muster, sections } = getKeys()

  const expandKeys = (names: readonly string[], prefix: string): string[] =>
    names.flatMap((name) => {
      const innerKeys = sections[`${prefix}${name}`]
      return innerKeys === undefined
        ? [`${prefix}${name}`]
        : expandKeys(Object.keys(innerKeys), `${prefix}${name}.`)
    })

  return expandKeys(Object.keys(muster), '')
}

/** Merges two configurations. Maps are merged by key, and lists are replaced. */
export const mergeMusterKeys = (base: MusterKeys, override: MusterKeys): MusterKeys =>
  deepMerge(base, override) as MusterKeys

function deepMerge(base: object, override: object): object {
  const result: Record<string, unknown> = { ...base }
  for (const [key, value] of Object.entries(override)) {
    const baseValue = result[key]
    result[key] = isRecord(baseValue) && isRecord(value) ? deepMerge(baseValue, value) : value
  }
  return result
}
