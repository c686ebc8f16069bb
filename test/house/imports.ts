/** What each part may import. Anything else fails, so that a new part or package is a decision. */
import { posix } from 'node:path'
import { faultAt, type RuleFault, type SourceFile } from './source.ts'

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

export const ROOMS: Readonly<Record<string, Room>> = {
  core: {
    is: /^src\/core\//,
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
  // Parsers and defaults that the host already has.
  config: {
    is: /^src\/config(\/|\.ts$)/,
    from: /^src\/core\/|^src\/host\/(network\/(addresses\/addresses|errors)|kairos\/(cloud-config|other-provider)|mesh\/mesh|files\/text-encoding|notices\/webhook-payload|backups\/s3-(address|keys)|slots\/slot-settings|slots\/images\/(minisign|registry\/reference))\.ts$/,
    packages: ANY,
  },
  // A thin client of the daemon. `up` starts one, and both name processes, tell errors apart, and write ages
  // and files alike. `reset`, `doctor`, `image` and most of `bundle` work without one, as do a rendezvous, a
  // k3s that muster did not start, and a trial whose muster does not start.
  cli: {
    is: /^src\/cli\//,
    from: /^src\/core\/|^src\/config(\/|\.ts$)|^src\/host\/(daemon|errands\/(gated-process|process-identity)|files\/(checksum|text-encoding|durable-file)|process\/(left-running|own-command-line)|state\/reset|identity\/peer-id|apps\/app-report|backups\/existing\/backup|bundles\/(make|manifest|muster-packages|parts|read)|content\/fetch-text|distribution\/kubernetes\/program\/inspect|disk-images\/make|install\/(machines|serve|stick)|kairos\/process|preflight\/(checks|environment|kubernetes-program|listen-addresses)|rendezvous\/rendezvous-server|slots\/turn\/failed-start|journal\/log-line|inquiry\/offline-support|api\/(answer-schemas|client|errors|http|status-text|view)|page\/(assets|content-security-policy|render-page)|remote\/(certificate|https-client)|[a-z/-]*errors)\.ts$/,
    packages: ANY,
  },
  main: { is: /^src\/main\.ts$/, from: /^src\/|^package\.json$/, packages: ANY },
  sim: { is: /^sim\//, from: /^src\//, packages: ANY },
  // It shares the simulator's random numbers and flags.
  lab: { is: /^lab\//, from: /^(src|sim)\/|^scripts\/node-options\.ts$/, packages: ANY },
  test: {
    is: /^test\//,
    from: /^(src|sim|lab|scripts)\/|^package\.json$|^vitest\.config\.ts$/,
    packages: ANY,
  },
  // The manual pages are made from the verbs.
  scripts: { is: /^scripts\//, from: /^package\.json$|^src\/cli\//, packages: ANY },
}

/**
 * The lowest first; files beside these folders stand on top. Elections must not learn about Kubernetes
 * because it is an import away. Types may come from anywhere: the state is made of all parts.
 */
const FLOORS: readonly (readonly string[])[] = [
  ['ground'],
  ['kubernetes'],
  ['plan'],
  ['gossip'],
  ['consensus'],
  ['membership'],
  ['founding'],
  ['locks'],
  ['datastore'],
  ['os'],
  ['errands'],
  ['rollouts', 'shared-address'],
  ['eras'],
  ['status'],
]

/** @returns null for what is not of the core; -1 for a folder without a floor */
function floorOf(path: string): number | null {
  const [, folder] = /^src\/core\/(?:([^/]+)\/)?/.exec(path) ?? [null, null]
  if (folder === null) return null
  return folder === undefined ? FLOORS.length : FLOORS.findIndex((floor) => floor.includes(folder))
}

export function floorFaults(source: SourceFile): RuleFault[] {
  const own = floorOf(source.path)
  if (own === null) return []
  if (own < 0) return [faultAt(source, 0, 'its folder is on no floor that the import rules know')]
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
    return isUp ? [faultAt(source, start, `it must not use ${target}, which is a floor above it`)] : []
  })
}

export function importFaults(source: SourceFile): RuleFault[] {
  const own = Object.entries(ROOMS).find(([, { is }]) => is.test(source.path))
  if (own === undefined) return [faultAt(source, 0, 'it is in no room that the import rules know')]
  const [name, room] = own
  const faults: RuleFault[] = []
  const check = (specifier: string, offset: number): void => {
    const isFile = specifier.startsWith('.')
    const target = isFile ? posix.join(posix.dirname(source.path), specifier) : specifier
    const isAllowed = isFile ? room.is.test(target) || room.from.test(target) : room.packages.test(target)
    if (!isAllowed) faults.push(faultAt(source, offset, `${name} must not import ${target}`))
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
      faults.push(faultAt(source, start, `${name} must not import what it computes: no tool can follow it`))
  }
  return faults
}
