/** Translates the Kairos blocks of a cloud-config to muster settings. Keys under `muster:` take precedence. */

import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { describeValue } from '../config-error.ts'
import { externalDbError } from '../local/addresses.ts'
import { containsToken } from '../reading/secrecy.ts'
import { coerceBoolean, coerceInteger } from '../reading/values.ts'
import { kairosArgumentsEntry, kairosEnvironmentEntry } from './kairos-arguments.ts'
import type { KairosArguments, KairosDraft, KairosEntry, KairosK3s, Warn } from './types.ts'

const noArguments = (): KairosArguments => ({ args: null, env: null, replaceArgs: null, replaceEnv: null })

export const emptyKairosDraft = (): KairosDraft => ({
  token: null,
  networkId: null,
  expect: null,
  servers: null,
  vpnMode: null,
  dht: null,
  isDhtExplicit: false,
  writesHostNames: null,
  serverPreference: null,
  isAgent: false,
  k3s: {
    server: noArguments(),
    agent: { ...noArguments(), enabled: false },
    registry: null,
    externalDb: null,
    externalDbKey: 'p2p.auto.ha.external_db',
    flannel: null,
    dataDirectory: null,
    kubevip: { eip: null, enabled: null, staticPod: null, interface: null, version: null, image: null },
  },
  kind: null,
})

/** Defines a Kairos key whose value is validated with a schema. */
function entry<T>(
  key: string,
  musterKey: string | null,
  expectedType: string,
  schema: z.ZodType<T>,
  apply: (value: T | undefined, draft: KairosDraft, warn: Warn) => void,
): KairosEntry {
  return {
    key,
    musterKey,
    validate: (value) =>
      schema.safeParse(value).success ? null : `must be ${expectedType}, not ${describeValue(value)}`,
    apply: (value, draft, warn) =>
      apply(value === undefined ? undefined : schema.safeParse(value).data, draft, warn),
  }
}

/** Accepts numbers and booleans as strings, as the YAML parser of Kairos does. */
const lenientString = z.preprocess(
  (value) => (typeof value === 'number' || typeof value === 'boolean' ? String(value) : value),
  z.string(),
)

/** Accepts YAML 1.1 booleans such as `yes`, as the YAML parser of Kairos does. */
const lenientBoolean = z.preprocess(coerceBoolean, z.boolean())

const booleanEntry = (
  key: string,
  musterKey: string | null,
  apply: (value: boolean | undefined, draft: KairosDraft, warn: Warn) => void,
) => entry(key, musterKey, 'true or false', lenientBoolean, apply)

/** Defines a key that muster ignores with a warning. False and empty values cause no warning. */
const ignoredEntry = (key: string, hint: string): KairosEntry =>
  entry(key, null, 'any value', z.unknown(), (value, _draft, warn) => {
    if (isEmptyOrFalse(value)) return
    warn('config.ignored', 'has no effect in muster and is ignored', hint)
  })

export function isEmptyOrFalse(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.values(value).every(isEmptyOrFalse)
  return value === undefined || value === null || value === false || value === ''
}

const USE_DISTRIBUTION_HINT =
  'use muster.distribution.args and .env instead, and the same keys under muster.distribution.agent'

const DISTRIBUTION_KEYS = ['env', 'args', 'replace_env', 'replace_args']

/** The Kairos blocks that can start Kubernetes. If several are enabled, Kairos uses the first in this list. */
const DISTRIBUTION_BLOCKS = [
  ['k3s', 'k3s'],
  ['k3s-agent', 'k3s'],
  ['k0s', 'k0s'],
  ['k0s-worker', 'k0s'],
] as const

/** Maps alternative spellings of renamed Kairos keys to the spelling in KAIROS_TABLE. */
export const KAIROS_SYNONYMS: ReadonlyMap<string, string> = new Map([
  ['p2p.auto.enabled', 'p2p.auto.enable'],
  ['p2p.auto.ha.enabled', 'p2p.auto.ha.enable'],
  ['kubevip.enabled', 'kubevip.enable'],
])

const enabledAgent = ({ agent }: KairosK3s): KairosArguments | null => (agent.enabled ? agent : null)

const kubevipStringEntry = (key: 'interface' | 'version' | 'image', maxLength: number): KairosEntry =>
  entry(
    `kubevip.${key}`,
    `distribution.kubevip.${key}`,
    'a string',
    lenientString.refine((value) => value.length <= maxLength && !containsToken(value)),
    (value, draft) => {
      if (value !== undefined && value !== '') draft.k3s.kubevip[key] = value
    },
  )

/** The translation of each Kairos key. Order matters, because entries read what earlier entries have stored. */
export const KAIROS_TABLE: readonly KairosEntry[] = [
  entry('p2p.network_token', 'token', 'a token', lenientString, (value, draft) => {
    draft.token = value ?? null
  }),
  entry(
    'p2p.network_id',
    null,
    'a name',
    lenientString.refine((name) => !containsToken(name)),
    (value, draft) => {
      draft.networkId = value ?? null
    },
  ),
  entry(
    'p2p.minimum_nodes',
    'expect',
    'a whole number from 1 to 512',
    z.preprocess(coerceInteger, z.int().min(0).max(512)),
    (value, draft) => {
      // Kairos treats `minimum_nodes: 0` as unset, so use the default of two machines in that case.
      draft.expect = { count: value || 2, isFrom: value ? 'minimum_nodes' : 'default' }
    },
  ),
  entry(
    'p2p.role',
    'role',
    'master, worker or none',
    z.enum(['master', 'worker', 'none', '']),
    (value, draft, warn) => {
      // In Kairos, the role `none` means that the machine has no fixed role.
      if (value === undefined || value === '' || value === 'none') return
      if (value === 'worker') {
        draft.isAgent = true
        return
      }
      draft.serverPreference = 'prefer'
      if (draft.expect?.isFrom === 'default') {
        warn(
          'config.role',
          'in Kairos, a machine with this role does not wait for others; in muster, it waits for a second machine',
          'for a single-node cluster, set p2p.minimum_nodes: 1',
        )
      }
      warn(
        'config.role',
        `muster treats role ${value} only as a preference (${draft.serverPreference}), because the initial machines assign the roles automatically`,
        'set muster.server_preference instead, or omit both keys',
      )
    },
  ),
  booleanEntry('p2p.disable_dht', 'discovery.dht', (value, draft) => {
    draft.dht = value !== true
    draft.isDhtExplicit = value === false
  }),
  booleanEntry('p2p.dht_enabled', 'discovery.dht', (value, draft) => {
    if (value === undefined) return
    draft.dht = value
    draft.isDhtExplicit = value
  }),
  booleanEntry('p2p.vpn.create', 'vpn.mode', (value, draft) => {
    if (value === false) draft.vpnMode = 'none'
  }),
  booleanEntry('p2p.vpn.use', 'vpn.mode', (value, draft, warn) => {
    if (value !== false || draft.vpnMode === 'none') return
    draft.vpnMode = 'none'
    warn(
      'config.vpn',
      'muster creates no VPN with this setting, whereas Kairos creates a VPN that Kubernetes does not use',
      'remove this key to get a VPN that Kubernetes uses too, or set p2p.vpn.create: false',
    )
  }),
  ignoredEntry(
    'p2p.vpn.env',
    'this key configures EdgeVPN, which muster does not use: see muster.vpn and muster.discovery instead',
  ),
  entry(
    'p2p.auto.ha.master_nodes',
    'servers',
    'a whole number from 0 to 64',
    z.preprocess(coerceInteger, z.int().min(0).max(64)),
    (value, draft, warn) => {
      if (value === undefined) return
      // Add one, because the Kairos key `master_nodes` does not count the first server.
      const requestedCount = value + 1
      const servers = roundToServerTarget(requestedCount)
      draft.servers = servers
      if (servers === requestedCount) return
      warn(
        'config.servers',
        `${value} plus the first server is ${requestedCount} servers, but muster uses ${servers}, because the count must be odd and at most 7`,
        'set muster.servers to auto, 1, 3, 5 or 7',
      )
    },
  ),
  booleanEntry('p2p.auto.ha.enable', 'servers', (value, draft, warn) => {
    if (value === false) draft.servers = 1
    if (draft.servers !== null) return
    draft.servers = value === true ? 'auto' : 1
    if (value !== true) return
    warn(
      'config.servers',
      'master_nodes is not set: muster derives the number of servers from the number of machines',
      'set muster.servers to auto, 1, 3, 5 or 7',
    )
  }),
  {
    key: 'p2p.auto.ha.external_db',
    musterKey: 'distribution.external_db',
    validate: (value) =>
      typeof value === 'string' ? externalDbError(value) : 'must be the URL of a datastore',
    apply: (value, draft) => {
      if (typeof value === 'string' && value !== '') draft.k3s.externalDb = value
    },
  },
  booleanEntry('p2p.auto.enable', null, (value, _draft, warn) => {
    if (value !== false) return
    warn(
      'config.ignored',
      'has no effect in muster: muster always forms the cluster automatically',
      'remove this key',
    )
  }),
  ignoredEntry('p2p.dynamic_roles', 'in muster, the servers agree on every change of role'),
  booleanEntry('p2p.dns', 'vpn.names', (value, draft) => {
    draft.writesHostNames = value ?? null
  }),
  ignoredEntry('p2p.loglevel', 'set the environment variable MUSTER_LOG instead, for example to debug'),
  ...DISTRIBUTION_BLOCKS.map(([block, kind]) =>
    // `muster.distribution.kind` overrides the Kairos keys that select k3s or k0s, such as `k3s.enabled`. Read
    // `k3s-agent.enabled` regardless, because it also decides whether `k3s-agent.args` applies.
    booleanEntry(`${block}.enabled`, block === 'k3s-agent' ? null : 'distribution.kind', (value, draft) => {
      if (value !== true) return
      draft.kind ??= kind
      if (block === 'k3s-agent') draft.k3s.agent.enabled = true
    }),
  ),
  kairosArgumentsEntry('k3s.args', 'distribution.args', ({ server }) => server),
  kairosEnvironmentEntry('k3s.env', 'distribution.env', ({ server }) => server),
  booleanEntry('k3s.replace_args', 'distribution.replace_args', (value, { k3s }) => {
    k3s.server.replaceArgs = value ?? null
  }),
  booleanEntry('k3s.replace_env', 'distribution.replace_env', (value, { k3s }) => {
    k3s.server.replaceEnv = value ?? null
  }),
  booleanEntry('k3s.embedded_registry', 'distribution.registry', (value, { k3s }) => {
    k3s.registry = value ?? null
  }),
  kairosArgumentsEntry('k3s-agent.args', 'distribution.agent.args', enabledAgent),
  kairosEnvironmentEntry('k3s-agent.env', 'distribution.agent.env', enabledAgent),
  booleanEntry('k3s-agent.replace_args', 'distribution.agent.replace_args', (value, { k3s }) => {
    if (k3s.agent.enabled) k3s.agent.replaceArgs = value ?? null
  }),
  booleanEntry('k3s-agent.replace_env', 'distribution.agent.replace_env', (value, { k3s }) => {
    if (k3s.agent.enabled) k3s.agent.replaceEnv = value ?? null
  }),
  ...['k0s', 'k0s-worker'].flatMap((block) =>
    DISTRIBUTION_KEYS.map((key) => ignoredEntry(`${block}.${key}`, USE_DISTRIBUTION_HINT)),
  ),
  entry(
    'kubevip.eip',
    'address',
    'an IP address',
    z.string().refine((value) => value === '' || ipaddr.isValid(value)),
    (value, draft) => {
      if (value !== undefined && value !== '') draft.k3s.kubevip.eip = ipaddr.parse(value).toString()
    },
  ),
  booleanEntry('kubevip.enable', null, (value, { k3s }, warn) => {
    k3s.kubevip.enabled = value ?? null
    if (value !== true || k3s.kubevip.eip !== null) return
    warn('config.ignored', 'has no effect in muster unless a virtual IP address is set', 'set kubevip.eip')
  }),
  booleanEntry('kubevip.static_pod', 'distribution.kubevip.mode', (value, { k3s }) => {
    k3s.kubevip.staticPod = value ?? null
  }),
  kubevipStringEntry('interface', 15),
  kubevipStringEntry('version', 64),
  kubevipStringEntry('image', 256),
  ignoredEntry('kubevip.args', 'muster writes kube-vip’s manifest itself'),
  ignoredEntry('kubevip.manifest_url', 'muster writes kube-vip’s manifest itself'),
]

export const KAIROS_BLOCKS: readonly string[] = [
  ...new Set(KAIROS_TABLE.map(({ key }) => key.split('.')[0] ?? '')),
]
export const KNOWN_BLOCKS: readonly string[] = ['muster', ...KAIROS_BLOCKS]

export const isKairosK3sKey = (key: string): boolean =>
  /^(k3s|k3s-agent)\./.test(key) || key === 'p2p.auto.ha.external_db'

function roundToServerTarget(requestedCount: number): 1 | 3 | 5 | 7 {
  if (requestedCount >= 7) return 7
  if (requestedCount >= 5) return 5
  return requestedCount >= 3 ? 3 : 1
}
