/**
 * Finds or downloads the k3s or k0s binary, and verifies its checksum, architecture and version. Downloads are stored
 * in the state directory, because /usr may be read-only. At startup, a symbolic link selects the binary to run.
 */

import { constants } from 'node:fs'
import { chmod, copyFile, lstat, mkdir, readdir, readlink, rename, rm, stat, symlink } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import { computeFileSha256 } from '../../../base/files/checksum.ts'
import { moveDurably, syncDirectory } from '../../../base/files/durable-file.ts'
import { keepCopyOf } from '../../../base/files/owner-text.ts'
import { isExecutable } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import type { Progress } from '../../../downloads/content.ts'
import type { DatastoreError } from '../../datastore-problems.ts'
import type { KubernetesPaths } from '../paths.ts'
import {
  fileNotPresent,
  noArtefact,
  noBinary,
  notABinary,
  notFromServers,
  unsupportedArchitecture,
  unusableBinary,
  wrongArchitecture,
  wrongChecksum,
  wrongVersion,
} from '../problems/kubernetes-problems.ts'
import { parseBinaryVersion } from './binary-info.ts'
import { type Architecture, hostArchitecture, readBinaryFormat } from './elf.ts'
import { type ArtefactStore, type ChecksumCache, type FetchOptions, fetchArtefact } from './fetch.ts'
import type { BinaryRequest, RequestBinary } from './from-servers.ts'
import { removeOldVersions } from './unpacked-versions.ts'

const USUAL_DIRECTORIES = ['/usr/local/bin', '/usr/bin', '/opt/bin', '/usr/local/sbin', '/usr/sbin']
/**
 * If the download of the k3s or k0s binary stalls for this long, this machine asks the servers again to share the
 * binary. A server shares its binary only on request, and forgets the request when its daemon restarts.
 */
const REPEAT_REQUEST_AFTER_MS = 15_000

export interface InstalledBinary {
  readonly path: string
  readonly version: string
  /** The file's device, inode, size and mtime, to detect that an OS upgrade has replaced it. */
  readonly fileIdentity: string | null
}

export interface BinarySources {
  readonly paths: KubernetesPaths
  readonly configuredBinary: string | null
  readonly store: ArtefactStore | null
  readonly checksums: ChecksumCache
  readonly searchPath: string
  readonly requestBinary?: RequestBinary | undefined
  /** Obtains k3s automatically if no usable k3s is installed and the cluster settings list no binary to download. */
  readonly supplyBinary?:
    | ((
        version: string | null,
        arch: Architecture,
        localError: unknown,
        fetchOptions: FetchOptions,
      ) => Promise<InstalledBinary>)
    | undefined
}

/**
 * Returns the verified binary for these settings. If they list a download for this architecture, its checksum decides.
 * Otherwise the installed binary is used, and failing that one from an earlier download, a server or a k3s release.
 */
export async function findBinary(
  settings: Pick<KubernetesSettings, 'artefacts' | 'version'>,
  sources: BinarySources,
  fetchOptions: FetchOptions,
): Promise<InstalledBinary> {
  const architecture = hostArchitecture()
  const { kind } = sources.paths.binaryInfo
  if (architecture === null) throw unsupportedArchitecture(kind, process.arch)

  const { artefacts, version } = settings
  const artefact = artefacts.find(({ arch }) => arch === architecture)
  if (artefact === undefined) {
    const findLocal = async (): Promise<InstalledBinary> => {
      if (artefacts.length > 0) throw noArtefact(kind, architecture, version)
      return findLocalBinary(version, sources)
    }

    return findLocal().catch(async (error: unknown) => {
      if (sources.supplyBinary !== undefined && artefacts.length === 0) {
        return sources.supplyBinary(version, architecture, error, fetchOptions)
      }
      const obtained =
        (await findDownloadedBinary(version, sources)) ??
        (await downloadFromServers({ kind, arch: architecture, version }, sources, fetchOptions))
      if (obtained === null) throw error
      return obtained
    })
  }

  return installBinaryByChecksum(
    artefact.sha256,
    () => locateOrFetchArtefact(artefact, version, sources, fetchOptions),
    version,
    sources,
  )
}

/** Finds and verifies the binary that the operator or the OS image has installed on this machine. */
export const findLocalBinary = async (
  version: string | null,
  sources: BinarySources,
): Promise<InstalledBinary> => verifyBinary(await findLocalBinaryPath(sources), version, sources)

/** Installs and verifies the k3s or k0s binary with this checksum. Calls `fetch` only if it is not installed yet. */
export async function installBinaryByChecksum(
  sha256: string,
  fetch: () => Promise<string>,
  version: string | null,
  sources: BinarySources,
): Promise<InstalledBinary> {
  const { kind } = sources.paths.binaryInfo
  const path = join(dirname(sources.paths.binary), downloadedName(kind, sha256))
  if ((await sources.checksums.sha256(path)) !== sha256) {
    await installVerifiedCopy(await fetch(), { path, mode: 0o755, sha256 }, sources)
  }
  return verifyBinary(path, version, sources)
}

/** Copies a file into place. A copy with a wrong checksum is deleted, because it would later be run or imported. */
export async function installVerifiedCopy(
  source: string,
  { path, mode, sha256 }: { readonly path: string; readonly mode: number; readonly sha256: string },
  { paths, checksums }: BinarySources,
): Promise<void> {
  await replaceFile(source, path, mode)
  const actualSha256 = await checksums.sha256(path)
  if (actualSha256 === sha256) return

  await rm(path, { force: true })
  throw wrongChecksum(paths.binaryInfo.kind, source, actualSha256 ?? 'of nothing', sha256)
}

/** Returns an earlier download that has this version, or any version if `version` is null. */
export async function findDownloadedBinary(
  version: string | null,
  sources: BinarySources,
): Promise<InstalledBinary | null> {
  const directory = dirname(sources.paths.binary)
  const downloadedNames = (await readdir(directory).catch(() => [])).filter((name) =>
    DOWNLOADED_NAME_PATTERN.test(name),
  )
  for (const name of downloadedNames) {
    const binary = await verifyBinary(join(directory, name), version, sources).catch(() => null)
    if (binary !== null) return binary
  }
  return null
}

/** Downloads and verifies the binary that a server offers. Returns null if no server offers one. */
export async function downloadFromServers(
  request: BinaryRequest,
  sources: BinarySources,
  { signal, onProblem }: FetchOptions,
): Promise<InstalledBinary | null> {
  const { paths, store, requestBinary } = sources
  const { kind, version } = request
  const directory = dirname(paths.binary)

  const offer = requestBinary === undefined || store === null ? null : await requestBinary(request, signal)
  if (offer === null || store === null) return null

  const { sha256 } = offer
  const path = join(directory, downloadedName(kind, sha256))
  const artefact = { sha256, size: null, url: null, name: `${kind} ${offer.version}` }
  const repeatTimer = setInterval(
    () => void requestBinary?.(request, signal).catch(() => undefined),
    REPEAT_REQUEST_AFTER_MS,
  )
  let receivedBytes = 0

  const progress = ({ bytes, problem }: Progress): void => {
    if (bytes > receivedBytes) repeatTimer.refresh()
    receivedBytes = bytes
    onProblem(problem && notFromServers(kind, problem))
  }

  const storedPath = await store
    .ensure(artefact, { signal, progress })
    .finally(() => clearInterval(repeatTimer))
  await installVerifiedCopy(storedPath, { path, mode: 0o755, sha256 }, sources)
  return verifyBinary(path, version, sources)
}

/** Returns the path of a file with the artefact's checksum: an installed binary if one matches, or else a download. */
async function locateOrFetchArtefact(
  artefact: KubernetesSettings['artefacts'][number],
  version: string | null,
  { paths, configuredBinary, store, checksums, searchPath }: BinarySources,
  fetchOptions: FetchOptions,
): Promise<string> {
  const { arch, sha256, url } = artefact
  const { kind } = paths.binaryInfo

  let checksumError: DatastoreError | null = null
  if (configuredBinary !== null) {
    const localSha256 = await checksums.sha256(configuredBinary)
    if (localSha256 === sha256) return configuredBinary
    // The installed binary has the wrong checksum, and there is no URL to download the right one from. Save the error
    // for later, because another machine may still supply the right binary.
    if (localSha256 !== null && url === null) {
      checksumError = wrongChecksum(kind, configuredBinary, localSha256, sha256)
    }
  }

  const name = `${kind} ${version ?? sha256.slice(0, 12)}`
  for (const candidate of configuredBinary === null ? usualPaths(kind, searchPath) : []) {
    if ((await checksums.sha256(candidate)) === sha256) return candidate
  }

  if (store === null) {
    throw (
      checksumError ??
      fileNotPresent(
        kind,
        name,
        sha256,
        configuredBinary ?? `/usr/local/bin/${kind}, or the path in muster.distribution.bin`,
      )
    )
  }
  return fetchArtefact(
    kind,
    store,
    { sha256, size: null, url, name },
    `muster.distribution.download.${arch}`,
    {
      signal: fetchOptions.signal,
      onProblem: (problem) =>
        fetchOptions.onProblem(problem === null || checksumError === null ? problem : checksumError.problem),
    },
  )
}

/** Matches downloaded binaries, which are named by checksum. muster deletes no other files in their directory. */
const DOWNLOADED_NAME_PATTERN = /^k[03]s-[0-9a-f]{16}$/
const downloadedName = (kind: KubernetesKind, sha256: string): string => `${kind}-${sha256.slice(0, 16)}`

function usualPaths(kind: KubernetesKind, searchPath: string): string[] {
  const directories = [...searchPath.split(':').filter((directory) => directory !== ''), ...USUAL_DIRECTORIES]
  return [...new Set(directories.map((directory) => join(directory, kind)))]
}

async function findLocalBinaryPath({ configuredBinary, paths, searchPath }: BinarySources): Promise<string> {
  const { kind } = paths.binaryInfo
  const defaultPaths = usualPaths(kind, searchPath)
  const candidates = configuredBinary === null ? defaultPaths : [configuredBinary]
  for (const candidate of candidates) {
    if ((await isExecutable(candidate)) && !(await isManagedLink(candidate, paths))) return candidate
  }
  throw noBinary(kind, configuredBinary === null ? defaultPaths : [configuredBinary])
}

/** Whether the path is muster's link to a downloaded binary, as opposed to a binary that the operator installed. */
const isManagedLink = async (path: string, paths: KubernetesPaths): Promise<boolean> =>
  path === paths.binary && DOWNLOADED_NAME_PATTERN.test(await readlink(path).catch(() => ''))

async function verifyBinary(
  path: string,
  version: string | null,
  sources: BinarySources,
): Promise<InstalledBinary> {
  const localArchitecture = hostArchitecture() ?? process.arch
  const { binaryInfo } = sources.paths
  const { kind } = binaryInfo

  const format = await readBinaryFormat(path)
  if (format.kind === 'none') throw notABinary(kind, path)
  if (format.kind === 'elf' && format.architecture !== localArchitecture) {
    throw wrongArchitecture(
      kind,
      path,
      format.architecture,
      localArchitecture,
      binaryInfo.releaseName(localArchitecture),
    )
  }

  const result = await runProgram(path, binaryInfo.versionArguments, {
    timeoutMs: VERSION_TIMEOUT_MS,
    env: { PATH: sources.searchPath, ...binaryInfo.environment(sources.paths) },
    isEnvWhole: true,
  })

  const reportedVersion = parseBinaryVersion(binaryInfo, result.stdout)
  if (!result.ok || reportedVersion === null) {
    throw unusableBinary(kind, path, result.stderr || result.why || result.stdout)
  }
  if (version !== null && reportedVersion !== version) {
    throw wrongVersion(kind, path, reportedVersion, version)
  }
  return { path, version: reportedVersion, fileIdentity: await fileIdentity(path) }
}

export async function fileIdentity(path: string): Promise<string | null> {
  const stats = await stat(path, { bigint: true }).catch(() => null)
  return stats === null ? null : [stats.dev, stats.ino, stats.size, stats.mtimeNs].join()
}

/** The timeout for the version command, long enough for a cold start from a slow SD card. */
const VERSION_TIMEOUT_MS = 60_000

export async function replaceFile(source: string, path: string, mode: number): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o755 })
  const temporaryPath = `${path}.new`
  try {
    await copyFile(source, temporaryPath, constants.COPYFILE_FICLONE)
    await chmod(temporaryPath, mode)
    await moveDurably(temporaryPath, path)
  } catch (error) {
    await rm(temporaryPath, { force: true })
    throw error
  }
}

/**
 * Links `bin/k3s` or `bin/k0s` to a downloaded binary, removes old downloads, and returns the path to execute. A
 * preinstalled binary runs from its own path.
 */
export async function activateBinary(
  binary: InstalledBinary,
  paths: KubernetesPaths,
  checksumsToKeep: ReadonlySet<string>,
): Promise<string> {
  // Removing old extracted versions only frees disk space, so errors are ignored.
  if (paths.binaryInfo.kind === 'k3s') await removeOldVersions(paths.data).catch(() => undefined)

  const directory = dirname(paths.binary)
  const target = basename(binary.path)
  if (dirname(binary.path) !== directory || !DOWNLOADED_NAME_PATTERN.test(target)) return binary.path

  if ((await readlink(paths.binary).catch(() => null)) !== target) {
    const existing = await lstat(paths.binary).catch(() => null)
    if (existing?.isFile()) keepCopyOf(paths.binary)
    const temporaryPath = `${paths.binary}.new`
    await rm(temporaryPath, { force: true })
    await symlink(target, temporaryPath)
    await rename(temporaryPath, paths.binary)
    await syncDirectory(directory)
  }

  await removeDownloads(target, paths, checksumsToKeep)
  return paths.binary
}

/** Copies a preinstalled binary to the downloads, where it is still available after a boot of another OS image. */
export async function keepCopy(
  { path, version }: InstalledBinary,
  sources: BinarySources,
  checksumsToKeep: ReadonlySet<string>,
): Promise<void> {
  const sha256 = await computeFileSha256(path)
  const copy = await installBinaryByChecksum(sha256, async () => path, version, sources)
  await removeDownloads(basename(copy.path), sources.paths, checksumsToKeep)
}

async function removeDownloads(
  keptName: string,
  paths: KubernetesPaths,
  checksumsToKeep: ReadonlySet<string>,
): Promise<void> {
  const directory = dirname(paths.binary)
  const keptNames = new Set([
    keptName,
    ...[...checksumsToKeep].map((sha256) => downloadedName(paths.binaryInfo.kind, sha256)),
  ])
  for (const name of await readdir(directory)) {
    if (DOWNLOADED_NAME_PATTERN.test(name) && !keptNames.has(name)) await rm(join(directory, name))
  }
}
