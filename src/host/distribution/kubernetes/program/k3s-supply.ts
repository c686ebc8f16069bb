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
import { type KubernetesSettings, k3sVersion } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import type { ReleaseFile } from '../../../downloads/k3s-release.ts'
import type { OriginOptions } from '../../../downloads/origin.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import { downloadFails, downloading, onlyAgentHas, seekingProgram } from '../problems/release-problems.ts'
import { readStarted } from '../start/last-start.ts'
import { readDefaultVersion, writeDefaultVersion } from './default-version.ts'
import { type Architecture, ownArchitecture } from './elf.ts'
import type { ArtefactStore, FetchOptions } from './fetch.ts'
import {
  fetchedEarlier,
  fromServers,
  type InstalledProgram,
  ownProgram,
  type ProgramSources,
  placeProgram,
} from './program.ts'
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
  bundled(): readonly { readonly version: string; readonly arch: string | null; readonly sha256: string }[]
}

/** How long to wait for other machines to report their k3s version. Reachable machines need only seconds. */
const RESPONSE_WAIT_MS = 30_000
/** How long to wait for a running k3s download before checking again whether a server or the local disk has k3s. */
const ATTEMPT_MS = 2_000
/** How long the local k3s version is cached. Many machines may ask at once, and each check runs the binary. */
const VERSION_CACHE_MS = 2_000

/** The k3s version in the settings, or null if they specify none. */
type PinnedVersion = string | null

interface Search {
  /** The k3s version that is being downloaded, or null if no download has started. */
  version: string | null
  /** When this machine began waiting for others to report their k3s versions (monotonic ms), or null if not waiting. */
  waitsSince: number | null
}

export class K3sSupply {
  readonly #options: SupplyOptions
  readonly #sources: ProgramSources & { readonly store: ArtefactStore }
  readonly #order: () => KubernetesOrder | null
  readonly #downloads: ReleaseDownloads
  readonly #searches = new Map<PinnedVersion, Search>()
  readonly #found = new Map<PinnedVersion, { readonly version: string; readonly sha256: string }>()
  #own: { readonly at: number; readonly version: Promise<string | null> } | null = null
  #choseEarly = false

  constructor(
    options: SupplyOptions,
    sources: ProgramSources & { readonly store: ArtefactStore },
    order: () => KubernetesOrder | null,
  ) {
    this.#options = options
    this.#sources = sources
    this.#order = order
    this.#downloads = new ReleaseDownloads(options.source, options.origin, sources.store)
  }

  /**
   * Makes one attempt to obtain k3s. `localError` says why the local binary is unusable. Throws a DatastoreError until
   * the binary is available, even while a background download is making normal progress.
   */
  async find(
    named: PinnedVersion,
    arch: Architecture,
    localError: unknown,
    how: FetchOptions,
  ): Promise<InstalledProgram> {
    const order = this.#order()
    if (order === null || !(localError instanceof DatastoreError)) throw localError
    const search = this.#searches.get(named) ?? { version: null, waitsSince: null }
    this.#searches.set(named, search)
    if (named === null && order.clusterId === null) this.#choseEarly = true
    const version = named ?? (await this.#defaultVersion(order, arch, search, how.signal))
    how.signal.throwIfAborted()
    if (version === null) throw hasWaited(search) ? localError : seekingProgram()
    if (search.version !== version) this.#endDownload(search, arch)
    const program =
      (await fetchedEarlier(version, this.#sources)) ??
      (await this.#get({ version, arch }, search, localError, how))
    const { checksums, store, paths } = this.#sources
    const sha256 = await checksums.sha256(program.path)
    how.signal.throwIfAborted()
    if (named === null && order.clusterId !== null) await writeDefaultVersion(paths.state, version)
    if (sha256 !== null) {
      this.#found.set(named, { version, sha256 })
      // Let machines without internet access download k3s from this one. Ignore errors, as the local k3s is unaffected.
      void store.offer(sha256, program.path).catch(() => undefined)
    }
    this.#endDownload(search, arch)
    this.#searches.delete(named)
    return program
  }

  /**
   * Returns true once, when the cluster has formed, if this machine picked its k3s version before then. The caller must
   * pick again, so that the version matches what the servers actually run.
   */
  mustChooseAgain({ clusterId }: KubernetesOrder): boolean {
    if (!this.#choseEarly || clusterId === null) return false
    this.#choseEarly = false
    return true
  }

  /** Returns the SHA-256 of the k3s binary that was obtained for these settings, if any. */
  checksumFor({ version, artefacts }: KubernetesSettings): string | null {
    return artefacts.length > 0 ? null : (this.#found.get(version)?.sha256 ?? null)
  }

  /** Returns the checksums of the k3s binaries that must be kept in the content store. */
  kept({ settings, prepare }: KubernetesOrder): string[] {
    const found = [settings, prepare.settings].flatMap((each) => this.checksumFor(each) ?? [])
    return [...found, ...this.#downloads.checksums()]
  }

  /** Answers another machine's query about which k3s version this machine has. */
  async versionReport({ arch, version, isStuck }: VersionQuery): Promise<VersionReport> {
    const order = this.#order()
    const own = await this.#ownVersion()
    const chose = this.#searches.get(null)?.version ?? this.#found.get(null)?.version ?? null
    const unpinned = this.#unpinnedVersion(order, own)
    if (version === null) return { ...EMPTY_VERSION_REPORT, has: unpinned, chose }
    if (order?.role !== 'server') return EMPTY_VERSION_REPORT
    const file = { version, arch }
    const named = [order.settings.version, order.prepare.settings.version]
    const bundled = this.#bundledChecksum(file)
    if (arch === ownArchitecture()) {
      const isHere = own === version || named.some((each) => this.#found.get(each)?.version === version)
      const sha256 = this.#downloads.peek(file)?.sha256 ?? bundled
      return { ...EMPTY_VERSION_REPORT, has: isHere ? version : null, sha256 }
    }
    // A peer may ask this server to download k3s for it. Allow that only for k3s versions that this cluster uses.
    const isOfCluster = [...named, unpinned, chose].includes(version) && k3sVersion(version) !== null
    const helps = isOfCluster && (isStuck || this.#downloads.peek(file) !== null)
    return { ...EMPTY_VERSION_REPORT, sha256: helps ? this.#downloads.want(file, bundled).sha256 : bundled }
  }

  stop(): void {
    this.#downloads.stop()
  }

  // --- Choosing the version ---

  /** Chooses the k3s version if the settings specify none. Returns null while it cannot be determined yet. */
  async #defaultVersion(
    order: KubernetesOrder,
    arch: Architecture,
    search: Search,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { state } = this.#sources.paths
    const noted = readDefaultVersion(state)
    if (noted !== null) return noted
    // No k3s version is configured or saved as the default, so reuse the version that last ran on this machine. That
    // avoids asking the other machines, which may be down.
    const ran = order.action === 'run' && order.version === null ? readStarted(state)?.k3s : undefined
    if (ran !== undefined && (await fetchedEarlier(ran, this.#sources)) !== null) return ran
    const isBootstrapping = order.clusterId === null && order.role === 'server'
    const request = { arch, version: null, isStuck: false }
    const others = await this.#options.queryVersions(request, isBootstrapping ? 'members' : 'servers', signal)
    const servers = others.filter(({ isServer }) => isServer)
    const unpinned = this.#unpinnedVersion(order, null)
    if (order.clusterId !== null) {
      const isMember = (id: string): boolean => order.members.some((member) => member.id === id)
      const running = firstReported(
        servers.filter(({ id }) => isMember(id)),
        'has',
      )
      return running ?? (isMember(order.self.id) ? unpinned : null)
    }
    if (!isBootstrapping) return firstReported(servers, 'has') ?? firstReported(servers, 'chose')
    return firstReported(servers, 'has') ?? unpinned ?? this.#builtInVersion(others, search)
  }

  /** Falls back to muster's default k3s version, for a new cluster whose servers have no k3s installed. */
  #builtInVersion(others: readonly VersionResponse[], search: Search): string | null {
    const { version } = this.#options.source.tested
    // Fail instead of using muster's default k3s version if an agent has another version installed. The operator
    // probably wants the agent's version, and a cluster that starts on a newer k3s cannot be downgraded to it.
    for (const { name, versionReport } of others) {
      if (versionReport?.has != null && versionReport.has !== version) {
        throw onlyAgentHas(name, versionReport.has)
      }
    }
    return search.version !== null || haveAllResponded(others) || hasWaited(search) ? version : null
  }

  /** Returns the k3s version that this machine runs, or would run, if the settings specify no version. */
  #unpinnedVersion(order: KubernetesOrder | null, own: string | null): string | null {
    const { state } = this.#sources.paths
    const ran = readStarted(state)?.k3s ?? null
    // Report the k3s version that is running (`ran`) rather than the version on disk (`own`). They differ if the binary
    // was replaced and k3s has not restarted yet.
    if (own !== null) return order?.version === null ? (ran ?? own) : own
    return readDefaultVersion(state) ?? ran ?? this.#options.bundled()[0]?.version ?? null
  }

  #ownVersion(): Promise<string | null> {
    const now = performance.now()
    if (this.#own === null || now - this.#own.at >= VERSION_CACHE_MS) {
      const version = ownProgram(null, this.#sources).then(
        (program) => program.version,
        () => null,
      )
      this.#own = { at: now, version }
    }
    return this.#own.version
  }

  // --- Fetching the binary ---

  async #get(
    file: ReleaseFile,
    search: Search,
    localError: DatastoreError,
    how: FetchOptions,
  ): Promise<InstalledProgram> {
    const { version, arch } = file
    const isStuck = this.#downloads.peek(file)?.failure != null
    const servers = await this.#options.queryVersions({ ...file, isStuck }, 'servers', how.signal)
    const isOnServer = firstReported(servers, 'has') !== null
    const given = isOnServer ? await fromServers({ kind: 'k3s', ...file }, this.#sources, how) : null
    if (given !== null) return given
    if (!mayDownload(localError.problem, this.#sources.local) || k3sVersion(version) === null) {
      throw localError
    }
    if (search.version === null && (isOnServer || !haveAllResponded(servers))) {
      if (!hasWaited(search)) throw seekingProgram()
      if (isOnServer) throw localError
    }
    how.signal.throwIfAborted()
    search.version = version
    const download = this.#downloads.want(
      file,
      this.#bundledChecksum(file) ?? firstReported(servers, 'sha256'),
    )
    await Promise.race([download.ended, sleep(ATTEMPT_MS, undefined, { ref: false })])
    const { path, sha256, failure } = download
    if (path !== null && sha256 !== null) {
      return placeProgram(sha256, async () => path, version, this.#sources)
    }
    throw failure === null ? downloading(version) : downloadFails(localError, version, arch, failure)
  }

  #bundledChecksum({ version, arch }: ReleaseFile): string | null {
    return (
      this.#options.bundled().find((each) => each.version === version && each.arch === arch)?.sha256 ?? null
    )
  }

  #endDownload(search: Search, arch: Architecture): void {
    if (search.version === null) return
    this.#downloads.drop({ version: search.version, arch })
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

const firstReported = (responses: readonly VersionResponse[], key: keyof VersionReport): string | null =>
  responses.map(({ versionReport }) => versionReport?.[key] ?? null).find((value) => value !== null) ?? null

const haveAllResponded = (responses: readonly VersionResponse[]): boolean =>
  responses.every(({ versionReport }) => versionReport !== null)

/** Whether the wait for other machines' responses has timed out. The first call starts the timer. */
function hasWaited(search: Search): boolean {
  const now = performance.now()
  search.waitsSince ??= now
  return now - search.waitsSince >= RESPONSE_WAIT_MS
}
