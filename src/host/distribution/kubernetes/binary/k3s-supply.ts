/**
 * Obtains k3s for a machine that lacks it, if the settings specify no download.
 *
 * The version comes from the first of: the settings, this machine's last run, the datastore members, any server, and
 * muster's default release. The binary comes from an earlier download, a server, or else the official release.
 *
 * Only servers are trusted. A version that was chosen before the datastore existed is chosen again afterwards, so that
 * machines with different muster versions still agree on one k3s version.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { ReleaseSource } from '../../../../core/kubernetes/k3s-release.ts'
import { type KubernetesSettings, parseK3sVersion } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import type { ReleaseFile } from '../../../downloads/k3s-release.ts'
import type { OriginOptions } from '../../../downloads/origin.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import {
  downloadFails,
  downloadInProgress,
  onlyAgentHasBinary,
  seekingBinary,
} from '../problems/release-problems.ts'
import { readLastStart } from '../start/last-start.ts'
import {
  type BinarySources,
  downloadFromServers,
  findDownloadedBinary,
  findLocalBinary,
  type InstalledBinary,
  installBinaryByChecksum,
} from './binary.ts'
import { readDefaultVersion, writeDefaultVersion } from './default-version.ts'
import { type Architecture, hostArchitecture } from './elf.ts'
import type { ArtefactStore, FetchOptions } from './fetch.ts'
import { ReleaseDownloads } from './release-downloads.ts'
import {
  EMPTY_VERSION_REPORT,
  type QueryVersions,
  type VersionQuery,
  type VersionReport,
  type VersionResponse,
} from './version-query.ts'

export interface SupplyOptions {
  readonly source: ReleaseSource
  readonly origin: OriginOptions
  readonly queryVersions: QueryVersions
  /** Lists the k3s binaries in the offline bundles loaded on this machine, newest first. */
  bundledBinaries(): readonly {
    readonly version: string
    readonly arch: string | null
    readonly sha256: string
  }[]
}

/** How long to wait for other machines to report their k3s version. Reachable machines need only seconds. */
const RESPONSE_TIMEOUT_MS = 30_000
/** How long to wait for a running k3s download before checking again whether a server or the local disk has k3s. */
const DOWNLOAD_POLL_INTERVAL_MS = 2_000
/** How long the local k3s version is cached. Many machines may ask at once, and each check runs the binary. */
const VERSION_CACHE_TTL_MS = 2_000

/** The k3s version in the settings, or null if they specify none. */
type PinnedVersion = string | null

interface VersionSearch {
  /** The k3s version that is being downloaded, or null if no download has started. */
  version: string | null
  /** When this machine began waiting for others to report their k3s versions (monotonic ms), or null if not waiting. */
  waitsSince: number | null
}

export class K3sSupply {
  readonly #options: SupplyOptions
  readonly #sources: BinarySources & { readonly store: ArtefactStore }
  readonly #currentSpec: () => KubernetesSpec | null
  readonly #downloads: ReleaseDownloads
  readonly #searches = new Map<PinnedVersion, VersionSearch>()
  readonly #obtained = new Map<PinnedVersion, { readonly version: string; readonly sha256: string }>()
  #cachedLocalVersion: { readonly at: number; readonly version: Promise<string | null> } | null = null
  #choseBeforeBootstrap = false

  constructor(
    options: SupplyOptions,
    sources: BinarySources & { readonly store: ArtefactStore },
    currentSpec: () => KubernetesSpec | null,
  ) {
    this.#options = options
    this.#sources = sources
    this.#currentSpec = currentSpec
    this.#downloads = new ReleaseDownloads(options.source, options.origin, sources.store)
  }

  /**
   * Makes one attempt to obtain k3s. `localError` says why the local binary is unusable. Throws a DatastoreError until
   * the binary is available, even while a background download is making normal progress.
   */
  async find(
    pinnedVersion: PinnedVersion,
    arch: Architecture,
    localError: unknown,
    fetchOptions: FetchOptions,
  ): Promise<InstalledBinary> {
    const spec = this.#currentSpec()
    if (spec === null || !(localError instanceof DatastoreError)) throw localError

    const search = this.#searches.get(pinnedVersion) ?? { version: null, waitsSince: null }
    this.#searches.set(pinnedVersion, search)
    if (pinnedVersion === null && spec.clusterId === null) this.#choseBeforeBootstrap = true

    const version = pinnedVersion ?? (await this.#defaultVersion(spec, arch, search, fetchOptions.signal))
    fetchOptions.signal.throwIfAborted()
    if (version === null) throw hasTimedOut(search) ? localError : seekingBinary()

    if (search.version !== version) this.#endDownload(search, arch)
    const binary =
      (await findDownloadedBinary(version, this.#sources)) ??
      (await this.#obtainBinary({ version, arch }, search, localError, fetchOptions))

    const { checksums, store, paths } = this.#sources
    const sha256 = await checksums.sha256(binary.path)
    fetchOptions.signal.throwIfAborted()
    if (pinnedVersion === null && spec.clusterId !== null) await writeDefaultVersion(paths.state, version)
    if (sha256 !== null) {
      this.#obtained.set(pinnedVersion, { version, sha256 })
      // Let machines without internet access download k3s from this one. Ignore errors, as the local k3s is unaffected.
      void store.offer(sha256, binary.path).catch(() => undefined)
    }

    this.#endDownload(search, arch)
    this.#searches.delete(pinnedVersion)
    return binary
  }

  /**
   * Returns true once, when the cluster has formed, if this machine picked its k3s version before then. The caller must
   * pick again, so that the version matches what the servers actually run.
   */
  mustChooseAgain({ clusterId }: KubernetesSpec): boolean {
    if (!this.#choseBeforeBootstrap || clusterId === null) return false
    this.#choseBeforeBootstrap = false
    return true
  }

  /** Returns the SHA-256 of the k3s binary that was obtained for these settings, if any. */
  checksumFor({ version, artefacts }: KubernetesSettings): string | null {
    return artefacts.length > 0 ? null : (this.#obtained.get(version)?.sha256 ?? null)
  }

  /** Returns the checksums of the k3s binaries that must be kept in the content store. */
  checksumsToKeep({ settings, prepare }: KubernetesSpec): string[] {
    const obtainedChecksums = [settings, prepare.settings].flatMap(
      (revisionSettings) => this.checksumFor(revisionSettings) ?? [],
    )
    return [...obtainedChecksums, ...this.#downloads.checksums()]
  }

  /** Answers another machine's query about which k3s version this machine has. */
  async versionReport({ arch, version, isStuck }: VersionQuery): Promise<VersionReport> {
    const spec = this.#currentSpec()
    const localVersion = await this.#localVersion()
    const chosenVersion = this.#searches.get(null)?.version ?? this.#obtained.get(null)?.version ?? null
    const unpinnedVersion = this.#unpinnedVersion(spec, localVersion)
    if (version === null) return { ...EMPTY_VERSION_REPORT, has: unpinnedVersion, chose: chosenVersion }
    if (spec?.role !== 'server') return EMPTY_VERSION_REPORT

    const file = { version, arch }
    const pinnedVersions = [spec.settings.version, spec.prepare.settings.version]
    const bundledSha256 = this.#bundledChecksum(file)
    if (arch === hostArchitecture()) {
      const hasVersion =
        localVersion === version ||
        pinnedVersions.some((pinnedVersion) => this.#obtained.get(pinnedVersion)?.version === version)
      const sha256 = this.#downloads.peek(file)?.sha256 ?? bundledSha256
      return { ...EMPTY_VERSION_REPORT, has: hasVersion ? version : null, sha256 }
    }

    // A peer may ask this server to download k3s for it. Allow that only for k3s versions that this cluster uses.
    const isClusterVersion =
      [...pinnedVersions, unpinnedVersion, chosenVersion].includes(version) &&
      parseK3sVersion(version) !== null
    const downloadsForPeer = isClusterVersion && (isStuck || this.#downloads.peek(file) !== null)
    return {
      ...EMPTY_VERSION_REPORT,
      sha256: downloadsForPeer ? this.#downloads.request(file, bundledSha256).sha256 : bundledSha256,
    }
  }

  stop(): void {
    this.#downloads.stop()
  }

  // --- Choosing the version ---

  /** Chooses the k3s version if the settings specify none. Returns null while it cannot be determined yet. */
  async #defaultVersion(
    spec: KubernetesSpec,
    arch: Architecture,
    search: VersionSearch,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { state } = this.#sources.paths
    const recordedVersion = readDefaultVersion(state)
    if (recordedVersion !== null) return recordedVersion

    // No k3s version is configured or saved as the default, so reuse the version that last ran on this machine. That
    // avoids asking the other machines, which may be down.
    const lastRunVersion =
      spec.action === 'run' && spec.version === null ? readLastStart(state)?.k3s : undefined
    if (
      lastRunVersion !== undefined &&
      (await findDownloadedBinary(lastRunVersion, this.#sources)) !== null
    ) {
      return lastRunVersion
    }

    const isBootstrapping = spec.clusterId === null && spec.role === 'server'
    const request = { arch, version: null, isStuck: false }
    const responses = await this.#options.queryVersions(
      request,
      isBootstrapping ? 'members' : 'servers',
      signal,
    )
    const servers = responses.filter(({ isServer }) => isServer)
    const unpinnedVersion = this.#unpinnedVersion(spec, null)

    if (spec.clusterId !== null) {
      const isMember = (id: string): boolean => spec.members.some((member) => member.id === id)
      const runningVersion = firstReported(
        servers.filter(({ id }) => isMember(id)),
        'has',
      )
      return runningVersion ?? (isMember(spec.self.id) ? unpinnedVersion : null)
    }

    if (!isBootstrapping) return firstReported(servers, 'has') ?? firstReported(servers, 'chose')
    return firstReported(servers, 'has') ?? unpinnedVersion ?? this.#builtInVersion(responses, search)
  }

  /** Falls back to muster's default k3s version, for a new cluster whose servers have no k3s installed. */
  #builtInVersion(responses: readonly VersionResponse[], search: VersionSearch): string | null {
    const { version } = this.#options.source.tested
    // Fail instead of using muster's default k3s version if an agent has another version installed. The operator
    // probably wants the agent's version, and a cluster that starts on a newer k3s cannot be downgraded to it.
    for (const { name, versionReport } of responses) {
      if (versionReport?.has != null && versionReport.has !== version) {
        throw onlyAgentHasBinary(name, versionReport.has)
      }
    }

    // Wait for all responses or the timeout, unless the download has already started.
    return search.version !== null || haveAllResponded(responses) || hasTimedOut(search) ? version : null
  }

  /** Returns the k3s version that this machine runs, or would run, if the settings specify no version. */
  #unpinnedVersion(spec: KubernetesSpec | null, localVersion: string | null): string | null {
    const { state } = this.#sources.paths
    const lastRunVersion = readLastStart(state)?.k3s ?? null
    // Report the k3s version that is running rather than the version on disk. They differ if the binary was replaced
    // and k3s has not restarted yet.
    if (localVersion !== null) return spec?.version === null ? (lastRunVersion ?? localVersion) : localVersion
    return readDefaultVersion(state) ?? lastRunVersion ?? this.#options.bundledBinaries()[0]?.version ?? null
  }

  #localVersion(): Promise<string | null> {
    const now = performance.now()
    if (this.#cachedLocalVersion === null || now - this.#cachedLocalVersion.at >= VERSION_CACHE_TTL_MS) {
      const version = findLocalBinary(null, this.#sources).then(
        (binary) => binary.version,
        () => null,
      )
      this.#cachedLocalVersion = { at: now, version }
    }
    return this.#cachedLocalVersion.version
  }

  // --- Fetching the binary ---

  async #obtainBinary(
    file: ReleaseFile,
    search: VersionSearch,
    localError: DatastoreError,
    fetchOptions: FetchOptions,
  ): Promise<InstalledBinary> {
    const { version, arch } = file
    // If this machine's own download fails, it asks the servers to download the file for it.
    const isStuck = this.#downloads.peek(file)?.failure != null
    const servers = await this.#options.queryVersions({ ...file, isStuck }, 'servers', fetchOptions.signal)
    const isOnServer = firstReported(servers, 'has') !== null

    const serverBinary = isOnServer
      ? await downloadFromServers({ kind: 'k3s', ...file }, this.#sources, fetchOptions)
      : null
    if (serverBinary !== null) return serverBinary

    if (
      !mayDownload(localError.problem, this.#sources.configuredBinary) ||
      parseK3sVersion(version) === null
    ) {
      throw localError
    }
    // Before starting a download, wait a while for a server that has the binary or has not responded yet.
    if (search.version === null && (isOnServer || !haveAllResponded(servers))) {
      if (!hasTimedOut(search)) throw seekingBinary()
      if (isOnServer) throw localError
    }

    fetchOptions.signal.throwIfAborted()
    search.version = version
    const download = this.#downloads.request(
      file,
      this.#bundledChecksum(file) ?? firstReported(servers, 'sha256'),
    )
    await Promise.race([download.ended, sleep(DOWNLOAD_POLL_INTERVAL_MS, undefined, { ref: false })])

    const { path, sha256, failure } = download
    if (path !== null && sha256 !== null) {
      return installBinaryByChecksum(sha256, async () => path, version, this.#sources)
    }
    throw failure === null ? downloadInProgress(version) : downloadFails(localError, version, arch, failure)
  }

  #bundledChecksum({ version, arch }: ReleaseFile): string | null {
    return (
      this.#options
        .bundledBinaries()
        .find((bundledFile) => bundledFile.version === version && bundledFile.arch === arch)?.sha256 ?? null
    )
  }

  #endDownload(search: VersionSearch, arch: Architecture): void {
    if (search.version === null) return
    this.#downloads.cancel({ version: search.version, arch })
    search.version = null
    search.waitsSince = null
  }
}

/**
 * Whether muster may download k3s to fix this problem: k3s has the wrong version, or k3s is missing and the operator
 * has not configured a path for it (`bin`). A binary that fails to run is left for the operator to fix.
 */
export const mayDownload = ({ code }: HostProblem, bin: string | null): boolean =>
  code === 'k3s.wrong-version' || (code === 'k3s.no-binary' && bin === null)

/** Returns the first value that any machine reported for a field, such as the version that it `has` or `chose`. */
const firstReported = (responses: readonly VersionResponse[], key: keyof VersionReport): string | null =>
  responses.map(({ versionReport }) => versionReport?.[key] ?? null).find((value) => value !== null) ?? null

const haveAllResponded = (responses: readonly VersionResponse[]): boolean =>
  responses.every(({ versionReport }) => versionReport !== null)

/** Whether the wait for other machines' responses has timed out. The first call starts the timer. */
function hasTimedOut(search: VersionSearch): boolean {
  const now = performance.now()
  search.waitsSince ??= now
  return now - search.waitsSince >= RESPONSE_TIMEOUT_MS
}
