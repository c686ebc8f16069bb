/**
 * Downloads the plan's manifests on a server, and hands them to k3s or k0s only while the server holds a lease that
 * shows that they are current (core/datastore/manifest-lease.ts). This runs in a separate loop, because one pass of the
 * distribution's reconciler can take minutes.
 */

import { readFile } from 'node:fs/promises'
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type DistributionKind, isKubernetes, type KubernetesKind } from '../../../core/base/settings.ts'
import type { Manifest } from '../../../core/kubernetes/settings.ts'
import type { ManifestsSpec } from '../../../core/plan/specs.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import { detectEncryption } from '../../base/files/encrypted-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Content } from '../../downloads/content.ts'
import { problemFromError } from '../datastore-problems.ts'
import { ChecksumCache, fetchArtefact } from '../kubernetes/binary/fetch.ts'
import { BLOCKED_POLL_INTERVAL_MS } from '../timing.ts'
import { type ChartPolicy, editedTrailer } from './chart-policy.ts'
import {
  installEditedManifest,
  installManifest,
  keepEditedManifest,
  type ManifestDirectory,
  manifestDirectory,
  manifestNames,
  manifestPath,
  removeManifest,
  withdrawManifest,
} from './files.ts'
import { type ManifestGuard, startManifestGuard } from './guard.ts'

export interface ManifestReconcilerOptions {
  /**
   * Whether to assume k3s or k0s until the plan is known. muster needs this at startup to find and withdraw the
   * possibly outdated Kubernetes manifests that it wrote during its previous run.
   */
  readonly expectedKind: DistributionKind
  readonly dataDirectory: string | null
  readonly content: Pick<Content, 'ensure' | 'find' | 'hideFromAgents'>
  readonly log: WriteLog
  chartPolicy(): ChartPolicy
  /** Gives the policy to the manifest's HelmCharts that have none. */
  withFailurePolicy(bytes: Uint8Array, policy: string): { text: string } | 'unchanged' | 'impossible'
}

/** A file that this server has handed to k3s or k0s. */
interface PlacedFile {
  /** The checksum of the manifest in the plan. */
  readonly manifest: string
  readonly sha256: string
  /** The policy when the file was written, or null if the manifest needs none. */
  readonly policy: ChartPolicy | null
}

interface ManifestDownload {
  readonly abort: AbortController
  problem: HostProblem | null
  hasEnded: boolean
}

export class ManifestReconciler {
  readonly #options: ManifestReconcilerOptions
  readonly #checksums = new ChecksumCache()
  /** The manifest downloads, keyed by checksum and URL. */
  readonly #downloads = new Map<string, ManifestDownload>()
  readonly #placed = new Map<string, PlacedFile>()
  /** The planned manifests that must never be handed to k3s or k0s, by checksum. */
  readonly #refused = new Map<string, HostProblem>()
  readonly #loop = new ControllerLoop({
    reconcile: () => this.#reconcile().then(() => BLOCKED_POLL_INTERVAL_MS),
    isCoalesced: true,
  })
  #spec: ManifestsSpec | null
  #guard: ManifestGuard | null = null
  #failure: HostProblem | null = null

  constructor(options: ManifestReconcilerOptions) {
    this.#options = options
    const { expectedKind: kind } = options
    this.#spec = isKubernetes(kind) ? noManifests(kind) : null
  }

  apply(spec: ManifestsSpec): void {
    if (this.#loop.stopped.aborted) return

    const previousSpec = this.#spec
    const isGuarded = previousSpec !== null && this.#hasLease(previousSpec) && this.#guard?.isRunning === true
    this.#spec = spec
    if (spec.due.length > 0) this.#guard?.renew()

    // A timely renewal of the lease changes no file.
    if (
      isGuarded &&
      this.#hasLease(spec) &&
      isDeepStrictEqual({ ...previousSpec, until: spec.until }, spec)
    ) {
      return
    }

    for (const { sha256 } of spec.planned) this.#options.content.hideFromAgents(sha256)
    this.#loop.wake()
  }

  problems(): HostProblem[] {
    const candidates = [
      this.#failure,
      ...this.#refused.values(),
      ...[...this.#downloads.values()].map(({ problem }) => problem),
    ]
    return candidates.filter((problem) => problem !== null).slice(0, 1)
  }

  /**
   * Stops reconciling, and withdraws this server's app manifests without deleting the apps. Otherwise k3s or k0s, which
   * may outlive the daemon, could reapply an old manifest over a newer version from another server.
   */
  async stop(): Promise<void> {
    if (this.#spec !== null) this.apply(noManifests(this.#spec.kind))
    await this.#loop.stop()
    await this.#reconcile()
    this.#guard?.release()
  }

  async #reconcile(): Promise<void> {
    const spec = this.#spec
    if (spec === null) return

    const directory = manifestDirectory(spec.kind, this.#options.dataDirectory)
    this.#failure = await this.#applySpec(spec, directory).then(
      () => null,
      (error: unknown) => problemFromError(error, directory.path),
    )
  }

  async #applySpec(spec: ManifestsSpec, directory: ManifestDirectory): Promise<void> {
    const desiredManifests = spec.shouldFetch ? spec.planned : []
    const upToDateNames = new Set<string>()

    // Withdraw outdated manifests before any slower work. Other servers may be about to apply a newer version, and the
    // local k3s or k0s could overwrite that version with the outdated file.
    for (const name of await manifestNames(directory)) {
      await this.#keepEdit(directory, name)
      const manifest = spec.planned.find((planned) => planned.name === name)
      const isUpToDate = manifest !== undefined && (await this.#isPlaced(directory, manifest))
      if (!isUpToDate) this.#placed.delete(name)

      if (manifest === undefined && this.#hasLease(spec)) await removeManifest(directory, name)
      else if (isUpToDate && this.#isDue(manifest)) upToDateNames.add(name)
      else await withdrawManifest(directory, name)
    }

    for (const [key, { abort }] of this.#downloads) {
      if (desiredManifests.some((manifest) => downloadKey(manifest) === key)) continue
      abort.abort()
      this.#downloads.delete(key)
    }
    for (const sha256 of this.#refused.keys()) {
      if (!desiredManifests.some((manifest) => manifest.sha256 === sha256)) this.#refused.delete(sha256)
    }

    for (const [index, manifest] of desiredManifests.entries()) {
      const { name, sha256 } = manifest
      if (upToDateNames.has(name) || this.#refused.has(sha256)) continue

      const source = await this.#options.content.find(sha256)
      if (source === null) this.#startDownload(spec.kind, manifest, index)
      else this.#downloads.delete(downloadKey(manifest))
      if (source === null || !this.#isDue(manifest)) continue

      await this.#place(directory, manifest, source)
    }

    if (upToDateNames.size > 0) this.#ensureGuard(directory)
  }

  async #keepEdit(directory: ManifestDirectory, name: string): Promise<void> {
    const placed = this.#placed.get(name)
    const sha256 = await this.#checksums.sha256(manifestPath(directory, name))
    if (placed === undefined || sha256 === null || sha256 === placed.sha256) return

    // A failure must not delay the withdrawal of an outdated manifest. The copy is only a link, and needs no space.
    await keepEditedManifest(directory, name, sha256).catch(() => undefined)
  }

  async #isPlaced(directory: ManifestDirectory, { name, sha256 }: Manifest): Promise<boolean> {
    const sha256OnDisk = await this.#checksums.sha256(manifestPath(directory, name))
    if (directory.kind === 'k0s') return sha256OnDisk === sha256

    const placed = this.#placed.get(name)
    if (placed?.manifest !== sha256) return false
    if (placed.policy !== null && ![placed.policy, 'unknown'].includes(this.#options.chartPolicy()))
      return false
    return sha256OnDisk === placed.sha256
  }

  async #place(directory: ManifestDirectory, manifest: Manifest, source: string): Promise<void> {
    const { name, sha256 } = manifest
    const bytes = await readFile(source)
    const encryptionTool = detectEncryption(bytes)
    if (encryptionTool !== null) return void this.#refused.set(sha256, encryptedProblem(name, encryptionTool))

    const currentPolicy = this.#options.chartPolicy()
    const edit =
      directory.kind === 'k3s' ? this.#options.withFailurePolicy(bytes, currentPolicy) : 'unchanged'
    const policy = edit === 'unchanged' ? null : currentPolicy
    if (edit === 'impossible') return void this.#refused.set(sha256, noPolicyProblem(name))
    // Check again that the manifest is due, because the lease may have ended while the file was read.
    if (policy === 'unknown' || !this.#isDue(manifest)) return

    this.#ensureGuard(directory)
    // The trailer begins with a line break, and a second one would become part of a final block scalar.
    const text = edit === 'unchanged' ? null : edit.text.replace(/\n$/, '') + editedTrailer(sha256)
    if (text === null) await installManifest(directory, name, source)
    else await installEditedManifest(directory, name, text)

    this.#placed.set(name, { manifest: sha256, sha256: text === null ? sha256 : sha256Hex(text), policy })
    this.#options.log('info', 'manifest.placed', { name, sha256 })
  }

  /** Whether this server may still apply these manifests: no newer list has arrived, and its lease is valid. */
  #hasLease(spec: ManifestsSpec): boolean {
    return spec === this.#spec && spec.until !== null && performance.now() < spec.until
  }

  /** Whether the manifest should be applied according to the latest desired state, which can change during a pass. */
  #isDue({ name, sha256 }: Manifest): boolean {
    const spec = this.#spec
    if (spec === null || !this.#hasLease(spec) || !spec.due.includes(name)) return false
    return spec.planned.some((planned) => planned.name === name && planned.sha256 === sha256)
  }

  #ensureGuard(directory: ManifestDirectory): void {
    if (this.#guard?.isRunning !== true) this.#guard = startManifestGuard(directory)
  }

  #startDownload(kind: KubernetesKind, manifest: Manifest, index: number): void {
    const previousDownload = this.#downloads.get(downloadKey(manifest))
    if (previousDownload?.hasEnded === false) return

    const download: ManifestDownload = {
      abort: new AbortController(),
      problem: previousDownload?.problem ?? null,
      hasEnded: false,
    }
    this.#downloads.set(downloadKey(manifest), download)

    const onProblem = (problem: HostProblem | null): void => {
      download.problem = problem
    }

    const key = `muster.distribution.manifests.${index}`
    const { content, dataDirectory } = this.#options
    void fetchArtefact(kind, content, { ...manifest, size: null }, key, {
      signal: download.abort.signal,
      onProblem,
    })
      .then(
        () => this.#loop.wake(),
        (error: unknown) => onProblem(problemFromError(error, manifestDirectory(kind, dataDirectory).path)),
      )
      .finally(() => {
        download.hasEnded = true
      })
  }
}

const encryptedProblem = (name: string, encryptionTool: string): HostProblem => ({
  code: 'config.manifest',
  severity: 'error',
  message: `the manifest ${name} is encrypted with ${encryptionTool}, so it is not applied`,
  hint: `pass its file or URL to \`muster app apply --name ${name}\` on a computer that can decrypt it`,
})

const noPolicyProblem = (name: string): HostProblem => ({
  code: 'config.manifest',
  severity: 'error',
  message: `the manifest ${name} is not applied, because muster cannot add a failure policy to its HelmChart, and k3s’ default deletes claims`,
  hint: 'set spec.failurePolicy to retry or abort in each HelmChart and HelmChartConfig, and apply the manifest again',
})

const downloadKey = ({ sha256, url }: Manifest): string => `${sha256} ${url}`

const noManifests = (kind: KubernetesKind): ManifestsSpec => ({
  kind,
  planned: [],
  shouldFetch: false,
  due: [],
  until: null,
})
