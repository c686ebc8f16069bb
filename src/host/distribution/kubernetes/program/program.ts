/**
 * Finds or downloads the k3s or k0s binary, and verifies its checksum, architecture and version. Downloads are stored
 * in the state directory, because /usr may be read-only. At startup, a symbolic link selects the binary to run.
 */
import { constants } from 'node:fs'
import { chmod, copyFile, lstat, mkdir, readdir, readlink, rename, rm, stat, symlink } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import { moveDurably, syncDirectory } from '../../../base/files/durable-file.ts'
import { isExecutable } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import type { Progress } from '../../../downloads/content.ts'
import type { DatastoreError } from '../../datastore-problems.ts'
import type { KubernetesPaths } from '../paths.ts'
import {
  noArtefact,
  noBinary,
  noProgram,
  notFromServers,
  notHere,
  unsupportedArchitecture,
  unusableBinary,
  wrongArchitecture,
  wrongChecksum,
  wrongVersion,
} from '../problems/kubernetes-problems.ts'
import { type Architecture, ownArchitecture, readProgramFormat } from './elf.ts'
import { type ArtefactStore, type ChecksumCache, type FetchOptions, fetchArtefact } from './fetch.ts'
import type { AskServers, ProgramRequest } from './from-servers.ts'
import { versionIn } from './program-info.ts'
import { removeOldVersions } from './unpacked-versions.ts'

const USUAL_DIRECTORIES = ['/usr/local/bin', '/usr/bin', '/opt/bin', '/usr/local/sbin', '/usr/sbin']
/**
 * If the download of the k3s or k0s binary stalls for this long, this machine asks the servers again to share the
 * binary. A server shares its binary only on request, and forgets the request when its daemon restarts.
 */
const REPEAT_REQUEST_MS = 15_000

export interface InstalledProgram {
  readonly path: string
  readonly version: string
  /** The file's device, inode, size and mtime, to detect that an OS upgrade has replaced it. */
  readonly identity: string | null
}

export interface ProgramSources {
  readonly paths: KubernetesPaths
  readonly local: string | null
  readonly store: ArtefactStore | null
  readonly checksums: ChecksumCache
  readonly path: string
  readonly ask?: AskServers | undefined
  /** Obtains k3s automatically if no usable k3s is installed and the cluster settings list no binary to download. */
  readonly supply?:
    | ((
        version: string | null,
        arch: Architecture,
        localError: unknown,
        how: FetchOptions,
      ) => Promise<InstalledProgram>)
    | undefined
}

export async function findProgram(
  settings: Pick<KubernetesSettings, 'artefacts' | 'version'>,
  sources: ProgramSources,
  fetching: FetchOptions,
): Promise<InstalledProgram> {
  const architecture = ownArchitecture()
  const { kind } = sources.paths.program
  if (architecture === null) throw unsupportedArchitecture(kind, process.arch)
  const { artefacts, version } = settings
  const artefact = artefacts.find(({ arch }) => arch === architecture)
  if (artefact === undefined) {
    const own = async (): Promise<InstalledProgram> => {
      if (artefacts.length > 0) throw noArtefact(kind, architecture, version)
      return ownProgram(version, sources)
    }

    return own().catch(async (error: unknown) => {
      if (sources.supply !== undefined && artefacts.length === 0) {
        return sources.supply(version, architecture, error, fetching)
      }
      const given =
        (await fetchedEarlier(version, sources)) ??
        (await fromServers({ kind, arch: architecture, version }, sources, fetching))
      if (given === null) throw error
      return given
    })
  }
  return placeProgram(artefact.sha256, () => sourceOf(artefact, version, sources, fetching), version, sources)
}

/** Finds and verifies the binary that the operator or the OS image has installed on this machine. */
export const ownProgram = async (
  version: string | null,
  sources: ProgramSources,
): Promise<InstalledProgram> => verified(await localProgram(sources), version, sources)

/** Installs and verifies the k3s or k0s binary with this checksum. Calls `fetch` only if it is not installed yet. */
export async function placeProgram(
  sha256: string,
  fetch: () => Promise<string>,
  version: string | null,
  sources: ProgramSources,
): Promise<InstalledProgram> {
  const { kind } = sources.paths.program
  const path = join(dirname(sources.paths.binary), fetchedName(kind, sha256))
  if ((await sources.checksums.sha256(path)) !== sha256) {
    await placeCopy(await fetch(), { path, mode: 0o755, sha256 }, sources)
  }
  return verified(path, version, sources)
}

/** Copies a file into place. A copy with a wrong checksum is deleted, because it would later be run or imported. */
export async function placeCopy(
  source: string,
  { path, mode, sha256 }: { readonly path: string; readonly mode: number; readonly sha256: string },
  { paths, checksums }: ProgramSources,
): Promise<void> {
  await replaceFile(source, path, mode)
  const found = await checksums.sha256(path)
  if (found === sha256) return

  await rm(path, { force: true })
  throw wrongChecksum(paths.program.kind, source, found ?? 'of nothing', sha256)
}

export async function fetchedEarlier(
  version: string | null,
  sources: ProgramSources,
): Promise<InstalledProgram | null> {
  const directory = dirname(sources.paths.binary)
  const before = (await readdir(directory).catch(() => [])).filter((name) => FETCHED.test(name))
  for (const name of before) {
    const found = await verified(join(directory, name), version, sources).catch(() => null)
    if (found !== null) return found
  }
  return null
}

export async function fromServers(
  request: ProgramRequest,
  sources: ProgramSources,
  { signal, onProblem }: FetchOptions,
): Promise<InstalledProgram | null> {
  const { paths, store, ask } = sources
  const { kind, version } = request
  const directory = dirname(paths.binary)
  const given = ask === undefined || store === null ? null : await ask(request, signal)
  if (given === null || store === null) return null
  const { sha256 } = given
  const path = join(directory, fetchedName(kind, sha256))
  const artefact = { sha256, size: null, url: null, name: `${kind} ${given.version}` }
  const repeat = setInterval(() => void ask?.(request, signal).catch(() => undefined), REPEAT_REQUEST_MS)
  let received = 0

  const progress = ({ bytes, problem }: Progress): void => {
    if (bytes > received) repeat.refresh()
    received = bytes
    onProblem(problem && notFromServers(kind, problem))
  }

  const stored = await store.ensure(artefact, { signal, progress }).finally(() => clearInterval(repeat))
  await placeCopy(stored, { path, mode: 0o755, sha256 }, sources)
  return verified(path, version, sources)
}

async function sourceOf(
  artefact: KubernetesSettings['artefacts'][number],
  version: string | null,
  { paths, local, store, checksums, path }: ProgramSources,
  fetching: FetchOptions,
): Promise<string> {
  const { arch, sha256, url } = artefact
  const { kind } = paths.program
  let other: DatastoreError | null = null
  if (local !== null) {
    const found = await checksums.sha256(local)
    if (found === sha256) return local
    // The installed binary has the wrong checksum, and there is no URL to download the right one from. Save the error
    // for later, because another machine may still supply the right binary.
    if (found !== null && url === null) other = wrongChecksum(kind, local, found, sha256)
  }
  const name = `${kind} ${version ?? sha256.slice(0, 12)}`
  for (const candidate of local === null ? usualPaths(kind, path) : []) {
    if ((await checksums.sha256(candidate)) === sha256) return candidate
  }
  if (store === null) {
    throw (
      other ??
      notHere(kind, name, sha256, local ?? `/usr/local/bin/${kind}, or the path in muster.distribution.bin`)
    )
  }
  return fetchArtefact(
    kind,
    store,
    { sha256, size: null, url, name },
    `muster.distribution.download.${arch}`,
    {
      signal: fetching.signal,
      onProblem: (problem) =>
        fetching.onProblem(problem === null || other === null ? problem : other.problem),
    },
  )
}

/** Matches downloaded binaries, which are named by checksum. muster deletes no other files in their directory. */
const FETCHED = /^k[03]s-[0-9a-f]{16}$/
const fetchedName = (kind: KubernetesKind, sha256: string): string => `${kind}-${sha256.slice(0, 16)}`

function usualPaths(kind: KubernetesKind, path: string): string[] {
  const directories = [...path.split(':').filter((directory) => directory !== ''), ...USUAL_DIRECTORIES]
  return [...new Set(directories.map((directory) => join(directory, kind)))]
}

async function localProgram({ local, paths, path }: ProgramSources): Promise<string> {
  const { kind } = paths.program
  const usual = usualPaths(kind, path)
  const candidates = local === null ? usual : [local]
  for (const candidate of candidates) {
    if ((await isExecutable(candidate)) && !(await isInstalled(candidate, paths))) return candidate
  }
  throw noBinary(kind, local === null ? usual : [local])
}

/** Whether the path is muster's link to a downloaded binary, as opposed to a binary that the operator installed. */
const isInstalled = async (path: string, paths: KubernetesPaths): Promise<boolean> =>
  path === paths.binary && FETCHED.test(await readlink(path).catch(() => ''))

async function verified(
  path: string,
  version: string | null,
  sources: ProgramSources,
): Promise<InstalledProgram> {
  const own = ownArchitecture() ?? process.arch
  const { program: kindOf } = sources.paths
  const { kind } = kindOf
  const program = await readProgramFormat(path)
  if (program.kind === 'none') throw noProgram(kind, path)
  if (program.kind === 'elf' && program.architecture !== own) {
    throw wrongArchitecture(kind, path, program.architecture, own, kindOf.releaseName(own))
  }
  const result = await runProgram(path, kindOf.versionArguments, {
    timeoutMs: VERSION_MS,
    env: { PATH: sources.path, ...kindOf.environment(sources.paths) },
    isEnvWhole: true,
  })
  const found = versionIn(kindOf, result.stdout)
  if (!result.ok || found === null) {
    throw unusableBinary(kind, path, result.stderr || result.why || result.stdout)
  }
  if (version !== null && found !== version) throw wrongVersion(kind, path, found, version)
  return { path, version: found, identity: await fileIdentity(path) }
}

export async function fileIdentity(path: string): Promise<string | null> {
  const found = await stat(path, { bigint: true }).catch(() => null)
  return found === null ? null : [found.dev, found.ino, found.size, found.mtimeNs].join()
}

/** The timeout for the version command, long enough for a cold start from a slow SD card. */
const VERSION_MS = 60_000

export async function replaceFile(source: string, path: string, mode: number): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o755 })
  const temporary = `${path}.new`
  try {
    await copyFile(source, temporary, constants.COPYFILE_FICLONE)
    await chmod(temporary, mode)
    await moveDurably(temporary, path)
  } catch (error) {
    await rm(temporary, { force: true })
    throw error
  }
}

/**
 * Links `bin/k3s` or `bin/k0s` to a downloaded binary, removes old downloads, and returns the path to execute. A
 * preinstalled binary runs from its own path.
 */
export async function install(
  program: InstalledProgram,
  paths: KubernetesPaths,
  keep: ReadonlySet<string>,
): Promise<string> {
  // Removing old extracted versions only frees disk space, so errors are ignored.
  if (paths.program.kind === 'k3s') await removeOldVersions(paths.data).catch(() => undefined)
  const directory = dirname(paths.binary)
  const target = basename(program.path)
  if (dirname(program.path) !== directory || !FETCHED.test(target)) return program.path
  if ((await readlink(paths.binary).catch(() => null)) !== target) {
    const before = await lstat(paths.binary).catch(() => null)
    if (before?.isFile()) await rename(paths.binary, `${paths.binary}.before-muster`)
    const temporary = `${paths.binary}.new`
    await rm(temporary, { force: true })
    await symlink(target, temporary)
    await rename(temporary, paths.binary)
    await syncDirectory(directory)
  }
  const kept = new Set([target, ...[...keep].map((sha256) => fetchedName(paths.program.kind, sha256))])
  for (const name of await readdir(directory)) {
    if (FETCHED.test(name) && !kept.has(name)) await rm(join(directory, name))
  }
  return paths.binary
}
