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
import type { ManifestsOrder } from '../../../core/plan/orders.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import { encryptionOf } from '../../base/files/encrypted-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Content } from '../../downloads/content.ts'
import { problemOf } from '../datastore-problems.ts'
import { ChecksumCache, fetchArtefact } from '../kubernetes/program/fetch.ts'
import { POLL_BLOCKED_MS } from '../timing.ts'
import {
  type ManifestDirectory,
  manifestDirectory,
  manifestNames,
  manifestPath,
  placeManifest,
  removeManifest,
  withdrawManifest,
} from './files.ts'
import { type ManifestGuard, startManifestGuard } from './guard.ts'

export interface ManifestReconcilerOptions {
  /**
   * Whether to assume k3s or k0s until the plan is known. muster needs this at startup to find and disable the possibly
   * outdated Kubernetes manifests that it wrote during its previous run.
   */
  readonly expected: DistributionKind
  readonly dataDirectory: string | null
  readonly content: Pick<Content, 'ensure' | 'find' | 'withhold'>
  readonly log: WriteLog
}

interface Fetch {
  readonly abort: AbortController
  problem: HostProblem | null
  hasEnded: boolean
}

export class ManifestReconciler {
  readonly #options: ManifestReconcilerOptions
  readonly #checksums = new ChecksumCache()
  /** The manifest downloads, keyed by checksum and URL. */
  readonly #fetches = new Map<string, Fetch>()
  /** The planned manifests that are encrypted, by checksum. They are never handed to k3s or k0s. */
  readonly #encrypted = new Map<string, HostProblem>()
  readonly #loop = new ControllerLoop({
    reconcile: () => this.#pass().then(() => POLL_BLOCKED_MS),
    isCoalesced: true,
  })
  #order: ManifestsOrder | null
  #guard: ManifestGuard | null = null
  #failure: HostProblem | null = null

  constructor(options: ManifestReconcilerOptions) {
    this.#options = options
    const { expected: kind } = options
    this.#order = isKubernetes(kind) ? noManifests(kind) : null
  }

  apply(order: ManifestsOrder): void {
    if (this.#loop.stopped.aborted) return
    const before = this.#order
    const isGuarded = before !== null && this.#holds(before) && this.#guard?.isRunning === true
    this.#order = order
    if (order.due.length > 0) this.#guard?.renew()
    // A timely renewal of the lease changes no file.
    if (isGuarded && this.#holds(order) && isDeepStrictEqual({ ...before, until: order.until }, order)) return
    for (const { sha256 } of order.planned) this.#options.content.withhold(sha256)
    this.#loop.wake()
  }

  problems(): HostProblem[] {
    const all = [
      this.#failure,
      ...this.#encrypted.values(),
      ...[...this.#fetches.values()].map(({ problem }) => problem),
    ]
    return all.filter((problem) => problem !== null).slice(0, 1)
  }

  /**
   * Stops reconciling, and disables this server's app manifest files without deleting the apps. Otherwise k3s or k0s,
   * which may outlive the daemon, could reapply an old manifest over a newer version from another server.
   */
  async stop(): Promise<void> {
    if (this.#order !== null) this.apply(noManifests(this.#order.kind))
    await this.#loop.stop()
    await this.#pass()
    this.#guard?.release()
  }

  async #pass(): Promise<void> {
    const order = this.#order
    if (order === null) return
    const directory = manifestDirectory(order.kind, this.#options.dataDirectory)
    this.#failure = await this.#carryOut(order, directory).then(
      () => null,
      (error: unknown) => problemOf(error, directory.path),
    )
  }

  async #carryOut(order: ManifestsOrder, directory: ManifestDirectory): Promise<void> {
    const wanted = order.isWanted ? order.planned : []
    const placed = new Set<string>()
    // Disable outdated manifest files before any slower work. Other servers may be about to apply a newer version, and
    // the local k3s or k0s could overwrite that version with the outdated file.
    for (const name of await manifestNames(directory)) {
      const manifest = order.planned.find((planned) => planned.name === name)
      const onDisk = await this.#checksums.sha256(manifestPath(directory, name))
      if (manifest === undefined && this.#holds(order)) await removeManifest(directory, name)
      else if (onDisk === manifest?.sha256 && this.#isDue(manifest)) placed.add(name)
      else await withdrawManifest(directory, name)
    }
    for (const [key, { abort }] of this.#fetches) {
      if (wanted.some((manifest) => keyOf(manifest) === key)) continue
      abort.abort()
      this.#fetches.delete(key)
    }
    for (const sha256 of this.#encrypted.keys()) {
      if (!wanted.some((manifest) => manifest.sha256 === sha256)) this.#encrypted.delete(sha256)
    }
    for (const [index, manifest] of wanted.entries()) {
      const { name, sha256 } = manifest
      if (placed.has(name) || this.#encrypted.has(sha256)) continue
      const source = await this.#options.content.find(sha256)
      if (source === null) this.#fetch(order.kind, manifest, index)
      else this.#fetches.delete(keyOf(manifest))
      if (source === null || !this.#isDue(manifest)) continue
      const tool = encryptionOf(await readFile(source))
      if (tool !== null) this.#encrypted.set(sha256, encryptedProblem(name, tool))
      if (tool !== null || !this.#isDue(manifest)) continue
      this.#keepGuard(directory)
      await placeManifest(directory, name, source)
      this.#options.log('info', 'manifest.placed', { name, sha256 })
    }
    if (placed.size > 0) this.#keepGuard(directory)
  }

  /**
   * Whether this server may still apply the manifests in `order`: no newer list has arrived, and its lease is valid.
   */
  #holds(order: ManifestsOrder): boolean {
    return order === this.#order && order.until !== null && performance.now() < order.until
  }

  /** Whether the manifest should be applied according to the latest desired state, which can change during a pass. */
  #isDue({ name, sha256 }: Manifest): boolean {
    const order = this.#order
    if (order === null || !this.#holds(order) || !order.due.includes(name)) return false
    return order.planned.some((planned) => planned.name === name && planned.sha256 === sha256)
  }

  #keepGuard(directory: ManifestDirectory): void {
    if (this.#guard?.isRunning !== true) this.#guard = startManifestGuard(directory)
  }

  #fetch(kind: KubernetesKind, manifest: Manifest, index: number): void {
    const last = this.#fetches.get(keyOf(manifest))
    if (last?.hasEnded === false) return
    const fetch: Fetch = { abort: new AbortController(), problem: last?.problem ?? null, hasEnded: false }
    this.#fetches.set(keyOf(manifest), fetch)

    const onProblem = (problem: HostProblem | null): void => {
      fetch.problem = problem
    }

    const key = `muster.distribution.manifests.${index}`
    const { content, dataDirectory } = this.#options
    void fetchArtefact(kind, content, { ...manifest, size: null }, key, {
      signal: fetch.abort.signal,
      onProblem,
    })
      .then(
        () => this.#loop.wake(),
        (error: unknown) => onProblem(problemOf(error, manifestDirectory(kind, dataDirectory).path)),
      )
      .finally(() => {
        fetch.hasEnded = true
      })
  }
}

const encryptedProblem = (name: string, tool: string): HostProblem => ({
  code: 'config.manifest',
  severity: 'error',
  message: `the manifest ${name} is encrypted with ${tool}, so it is not applied`,
  hint: `pass its file or URL to \`muster app apply --name ${name}\` on a computer that can decrypt it`,
})

const keyOf = ({ sha256, url }: Manifest): string => `${sha256} ${url}`

const noManifests = (kind: KubernetesKind): ManifestsOrder => ({
  kind,
  planned: [],
  isWanted: false,
  due: [],
  until: null,
})
