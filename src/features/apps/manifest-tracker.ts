/** Checks through this server's Kubernetes API whether each manifest in the plan has been applied. */

import { lutimes, readFile, stat } from 'node:fs/promises'
import { printableText } from '../../core/base/redact.ts'
import type { KubernetesKind } from '../../core/base/settings.ts'
import type { Clock } from '../../host/base/clock.ts'
import { ChecksumCache } from '../../host/distribution/kubernetes/binary/fetch.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { isEditedFrom } from '../../host/distribution/manifests/chart-policy.ts'
import type { AppObject, AppState, Stray } from './app-report.ts'
import type { ManifestCheck, ReadApplyVerdict } from './applier.ts'
import type { SupplyChart } from './charts/archives.ts'
import { chartProgress } from './charts/helm-job.ts'
import { listDataObjects, readHelmChart, releaseObjects } from './charts/release.ts'
import { readStackVerdict } from './k0s-stacks.ts'
import { clearAddonChecksum, readAddonVerdict } from './k3s-addons.ts'
import { type ManifestContent, parseManifestContent, type ReadObjects } from './manifest-content.ts'
import { mayBeTransient, redactApplyError } from './refusals.ts'
import { type AppliedObject, findStrays, toAppliedObject } from './strays.ts'

export interface PlannedManifest {
  readonly name: string
  readonly sha256: string
}

export interface ManifestTrackerOptions {
  readonly readObjects: ReadObjects
  /** Returns the path of a manifest in this machine's content store. */
  find(sha256: string): Promise<string | null>
  /** Returns the path at which k3s or k0s reads the manifest, and the name of its Addon or stack. */
  locationOf(kind: KubernetesKind, name: string): { readonly path: string; readonly owner: string }
  readonly supplyChart: SupplyChart
  readonly clock: Clock
}

export interface CheckingServer {
  readonly kind: KubernetesKind
  readonly api: ApiRequester
  readonly node: string
  readonly isLeader: boolean
}

const APPLIERS: Readonly<Record<KubernetesKind, ReadApplyVerdict>> = {
  k3s: readAddonVerdict,
  k0s: readStackVerdict,
}
/** How often a manifest is checked, by state. Unapplied manifests are checked often, because a user may be waiting. */
const CHECK_INTERVAL_MS = { pending: 900, refused: 4_000, applied: 60_000 } as const
/** The delay after which an unapplied manifest is checked less often, because each check can take many API requests. */
const SLOW_AFTER_MS = 2 * 60_000
const SLOW_CHECK_INTERVAL_MS = 15_000
/**
 * How long a manifest may stay pending before it is reported as refused. The timeout is long, because the manifest may
 * be waiting for an admission webhook that is still starting.
 */
const PENDING_TIMEOUT_MS = 10 * 60_000
/**
 * The minimum interval between updates of a manifest file's mtime, which make k3s or k0s apply the file again. k0s
 * makes ten attempts after each update, and needs this time to finish them.
 */
const TOUCH_INTERVAL_MS = 60_000

type AppVerdict = Pick<AppState, 'state' | 'reason' | 'isStalled' | 'isHelmFailed' | 'omission'>

const PENDING: AppVerdict = { state: 'pending', reason: null }
const APPLIED: AppVerdict = { state: 'applied', reason: null }
const HELM_FAILED: AppVerdict = {
  state: 'refused',
  reason: 'Helm failed: operators can see its error with `muster app list`',
  isHelmFailed: true,
}

interface TrackedApp extends PlannedManifest {
  /** The checksum of the file that k3s or k0s reads. It differs from `sha256` if muster has set a failure policy. */
  fileSha256: string
  verdict: AppVerdict
  dueAt: number
  /** When the manifest file was first seen in the manifest directory without having been applied. */
  missingSince: number | null
  stalled: { readonly stage: string; readonly since: number } | null
  touchedAt: number
  /** The parsed manifest. To save memory, it is reset to null once the manifest is applied. */
  content: Promise<ManifestContent> | null
  objects: readonly AppliedObject[] | null
  /** True if a user asked to reapply the manifest, and k3s or k0s has not been triggered yet. */
  isReapplyRequested: boolean
  /** Helm's last error for this version of a chart app. It may quote secret values, so the public status omits it. */
  helmError: string | null
}

const startTracking = ({ name, sha256 }: PlannedManifest): TrackedApp => ({
  name,
  sha256,
  fileSha256: sha256,
  verdict: PENDING,
  dueAt: Number.NEGATIVE_INFINITY,
  missingSince: null,
  stalled: null,
  touchedAt: Number.NEGATIVE_INFINITY,
  content: null,
  objects: null,
  isReapplyRequested: false,
  helmError: null,
})

function resetTimeouts(app: TrackedApp): void {
  app.missingSince = null
  app.stalled = null
}

function markApplied(app: TrackedApp): void {
  app.verdict = APPLIED
  app.content = null
  resetTimeouts(app)
}

/** Judges a chart whose release is not deployed. */
const verdictOfChart = (progress: AppVerdict, isOverdue: boolean): AppVerdict =>
  isOverdue && progress.state === 'pending' ? { ...progress, state: 'refused', isStalled: true } : progress

/** Judges a manifest for which Kubernetes has reported an error. */
function verdictOfError(
  reason: string,
  omission: AppVerdict['omission'],
  content: ManifestContent,
  isOverdue: boolean,
): AppVerdict {
  const state = mayBeTransient(reason, content) && !isOverdue ? 'pending' : 'refused'
  return { state, reason: redactApplyError(reason, content), ...(omission && { omission }) }
}

/** Judges a manifest that is not applied, although no error is reported now. An earlier error stays visible. */
function verdictWithoutError(previous: AppVerdict, kind: KubernetesKind, isOverdue: boolean): AppVerdict {
  if (!isOverdue) return previous.state === 'applied' ? PENDING : previous
  const reason = `${kind} has not applied the manifest, and has reported no error`
  return { state: 'refused', reason, isStalled: true }
}

/** Tracks the manifests of the plan, and whether k3s or k0s has applied each of them. */
export class ManifestTracker {
  readonly #options: ManifestTrackerOptions
  readonly #checksums = new ChecksumCache()
  #tracked: readonly TrackedApp[] = []
  /** The manifests that were removed from the plan since the last check. */
  #removed: readonly TrackedApp[] = []

  constructor(options: ManifestTrackerOptions) {
    this.#options = options
  }

  /** Updates the tracked manifests from the plan. Returns whether a check is due. */
  track(manifests: readonly PlannedManifest[]): boolean {
    const isRemoved = ({ name }: PlannedManifest): boolean =>
      !manifests.some((manifest) => manifest.name === name)

    this.#removed = [
      ...this.#removed,
      ...this.#tracked.filter(({ verdict }) => verdict.state === 'applied'),
    ].filter(isRemoved)
    this.#tracked = manifests.map((manifest) => this.#find(manifest) ?? startTracking(manifest))
    return (
      this.#removed.length > 0 || this.#tracked.some(({ dueAt }) => dueAt <= this.#options.clock.monotonic())
    )
  }

  states(): AppState[] {
    return this.#tracked.map(({ name, sha256, verdict }) => ({ name, sha256, ...verdict }))
  }

  /** Returns an app's objects, or null if this machine lacks the manifest or cannot parse it. */
  async objectsOf(name: string): Promise<readonly AppObject[] | null> {
    return (await this.#knownObjects(name))?.map(({ object }) => object) ?? null
  }

  async straysOf(name: string, kind: KubernetesKind, api: ApiRequester): Promise<Stray[]> {
    const manifestObjects = (await this.#knownObjects(name)) ?? []
    const chart = kind === 'k3s' ? await readHelmChart(api, name) : null
    const releasedObjects =
      chart?.digest === undefined ? [] : (await releaseObjects(api, chart)).map(toAppliedObject)
    return await findStrays(api, kind, this.#options.locationOf(kind, name).owner, [
      ...manifestObjects,
      ...releasedObjects,
    ])
  }

  helmErrorOf(name: string): string | null {
    return this.#tracked.find((tracked) => tracked.name === name)?.helmError ?? null
  }

  /** Requests that an app's manifest is applied again. The app is pending until the new attempt has a result. */
  applyAgain(manifest: PlannedManifest): void {
    const app = this.#find(manifest)
    if (app === undefined) return
    app.verdict = PENDING
    app.isReapplyRequested = true
    app.touchedAt = Number.NEGATIVE_INFINITY
    app.dueAt = Number.NEGATIVE_INFINITY
  }

  #find({ name, sha256 }: PlannedManifest): TrackedApp | undefined {
    return this.#tracked.find((tracked) => tracked.name === name && tracked.sha256 === sha256)
  }

  async #knownObjects(name: string): Promise<readonly AppliedObject[] | null> {
    const app = this.#tracked.find((tracked) => tracked.name === name)
    if (app === undefined || app.objects !== null) return app?.objects ?? null

    const path = await this.#options.find(app.sha256)
    if (path === null) return null
    const { objects, parseError } = await (app.content ?? this.#read(path))
    if (parseError === null) app.objects = objects.map(toAppliedObject)
    return app.objects
  }

  /** Checks all due manifests, and then throws the first API error. A failed check keeps the previous state. */
  async check(server: CheckingServer): Promise<void> {
    const { clock, locationOf } = this.#options
    const errors: unknown[] = []
    const recordError = (error: unknown): void => void errors.push(error)

    const removedManifests = this.#removed
    this.#removed = []
    if (server.kind === 'k3s') {
      for (const { name, fileSha256 } of removedManifests) {
        await clearAddonChecksum(server.api, locationOf('k3s', name).owner, fileSha256).catch(recordError)
      }
    }

    for (const app of this.#tracked.filter(({ dueAt }) => dueAt <= clock.monotonic())) {
      await this.#checkApp(app, server).catch(recordError)
      const isSlow = clock.monotonic() - (app.missingSince ?? clock.monotonic()) >= SLOW_AFTER_MS
      app.dueAt = clock.monotonic() + (isSlow ? SLOW_CHECK_INTERVAL_MS : CHECK_INTERVAL_MS[app.verdict.state])
    }
    if (errors.length > 0) throw errors[0]
  }

  async #checkApp(app: TrackedApp, server: CheckingServer): Promise<void> {
    const { kind } = server
    // Applied manifests are not rechecked on k0s, because that takes one request per object.
    if (kind === 'k0s' && app.verdict.state === 'applied') return

    // Read the manifest from muster's content store, because the copy in the k3s or k0s directory can
    // vanish at any time.
    const storedPath = (await this.#isInstalled(app, kind)) ? await this.#options.find(app.sha256) : null
    if (storedPath === null) return resetTimeouts(app)

    if (app.isReapplyRequested) await this.#triggerApply(app, server)
    await this.#updateVerdict(app, kind, await this.#manifestCheck(app, storedPath, server))
  }

  async #updateVerdict(app: TrackedApp, kind: KubernetesKind, check: ManifestCheck): Promise<void> {
    const { clock } = this.#options
    const applyVerdict = await APPLIERS[kind](check)
    const chartVerdict =
      kind === 'k3s' && applyVerdict.kind === 'applied' ? await this.#checkChart(app, check) : null
    // If a user asked to reapply the manifest while its state was being read, discard that state as outdated.
    if (app.isReapplyRequested) return
    if (applyVerdict.kind === 'applied' && chartVerdict === null) return markApplied(app)

    app.missingSince ??= clock.monotonic()
    const isOverdue = clock.monotonic() - app.missingSince >= PENDING_TIMEOUT_MS
    if (chartVerdict !== null) {
      app.verdict = verdictOfChart(chartVerdict, isOverdue)
    } else if (applyVerdict.kind === 'missing' && applyVerdict.reason !== null) {
      app.verdict = verdictOfError(
        applyVerdict.reason,
        applyVerdict.omission,
        await check.content(),
        isOverdue,
      )
    } else {
      app.verdict = verdictWithoutError(app.verdict, kind, isOverdue)
    }
  }

  /** Whether the directory of k3s or k0s has this version of the manifest. If so, updates `fileSha256`. */
  async #isInstalled(app: TrackedApp, kind: KubernetesKind): Promise<boolean> {
    const { path } = this.#options.locationOf(kind, app.name)
    const sha256 = await this.#checksums.sha256(path)
    if (sha256 === null || (sha256 !== app.sha256 && !(await isEditedFrom(path, app.sha256)))) return false

    app.fileSha256 = sha256
    return true
  }

  async #triggerApply(app: TrackedApp, { kind, api }: CheckingServer): Promise<void> {
    if (kind === 'k3s') {
      await clearAddonChecksum(api, this.#options.locationOf(kind, app.name).owner, app.fileSha256)
    }
    await this.#touch(app, kind)
    app.isReapplyRequested = false
    resetTimeouts(app)
  }

  async #touch(app: TrackedApp, kind: KubernetesKind): Promise<void> {
    const { clock, locationOf } = this.#options
    if (clock.monotonic() - app.touchedAt < TOUCH_INTERVAL_MS || !(await this.#isInstalled(app, kind))) return
    app.touchedAt = clock.monotonic()
    await lutimes(locationOf(kind, app.name).path, new Date(clock.now()), new Date(clock.now()))
  }

  async #manifestCheck(
    app: TrackedApp,
    storedPath: string,
    { kind, ...server }: CheckingServer,
  ): Promise<ManifestCheck> {
    const { path, owner } = this.#options.locationOf(kind, app.name)
    return {
      ...server,
      owner,
      sha256: app.fileSha256,
      writtenAt: (await stat(path)).mtimeMs,
      content: () => this.#cachedContent(app, storedPath),
      stalledMs: (stage) => this.#stalledMs(app, stage),
      touch: () => this.#touch(app, kind),
    }
  }

  #cachedContent(app: TrackedApp, path: string): Promise<ManifestContent> {
    app.content ??= this.#read(path)
    return app.content.catch((error: unknown) => {
      app.content = null
      throw error
    })
  }

  #stalledMs(app: TrackedApp, stage: string): number {
    const now = this.#options.clock.monotonic()
    if (app.stalled?.stage !== stage) app.stalled = { stage, since: now }
    return now - app.stalled.since
  }

  /** Returns the state and reason of a chart app whose release is not deployed. Returns null for any other app. */
  async #checkChart(app: TrackedApp, check: ManifestCheck): Promise<AppVerdict | null> {
    const chart = await readHelmChart(check.api, app.name)
    if (chart?.digest === undefined) return null

    const missingArchiveReason = chart.download && this.#options.supplyChart(chart.download)
    const progress = await chartProgress(chart, check)
    if (progress.kind === 'pending') {
      // A hook may run for longer than PENDING_TIMEOUT_MS, so that timeout does not apply while Helm is running.
      if (progress.isRunning) app.missingSince = null
      if (app.helmError !== null) return HELM_FAILED
      return { state: 'pending', reason: printableText(missingArchiveReason ?? progress.reason) }
    }

    const hasFailed = progress.kind === 'failed'
    const isNewResult = app.verdict.state !== (hasFailed ? 'refused' : 'applied')
    // With `protect` set, this annotates the release's data, so that no later upgrade deletes it.
    if (isNewResult) await listDataObjects(check.api, chart, true)
    app.helmError = hasFailed ? progress.message : null
    return hasFailed ? HELM_FAILED : null
  }

  async #read(path: string): Promise<ManifestContent> {
    return await parseManifestContent(await readFile(path), this.#options.readObjects)
  }
}
