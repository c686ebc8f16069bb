/** Checks through this server's Kubernetes API whether each manifest in the plan has been applied. */

import { lutimes, readFile, stat } from 'node:fs/promises'
import { printableText } from '../../core/base/redact.ts'
import type { KubernetesKind } from '../../core/base/settings.ts'
import type { Clock } from '../../host/base/clock.ts'
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'
import { ChecksumCache } from '../../host/distribution/kubernetes/program/fetch.ts'
import type { AppObject, AppState, Stray } from './app-report.ts'
import type { ManifestCheck, ReadApplier } from './applier.ts'
import type { SupplyChart } from './charts/archives.ts'
import { chartProgress } from './charts/helm-job.ts'
import { dataObjects, readHelmChart, releaseObjects } from './charts/release.ts'
import { readStack } from './k0s-stacks.ts'
import { forgetAddon, readAddon } from './k3s-addons.ts'
import { contentOf, type ManifestContent, type ReadObjects } from './manifest-content.ts'
import { mayPass, shownReason } from './refusals.ts'
import { findStrays, type KnownObject, knownObjectOf } from './strays.ts'

export interface PlannedManifest {
  readonly name: string
  readonly sha256: string
}

export interface ReadBackOptions {
  readonly readObjects: ReadObjects
  /** Returns the path of a manifest in this machine's content store. */
  find(sha256: string): Promise<string | null>
  /** Returns the path at which k3s or k0s reads the manifest, and the name of its Addon or stack. */
  placeOf(kind: KubernetesKind, name: string): { readonly path: string; readonly owner: string }
  readonly supplyChart: SupplyChart
  readonly clock: Clock
}

export interface ReadingServer {
  readonly kind: KubernetesKind
  readonly api: Requests
  readonly node: string
  readonly isLeader: boolean
}

const HELM_FAILED = 'Helm failed: operators can see its error with `muster app list`'
const APPLIERS: Readonly<Record<KubernetesKind, ReadApplier>> = { k3s: readAddon, k0s: readStack }
/** How often a manifest is checked, by state. Unapplied manifests are checked often, because a user may be waiting. */
const CHECK_MS = { pending: 900, refused: 4_000, applied: 60_000 } as const
/** The delay after which an unapplied manifest is checked less often, because each check can take many API requests. */
const SLOW_AFTER_MS = 2 * 60_000
const SLOW_CHECK_MS = 15_000
/**
 * How long a manifest may stay pending before it is reported as refused. The timeout is long, because the manifest may
 * be waiting for an admission webhook that is still starting.
 */
const PENDING_MAX_MS = 10 * 60_000
/**
 * The minimum interval between updates of a manifest file's mtime, which make k3s or k0s apply the file again. k0s
 * makes ten attempts after each update, and needs this time to finish them.
 */
const TOUCH_MS = 60_000

interface Tracked extends PlannedManifest {
  verdict: Pick<AppState, 'state' | 'reason' | 'isStalled' | 'isHelmFailed' | 'omission'>
  dueAt: number
  /** When the manifest file was first seen in the manifest directory without having been applied. */
  missingSince: number | null
  stalled: { readonly stage: string; readonly since: number } | null
  touchedAt: number
  /** The parsed manifest. To save memory, it is reset to null once the manifest is applied. */
  content: Promise<ManifestContent> | null
  objects: readonly KnownObject[] | null
  /** True if a user asked to reapply the manifest, and k3s or k0s has not been triggered yet. */
  isWantedAgain: boolean
  /** Helm's last error for this version of a chart app. It may quote secret values, so the public status omits it. */
  helmError: string | null
}

export class ReadBack {
  readonly #options: ReadBackOptions
  readonly #checksums = new ChecksumCache()
  #tracked: readonly Tracked[] = []
  /** The manifests that were removed from the plan since the last check. */
  #gone: readonly PlannedManifest[] = []

  constructor(options: ReadBackOptions) {
    this.#options = options
  }

  /** Updates the tracked manifests from the plan. Returns whether a check is due. */
  follow(manifests: readonly PlannedManifest[]): boolean {
    const isGone = ({ name }: PlannedManifest): boolean => !manifests.some((each) => each.name === name)
    this.#gone = [
      ...this.#gone,
      ...this.#tracked.filter(({ verdict }) => verdict.state === 'applied'),
    ].filter(isGone)
    this.#tracked = manifests.map(
      ({ name, sha256 }) =>
        this.#tracked.find((each) => each.name === name && each.sha256 === sha256) ?? {
          name,
          sha256,
          verdict: { state: 'pending', reason: null },
          dueAt: Number.NEGATIVE_INFINITY,
          missingSince: null,
          stalled: null,
          touchedAt: Number.NEGATIVE_INFINITY,
          content: null,
          objects: null,
          isWantedAgain: false,
          helmError: null,
        },
    )
    return (
      this.#gone.length > 0 || this.#tracked.some(({ dueAt }) => dueAt <= this.#options.clock.monotonic())
    )
  }

  states(): AppState[] {
    return this.#tracked.map(({ name, sha256, verdict }) => ({ name, sha256, ...verdict }))
  }

  /** Returns an app's objects, or null if this machine lacks the manifest or cannot parse it. */
  async objectsOf(name: string): Promise<readonly AppObject[] | null> {
    return (await this.#knownObjects(name))?.map(({ object }) => object) ?? null
  }

  async straysOf(name: string, kind: KubernetesKind, api: Requests): Promise<Stray[]> {
    const known = (await this.#knownObjects(name)) ?? []
    const chart = kind === 'k3s' ? await readHelmChart(api, name) : null
    const ofRelease = chart?.digest === undefined ? [] : (await releaseObjects(api, chart)).map(knownObjectOf)
    return await findStrays(api, kind, this.#options.placeOf(kind, name).owner, [...known, ...ofRelease])
  }

  helmErrorOf(name: string): string | null {
    return this.#tracked.find((each) => each.name === name)?.helmError ?? null
  }

  /** Requests that an app's manifest is applied again. The app is pending until the new attempt has a result. */
  applyAgain({ name, sha256 }: PlannedManifest): void {
    const app = this.#tracked.find((each) => each.name === name && each.sha256 === sha256)
    if (app === undefined) return
    app.verdict = { state: 'pending', reason: null }
    app.isWantedAgain = true
    app.dueAt = app.touchedAt = Number.NEGATIVE_INFINITY
  }

  async #knownObjects(name: string): Promise<readonly KnownObject[] | null> {
    const app = this.#tracked.find((each) => each.name === name)
    if (app === undefined || app.objects !== null) return app?.objects ?? null
    const path = await this.#options.find(app.sha256)
    if (path === null) return null
    const { objects, parseError } = await (app.content ?? this.#read(path))
    if (parseError === null) app.objects = objects.map(knownObjectOf)
    return app.objects
  }

  /** Checks all due manifests, and then throws the first API error. A failed check keeps the previous state. */
  async check(server: ReadingServer): Promise<void> {
    const { clock, placeOf } = this.#options
    const errors: unknown[] = []
    const failed = (error: unknown): void => void errors.push(error)
    const gone = this.#gone
    this.#gone = []
    if (server.kind === 'k3s')
      for (const { name, sha256 } of gone)
        await forgetAddon(server.api, placeOf('k3s', name).owner, sha256).catch(failed)
    for (const app of this.#tracked.filter(({ dueAt }) => dueAt <= clock.monotonic())) {
      await this.#checkApp(app, server).catch(failed)
      const isSlow = clock.monotonic() - (app.missingSince ?? clock.monotonic()) >= SLOW_AFTER_MS
      app.dueAt = clock.monotonic() + (isSlow ? SLOW_CHECK_MS : CHECK_MS[app.verdict.state])
    }
    if (errors.length > 0) throw errors[0]
  }

  async #checkApp(app: Tracked, { kind, ...server }: ReadingServer): Promise<void> {
    const { clock, placeOf } = this.#options
    // Applied manifests are not rechecked on k0s, because that takes one request per object.
    if (kind === 'k0s' && app.verdict.state === 'applied') return
    const { path, owner } = placeOf(kind, app.name)
    const { sha256 } = app
    const isInPlace = async (): Promise<boolean> => (await this.#checksums.sha256(path)) === sha256
    // Read the manifest from muster's content store, because the copy in the k3s or k0s directory can
    // vanish at any time.
    const stored = (await isInPlace()) ? await this.#options.find(sha256) : null
    if (stored === null) {
      app.missingSince = app.stalled = null
      return
    }
    const content = (): Promise<ManifestContent> => {
      app.content ??= this.#read(stored)
      return app.content.catch((error: unknown) => {
        app.content = null
        throw error
      })
    }
    const touch = async (): Promise<void> => {
      if (clock.monotonic() - app.touchedAt < TOUCH_MS || !(await isInPlace())) return
      app.touchedAt = clock.monotonic()
      await lutimes(path, new Date(clock.now()), new Date(clock.now()))
    }
    if (app.isWantedAgain) {
      if (kind === 'k3s') await forgetAddon(server.api, owner, sha256)
      await touch()
      app.isWantedAgain = false
      app.missingSince = app.stalled = null
    }
    const check: ManifestCheck = {
      ...server,
      owner,
      sha256,
      content,
      writtenAt: (await stat(path)).mtimeMs,
      stalledMs: (stage) => {
        if (app.stalled?.stage !== stage) app.stalled = { stage, since: clock.monotonic() }
        return clock.monotonic() - app.stalled.since
      },
      touch,
    }
    const found = await APPLIERS[kind](check)
    const ofChart = kind === 'k3s' && found.kind === 'applied' ? await this.#checkChart(app, check) : null
    // If a user asked to reapply the manifest while its state was being read, discard that state as outdated.
    if (app.isWantedAgain) return
    if (found.kind === 'applied' && ofChart === null) {
      app.verdict = { state: 'applied', reason: null }
      app.missingSince = app.stalled = app.content = null
      return
    }
    app.missingSince ??= clock.monotonic()
    const isOverdue = clock.monotonic() - app.missingSince >= PENDING_MAX_MS
    if (ofChart !== null)
      app.verdict =
        isOverdue && ofChart.state === 'pending' ? { ...ofChart, state: 'refused', isStalled: true } : ofChart
    else if (found.kind === 'missing' && found.reason !== null) {
      const text = await content()
      const state = mayPass(found.reason, text) && !isOverdue ? 'pending' : 'refused'
      app.verdict = {
        state,
        reason: shownReason(found.reason, text),
        ...(found.omission && { omission: found.omission }),
      }
    } else if (isOverdue)
      app.verdict = {
        state: 'refused',
        reason: `${kind} has not applied the manifest, and has reported no error`,
        isStalled: true,
      }
    else if (app.verdict.state === 'applied') app.verdict = { state: 'pending', reason: null }
  }

  /** Returns the state and reason of a chart app whose release is not deployed. Returns null for any other app. */
  async #checkChart(app: Tracked, check: ManifestCheck): Promise<Tracked['verdict'] | null> {
    const chart = await readHelmChart(check.api, app.name)
    if (chart?.digest === undefined) return null
    const noArchive = chart.download && this.#options.supplyChart(chart.download)
    const progress = await chartProgress(chart, check)
    // A hook may run for longer than PENDING_MAX_MS, so that timeout does not apply while Helm is running.
    if (progress.kind === 'pending' && progress.isRunning) app.missingSince = null
    const state = progress.kind === 'deployed' ? 'applied' : 'refused'
    if (progress.kind !== 'pending') {
      if (app.verdict.state !== state) await dataObjects(check.api, chart, true)
      app.helmError = progress.kind === 'failed' ? progress.message : null
    } else if (app.helmError === null)
      return { state: 'pending', reason: printableText(noArchive ?? progress.reason) }
    return state === 'applied' ? null : { state, reason: HELM_FAILED, isHelmFailed: true }
  }

  async #read(path: string): Promise<ManifestContent> {
    return await contentOf(await readFile(path), this.#options.readObjects)
  }
}
