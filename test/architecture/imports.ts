/** Defines what each component may import. Any other import fails, so that new dependencies are deliberate. */
import { posix } from 'node:path'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

interface Component {
  /** Matches the component's files. A file belongs to the first component that matches. */
  readonly files: RegExp
  /** The files of other components that this component may import. */
  readonly from: RegExp
  /** The packages and Node.js modules that this component may import. */
  readonly packages: RegExp
}

const ANY = /./
const NONE = /^$/

const orHostFiles = (others: RegExp, files: readonly string[]): RegExp =>
  new RegExp(`${others.source}|^src/host/(${files.join('|')})\\.ts$`)

export const COMPONENTS: Readonly<Record<string, Component>> = {
  core: {
    files: /^src\/(features\/[\w-]+\/)?core\//,
    from: NONE,
    packages: /^(zod|@ipld\/dag-cbor|multiformats\/.*|@noble\/hashes\/.*)$/,
  },
  // The daemon wires the host's components together, so it is the only host code that reads the configuration.
  daemon: {
    files: /^src\/host\/daemon(\/|\.ts$)/,
    from: /^src\/(core|host)\/|^src\/config\.ts$/,
    packages: ANY,
  },
  host: { files: /^src\/host\//, from: /^src\/core\//, packages: ANY },
  // Tools never run in the daemon. Most of them run on the operator's computer.
  tools: { files: /^src\/tools\//, from: /^src\/(core|host)\//, packages: ANY },
  // The configuration reuses some of the host's parsers and defaults.
  config: {
    files: /^src\/config(\/|\.ts$)/,
    from: orHostFiles(/^src\/(core|host\/base)\//, [
      'os/encrypted-layout/.*',
      'net/p2p/addresses/addresses',
      'net/p2p/errors',
      'os/images/boot-settings',
      'os/images/minisign',
      'os/images/registry/reference',
      'net/ranges/known-hosts',
      'os/kairos/cloud-config',
      'os/kairos/other-provider',
      'os/slot-settings',
    ]),
    packages: ANY,
  },
  // The CLI is a thin client, which shares process IDs, error types and formatting with the daemon. `up` starts a
  // daemon. `reset`, `doctor`, `boot`, `disk` and the rollback of a failed trial boot work without a daemon.
  cli: {
    files: /^src\/cli\//,
    from: orHostFiles(/^src\/(core|config|tools|host\/base)(\/|\.ts$)|^src\/host\/.*errors\.ts$/, [
      'api/answer-schemas',
      'api/client',
      'api/release-check',
      'api/status-client',
      'api/transport',
      'api/http',
      'api/remote/certificate',
      'api/remote/https-client',
      'api/remote/relay-client',
      'api/remote/relay-protocol',
      'api/remote/site-key',
      'api/status-text',
      'daemon',
      'os/encrypted-layout/.*',
      'distribution/kubernetes/binary/inspect',
      'downloads/blocks/blocks',
      'downloads/fetch-text',
      'observe/support/offline-support',
      'observe/journal/log-line',
      'observe/leftover-services',
      'observe/preflight/checks',
      'observe/preflight/environment',
      'observe/preflight/firewall/firewall',
      'observe/preflight/mesh-traffic',
      'observe/preflight/kubernetes-binary',
      'observe/preflight/listen-addresses',
      'observe/preflight/lan',
      'observe/preflight/state-disks',
      'observe/preflight/storage',
      'os/boots/fallback-boot',
      'os/engines/kairos/engine',
      'os/engines/kairos/installed',
      'os/guarded-commands/output',
      'os/guarded-commands/gated-process',
      'os/images/boot-settings',
      'os/sources/upload-requests',
      'os/rollout-step/failed-start',
      'state/identity/claim',
      'state/identity/peer-id',
      'state/reset',
    ]),
    packages: ANY,
  },
  featureCli: { files: /^src\/features\/([\w-]+\/cli\/|cli\.ts$)/, from: /^src\//, packages: ANY },
  // The daemon loads this code, so it must not pull in the CLI.
  feature: {
    files: /^src\/features\/(?![\w-]+\/cli\/)/,
    from: /^src\/(core|host|config|tools)\b/,
    packages: ANY,
  },
  main: { files: /^src\/main\.ts$/, from: /^src\/|^package\.json$/, packages: ANY },
  sim: { files: /^sim\//, from: /^src\//, packages: ANY },
  // The lab uses the simulator's random number generator and flags.
  lab: { files: /^lab\//, from: /^(src|sim)\//, packages: ANY },
  test: {
    files: /^test\//,
    from: /^(src|sim|lab|scripts)\/|^package\.json$|^vitest\.config\.ts$/,
    packages: ANY,
  },
  // Man pages are generated from the commands, and packages contain the files that `image build` installs.
  scripts: { files: /^scripts\//, from: /^package\.json$|^src\/(cli|tools\/system)\//, packages: ANY },
}

/**
 * The layers of src/core, lowest first. Files directly in src/core form the top layer. A layer must not import
 * values from a higher layer. Type imports are exempt, because the node's state includes the types of all layers.
 */
const CORE_LAYERS: readonly (readonly string[])[] = [
  ['base'],
  ['kubernetes'],
  ['old-formats'],
  ['plan'],
  ['gossip'],
  ['consensus'],
  ['membership'],
  ['bootstrap'],
  ['locks', 'serving'],
  ['datastore'],
  ['os'],
  ['guarded-commands'],
  ['rollouts', 'shared-address', 'failover'],
  ['generations'],
  ['status'],
  ['shutdown'],
]

/** @returns null outside src/core, and -1 for a folder that belongs to no layer */
function coreLayerOf(path: string): number | null {
  const [, folder] = /^src\/core\/(?:([^/]+)\/)?/.exec(path) ?? [null, null]
  if (folder === null) return null
  return folder === undefined ? CORE_LAYERS.length : CORE_LAYERS.findIndex((layer) => layer.includes(folder))
}

export function coreLayerErrors(source: SourceFile): RuleViolation[] {
  const own = coreLayerOf(source.path)
  if (own === null) return []
  if (own < 0) return [violationAt(source, 0, 'the folder is missing from CORE_LAYERS')]
  const { staticImports, staticExports } = source.module
  const values = [
    ...staticImports
      .filter(({ entries }) => entries.length === 0 || entries.some(({ isType }) => !isType))
      .map(({ moduleRequest, start }) => ({ to: moduleRequest.value, start })),
    ...staticExports.flatMap(({ entries, start }) =>
      entries.flatMap(({ moduleRequest, isType }) =>
        moduleRequest === null || isType ? [] : [{ to: moduleRequest.value, start }],
      ),
    ),
  ]
  return values.flatMap(({ to, start }) => {
    const target = posix.join(posix.dirname(source.path), to)
    const isHigher = to.startsWith('.') && (coreLayerOf(target) ?? 0) > own
    return isHigher
      ? [violationAt(source, start, `this file must not use ${target}, which is in a higher layer`)]
      : []
  })
}

/** The layers of src/host, lowest first. Even types must not come from a higher layer (docs/architecture.md). */
const HOST_LAYERS = [
  'base',
  'state',
  'net',
  'downloads',
  'distribution',
  'os',
  'observe',
  'serving',
  'departure',
  'api',
  'daemon',
]

/** @returns null outside src/host, and -1 for a folder that belongs to no layer */
function hostLayerOf(path: string): number | null {
  const folder = /^src\/host\/([\w-]+)/.exec(path)?.[1]
  return folder === undefined ? null : HOST_LAYERS.indexOf(folder)
}

/** The only imports into src/features from the rest of src. The daemon and the CLI each load one list of features. */
const FEATURE_LISTS: Readonly<Record<string, string>> = {
  'src/host/daemon.ts': 'src/features/daemon.ts',
  'src/cli/command.ts': 'src/features/cli.ts',
}

/** The features that a feature may import. */
const DEPENDENCIES: Readonly<Record<string, readonly string[]>> = {
  alerts: ['sealed-settings', 'shutdown'],
  apps: ['volumes'],
  backups: ['sealed-settings'],
  dashboard: ['backups', 'volumes'],
  fleet: ['alerts', 'apps', 'backups', 'sealed-settings', 'volumes'],
  placement: ['shutdown'],
  recovery: ['alerts', 'backups', 'sealed-settings', 'volumes'],
  shutdown: ['backups'],
  volumes: ['backups'],
}

const featureOf = (path: string): string | undefined => /^src\/features\/([\w-]+)\//.exec(path)?.[1]

function crossesFeatureBoundary(path: string, target: string): boolean {
  if (!path.startsWith('src/') || !target.startsWith('src/features/')) return false
  const own = featureOf(path)
  if (own === undefined) return !path.startsWith('src/features/')
  return ![own, ...(DEPENDENCIES[own] ?? [])].includes(featureOf(target) ?? '')
}

export function importErrors(source: SourceFile): RuleViolation[] {
  const own = Object.entries(COMPONENTS).find(([, { files }]) => files.test(source.path))
  if (own === undefined) return [violationAt(source, 0, 'the file belongs to no component')]
  const [name, component] = own
  const violations: RuleViolation[] = []
  const layer = hostLayerOf(source.path)
  if (layer === -1) return [violationAt(source, 0, 'the folder is missing from HOST_LAYERS')]
  const check = (specifier: string, offset: number): void => {
    const isFile = specifier.startsWith('.')
    const target = isFile ? posix.join(posix.dirname(source.path), specifier) : specifier
    if (FEATURE_LISTS[source.path] === target) return
    const isAllowed = isFile
      ? component.files.test(target) || component.from.test(target)
      : component.packages.test(target)
    if (!isAllowed || crossesFeatureBoundary(source.path, target))
      violations.push(violationAt(source, offset, `${name} must not import ${target}`))
    else if (layer !== null && (hostLayerOf(target) ?? 0) > layer)
      violations.push(
        violationAt(source, offset, `this file must not import ${target}, which is in a higher layer`),
      )
  }
  const { staticImports, staticExports, dynamicImports } = source.module
  for (const { moduleRequest, start } of staticImports) check(moduleRequest.value, start)
  for (const { entries, start } of staticExports) {
    for (const { moduleRequest } of entries) if (moduleRequest !== null) check(moduleRequest.value, start)
  }
  for (const { moduleRequest, start } of dynamicImports) {
    const text = source.text.slice(moduleRequest.start, moduleRequest.end)
    const literal = /^(['"])(.*)\1$/s.exec(text)?.[2]
    if (literal !== undefined) check(literal, start)
    else if (source.path.startsWith('src/'))
      violations.push(
        violationAt(source, start, `${name} must not import a computed path: no tool can follow it`),
      )
  }
  return violations
}

/** Finds import cycles, including those through type imports, re-exports and dynamic imports. */
export function importCycles(sources: readonly SourceFile[]): string[] {
  const unvisited = new Map(sources.map((source) => [source.path, source]))
  const visit = (path: string, importers: readonly string[]): string[] => {
    if (importers.includes(path)) return [[...importers.slice(importers.indexOf(path)), path].join(' -> ')]
    const text = unvisited.get(path)?.text ?? ''
    unvisited.delete(path)
    return [...text.matchAll(/(?:from |import[ (]\s*)'(\.[^']*)'/g)].flatMap(([, specifier = '']) =>
      visit(posix.join(posix.dirname(path), specifier), [...importers, path]),
    )
  }
  return sources.flatMap(({ path }) => visit(path, []))
}
