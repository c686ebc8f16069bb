/** Defines the k3s settings in the plan; k0s uses a subset. They hold no secrets, as every member reads the plan. */
import * as z from 'zod'
import { encode, sameBytes } from '../base/codec.ts'
import { countSchema, NAME_PATTERN } from '../base/record.ts'

const sha256Schema = z.string().regex(/^[0-9a-f]{64}$/)
const urlSchema = z.string().min(1).max(1_024)
const argumentSchema = z.string().min(1).max(512)

/** Matches versions such as v1.33.10+k3s1, v1.34.0-rc1+k3s1 and v1.33.4+k0s.0. */
const VERSION_PATTERN =
  /^v(\d{1,4})\.(\d{1,4})\.(\d{1,4})(?:-[0-9a-z.-]{1,32})?\+(?:(?<k3s>k3s)|k0s\.)(\d{1,4})$/

/** Matches the names of files and apps in the plan. They are safe in file paths and in Kubernetes API paths. */
export const FILE_NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/
export const fileNameSchema = z.string().regex(FILE_NAME_PATTERN)

/** A file that a machine downloads from its URL or from a peer, or that an operator supplies. */
const fileSchema = z.strictObject({
  name: fileNameSchema,
  url: urlSchema.nullable(),
  sha256: sha256Schema,
})

export type Manifest = z.infer<typeof fileSchema>
export const MANIFESTS_MAX = 32
export const manifestListSchema = z.array(fileSchema).max(MANIFESTS_MAX)

/** A manifest name must be a DNS label, because k3s names a Kubernetes object after the file, up to its first dot. */
export const manifestNameSchema = z.string().regex(/^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$/)
export const manifestFileSchema = fileSchema.omit({ name: true })

const argumentsSchema = z.strictObject({
  args: z.array(argumentSchema).max(64),
  env: z.record(z.string().regex(/^[A-Za-z_][A-Za-z0-9_]{0,127}$/), z.string().max(2_048)),
  /** If true, `args` replaces muster's default arguments instead of being added to them. */
  replaceArgs: z.boolean(),
  replaceEnv: z.boolean(),
})
export type K3sArguments = z.infer<typeof argumentsSchema>

const kubevipSchema = z.strictObject({
  eip: z.union([z.ipv4(), z.ipv6()]),
  /** The network interface for the virtual IP. Null selects the interface with the machine's LAN address. */
  interface: z.string().min(1).max(15).nullable(),
  mode: z.enum(['manifest', 'static-pod']),
  version: z.string().min(1).max(64),
  image: z.string().min(1).max(256),
})

const ruleSchema = z.strictObject({
  /** Selects the machines that the rule applies to. `names` are globs, and null matches every machine. */
  match: z.strictObject({
    names: z.array(z.string().min(1).max(63)).max(64).nullable(),
    role: z.enum(['server', 'agent']).nullable(),
  }),
  labels: z.record(z.string().min(1).max(317), z.string().max(63)),
  taints: z.array(argumentSchema).max(32),
})
export type K3sRule = z.infer<typeof ruleSchema>

/** Limits the JSON size of the settings, because every update of the cluster state carries one or more full copies. */
const SETTINGS_CHARACTERS_MAX = 16_384

export const kubernetesSettingsSchema = z
  .strictObject({
    /** The version to run, or null to run whichever binary the machine has. */
    version: z.string().max(64).regex(VERSION_PATTERN).nullable(),
    /** The binary for each architecture. Without a URL, it must already be on the machine or on a peer. */
    artefacts: z
      .array(
        z.strictObject({
          arch: z.enum(['amd64', 'arm64', 'arm']),
          url: urlSchema.nullable(),
          sha256: sha256Schema,
        }),
      )
      .max(3),
    /** Container images, for sites without a registry. */
    images: z.array(fileSchema).max(16),
    /** The manifests to apply. An empty list is omitted, for compatibility with older releases. */
    manifests: z.array(fileSchema).min(1).max(MANIFESTS_MAX).optional(),
    server: argumentsSchema,
    agent: argumentsSchema,
    flannel: z.enum(['vxlan', 'host-gw', 'none']),
    /** Enables the embedded registry mirror of k3s. */
    registry: z.boolean(),
    /** Whether the datastore is external. Its URL is secret, and stays in each machine's configuration. */
    external: z.boolean(),
    kubevip: kubevipSchema.nullable(),
    /** Node labels and taints for the machines that match each rule. */
    rules: z.array(ruleSchema).max(64),
    /** etcd's heartbeat interval, which the leader sets if the default is too short (etcd-heartbeat.ts). */
    etcdHeartbeatMs: countSchema.optional(),
  })
  .refine((settings) => JSON.stringify(settings).length <= SETTINGS_CHARACTERS_MAX, {
    error: `must have at most ${SETTINGS_CHARACTERS_MAX} characters in total`,
  })
export type KubernetesSettings = z.infer<typeof kubernetesSettingsSchema>

export const defaultKubernetesSettings = (): KubernetesSettings => ({
  version: null,
  artefacts: [],
  images: [],
  server: { args: [], env: {}, replaceArgs: false, replaceEnv: false },
  agent: { args: [], env: {}, replaceArgs: false, replaceEnv: false },
  flannel: 'vxlan',
  registry: false,
  external: false,
  kubevip: null,
  rules: [],
})

const differencesCache = new WeakMap<
  KubernetesSettings,
  { readonly here: KubernetesSettings; readonly differences: string[] }
>()

/**
 * Lists the Kubernetes settings in which this machine's configuration differs from the plan.
 * @param configKeyOf returns the configuration key of a setting such as `server.args`, or null to omit the setting
 */
export function k3sDifferences(
  localSettings: KubernetesSettings | null,
  clusterSettings: KubernetesSettings | null,
  configKeyOf: (setting: string) => string | null = (setting) => setting,
): readonly string[] {
  if (localSettings === null || clusterSettings === null) return []

  // The settings are compared every second, so cache the result. That is safe, because settings objects never change.
  const cached = differencesCache.get(clusterSettings)
  const differences =
    cached?.here === localSettings ? cached.differences : findDifferences(localSettings, clusterSettings)
  differencesCache.set(clusterSettings, { here: localSettings, differences })

  return differences.flatMap((setting) => {
    const key = configKeyOf(setting)
    if (key === null) return []
    return setting === 'version'
      ? `${key} is ${localSettings.version ?? 'not set'} here, ${clusterSettings.version ?? 'not set'} in the cluster`
      : `different ${key}`
  })
}

function findDifferences(localSettings: KubernetesSettings, clusterSettings: KubernetesSettings): string[] {
  // If this machine's configuration sets no k3s version, do not report the cluster's version as a difference. The
  // operator then chooses the version with `muster k3s upgrade`.
  const isVersionUnset = localSettings.version === null && localSettings.artefacts.length === 0
  return differingKeys(localSettings, clusterSettings)
    .filter((key) => !(isVersionUnset && (key === 'version' || key === 'artefacts')))
    .flatMap((key) =>
      key === 'server' || key === 'agent'
        ? differingKeys(localSettings[key], clusterSettings[key]).map((subkey) => `${key}.${subkey}`)
        : key,
    )
}

/** Returns the keys whose values differ between two objects, including keys that only one object has. */
const differingKeys = <T extends object>(a: T, b: T): (keyof T & string)[] =>
  (Object.keys({ ...b, ...a }) as (keyof T & string)[]).filter(
    (key) => !sameBytes(encode(a[key] ?? null), encode(b[key] ?? null)),
  )

export const sameKubernetesSettings = (a: KubernetesSettings, b: KubernetesSettings): boolean =>
  sameBytes(encode(a), encode(b))

export const manifestsOf = (settings: KubernetesSettings | null): readonly Manifest[] =>
  settings?.manifests ?? []

export const sameManifests = (a: readonly Manifest[], b: readonly Manifest[]): boolean =>
  sameBytes(encode(a), encode(b))

export function withManifests(
  { manifests: _, ...settings }: KubernetesSettings,
  manifests: readonly Manifest[],
): KubernetesSettings {
  return manifests.length === 0 ? settings : { ...settings, manifests: [...manifests] }
}

/** Returns a copy of `settings` whose list of Kubernetes manifests is taken from `source`. */
export const withManifestsFrom = (
  settings: KubernetesSettings,
  source: KubernetesSettings | null,
): KubernetesSettings => withManifests(settings, manifestsOf(source))

/** Whether a settings change must be applied one machine at a time, which is true unless only manifests change. */
export const needsRollout = (a: KubernetesSettings | null, b: KubernetesSettings | null): boolean =>
  a !== null && b !== null && !sameKubernetesSettings(withManifestsFrom(a, b), b)

export interface K3sVersion {
  readonly kind: 'k3s' | 'k0s'
  readonly major: number
  readonly minor: number
  readonly patch: number
  /** The distribution's own release number, such as the final 1 in `+k3s1`. */
  readonly release: number
}

export function parseK3sVersion(text: string): K3sVersion | null {
  const match = VERSION_PATTERN.exec(text)
  if (match === null) return null

  // Group 4 is the named group `k3s`.
  const [major, minor, patch, release] = [1, 2, 3, 5].map((group) => Number(match[group]))
  if (major === undefined || minor === undefined || patch === undefined || release === undefined) return null
  return { kind: match.groups?.k3s === undefined ? 'k0s' : 'k3s', major, minor, patch, release }
}

export function matchesRule(rule: K3sRule, name: string, role: 'server' | 'agent'): boolean {
  const { names, role: requiredRole } = rule.match
  return (
    (requiredRole === null || requiredRole === role) &&
    (names === null || names.some((glob) => matchesGlob(glob, name)))
  )
}

function matchesGlob(glob: string, name: string): boolean {
  const pattern = glob
    .replace(/[.+^${}()|[\]\\]/g, '\\$&')
    .replaceAll('*', '.*')
    .replaceAll('?', '.')
  return NAME_PATTERN.test(name) && new RegExp(`^${pattern}$`).test(name)
}
