/** What each part may import. Anything else fails, so that a new part or package is a decision. */
import { posix } from 'node:path'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

interface Room {
  /** The first room that fits a file is the file's. */
  readonly is: RegExp
  /** Files of this project, beside its own. */
  readonly from: RegExp
  /** Packages, and modules of Node. */
  readonly packages: RegExp
}

const ANY = /./
const NONE = /^$/

const orOfHost = (others: RegExp, files: readonly string[]): RegExp =>
  new RegExp(`${others.source}|^src/host/(${files.join('|')})\\.ts$`)

export const ROOMS: Readonly<Record<string, Room>> = {
  core: {
    is: /^src\/(features\/[\w-]+\/)?core\//,
    from: NONE,
    packages: /^(zod|@ipld\/dag-cbor|multiformats\/.*|@noble\/hashes\/.*)$/,
  },
  // The host's one place that knows the settings: it makes a node of its parts.
  daemon: {
    is: /^src\/host\/daemon(\/|\.ts$)/,
    from: /^src\/(core|host)\/|^src\/config\.ts$/,
    packages: ANY,
  },
  host: { is: /^src\/host\//, from: /^src\/core\//, packages: ANY },
  // What never runs in the daemon: most of it on a laptop.
  tools: { is: /^src\/tools\//, from: /^src\/(core|host)\//, packages: ANY },
  // Parsers and defaults that the host already has.
  config: {
    is: /^src\/config(\/|\.ts$)/,
    from: orOfHost(/^src\/(core|host\/base)\//, [
      'os/encrypted-layout/.*',
      'net/p2p/addresses/addresses',
      'net/p2p/errors',
      'os/images/minisign',
      'os/images/registry/reference',
      'os/kairos/cloud-config',
      'os/kairos/other-provider',
      'os/slot-settings',
    ]),
    packages: ANY,
  },
  // A thin client of the daemon. `up` starts one, and both name processes, tell errors apart, and write ages
  // alike. `reset`, `doctor`, `boot` and `disk` work without one, as does a trial whose muster does not start.
  cli: {
    is: /^src\/cli\//,
    from: orOfHost(/^src\/(core|config|tools|host\/base)(\/|\.ts$)|^src\/host\/.*errors\.ts$/, [
      'api/answer-schemas',
      'api/client',
      'api/http',
      'api/remote/certificate',
      'api/remote/https-client',
      'api/status-text',
      'daemon',
      'os/encrypted-layout/.*',
      'distribution/kubernetes/program/inspect',
      'downloads/blocks/blocks',
      'downloads/fetch-text',
      'observe/support/offline-support',
      'observe/journal/log-line',
      'observe/left-running',
      'observe/preflight/checks',
      'observe/preflight/environment',
      'observe/preflight/kubernetes-program',
      'observe/preflight/listen-addresses',
      'os/boots/stand-in',
      'os/engines/kairos/engine',
      'os/engines/kairos/installed',
      'os/guarded-commands/output',
      'os/guarded-commands/gated-process',
      'os/sources/upload-requests',
      'os/rollout-step/failed-start',
      'state/identity/peer-id',
      'state/reset',
    ]),
    packages: ANY,
  },
  featureCli: { is: /^src\/features\/([\w-]+\/cli\/|cli\.ts$)/, from: /^src\//, packages: ANY },
  // The daemon loads this code, so it must not pull in the CLI.
  feature: {
    is: /^src\/features\/(?![\w-]+\/cli\/)/,
    from: /^src\/(core|host|config|tools)\b/,
    packages: ANY,
  },
  main: { is: /^src\/main\.ts$/, from: /^src\/|^package\.json$/, packages: ANY },
  sim: { is: /^sim\//, from: /^src\//, packages: ANY },
  // It shares the simulator's random numbers and flags.
  lab: { is: /^lab\//, from: /^(src|sim)\//, packages: ANY },
  test: {
    is: /^test\//,
    from: /^(src|sim|lab|scripts)\/|^package\.json$|^vitest\.config\.ts$/,
    packages: ANY,
  },
  // The manual pages are made from the verbs, and packages have the files that `image build` puts into a system.
  scripts: { is: /^scripts\//, from: /^package\.json$|^src\/(cli|tools\/system)\//, packages: ANY },
}

/**
 * The lowest first; files beside these folders stand on top. Elections must not learn about Kubernetes
 * because it is an import away. Types may come from anywhere: the state is made of all parts.
 */
const FLOORS: readonly (readonly string[])[] = [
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

/** @returns null for what is not of the core; -1 for a folder without a floor */
function floorOf(path: string): number | null {
  const [, folder] = /^src\/core\/(?:([^/]+)\/)?/.exec(path) ?? [null, null]
  if (folder === null) return null
  return folder === undefined ? FLOORS.length : FLOORS.findIndex((floor) => floor.includes(folder))
}

export function floorErrors(source: SourceFile): RuleViolation[] {
  const own = floorOf(source.path)
  if (own === null) return []
  if (own < 0) return [violationAt(source, 0, 'its folder is on no floor that the import rules know')]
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
    const isUp = to.startsWith('.') && (floorOf(target) ?? 0) > own
    return isUp ? [violationAt(source, start, `it must not use ${target}, which is a floor above it`)] : []
  })
}

/** The lowest first. Each imports only those before it, types included (docs/architecture.md). */
const LAYERS = [
  'base',
  'state',
  'net',
  'downloads',
  'distribution',
  'os',
  'observe',
  'serving',
  'api',
  'daemon',
]

/** @returns null for what is not of the host; -1 for a folder that is no layer */
function layerOf(path: string): number | null {
  const folder = /^src\/host\/([\w-]+)/.exec(path)?.[1]
  return folder === undefined ? null : LAYERS.indexOf(folder)
}

/** The only imports from the base into src/features: each entry point runs one list. */
const FEATURE_LISTS: Readonly<Record<string, string>> = {
  'src/host/daemon.ts': 'src/features/daemon.ts',
  'src/cli/command.ts': 'src/features/cli.ts',
}

/** The features that a feature may import. */
const DEPENDENCIES: Readonly<Record<string, readonly string[]>> = {
  alerts: ['shutdown'],
  dashboard: ['backups', 'volumes'],
  placement: ['shutdown'],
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
  const own = Object.entries(ROOMS).find(([, { is }]) => is.test(source.path))
  if (own === undefined) return [violationAt(source, 0, 'it is in no room that the import rules know')]
  const [name, room] = own
  const faults: RuleViolation[] = []
  const layer = layerOf(source.path)
  if (layer === -1) return [violationAt(source, 0, 'its folder is none of the host’s layers')]
  const check = (specifier: string, offset: number): void => {
    const isFile = specifier.startsWith('.')
    const target = isFile ? posix.join(posix.dirname(source.path), specifier) : specifier
    if (FEATURE_LISTS[source.path] === target) return
    const isAllowed = isFile ? room.is.test(target) || room.from.test(target) : room.packages.test(target)
    if (!isAllowed || crossesFeatureBoundary(source.path, target))
      faults.push(violationAt(source, offset, `${name} must not import ${target}`))
    else if (layer !== null && (layerOf(target) ?? 0) > layer)
      faults.push(violationAt(source, offset, `it must not import ${target}, which is a layer above it`))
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
      faults.push(
        violationAt(source, start, `${name} must not import what it computes: no tool can follow it`),
      )
  }
  return faults
}
