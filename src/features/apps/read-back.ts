/** A server reads back from its own Kubernetes API what became of each manifest in the plan. */

import { lutimes, readFile, stat } from 'node:fs/promises'
import type { KubernetesKind } from '../../core/base/settings.ts'
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'
import { ChecksumCache } from '../../host/distribution/kubernetes/program/fetch.ts'
import type { AppObject, AppState, Stray } from './app-report.ts'
import type { ReadApplier } from './applier.ts'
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
  /** The path of a text in this machine's store. */
  find(sha256: string): Promise<string | null>
  /** Where the program finds the manifest, and what it calls the owner of its objects. */
  placeOf(kind: KubernetesKind, name: string): { readonly path: string; readonly owner: string }
  /** Monotonic milliseconds. */
  now(): number
}

export interface ReadingServer {
  readonly kind: KubernetesKind
  readonly api: Requests
  readonly node: string
  readonly isLeader: boolean
}

const APPLIERS: Readonly<Record<KubernetesKind, ReadApplier>> = { k3s: readAddon, k0s: readStack }
/** A person may be waiting for the first two. */
const LOOK_MS = { pending: 900, refused: 4_000, applied: 60_000 } as const
/** After this long nobody is waiting any more, and each look at a large manifest is many requests. */
const SLOW_AFTER_MS = 2 * 60_000
const SLOW_LOOK_MS = 15_000
/** Long enough for the images of a webhook on the first day. */
const PENDING_MAX_MS = 10 * 60_000
/** k0s' ten tries take about this long. */
const TOUCH_MS = 60_000

interface Tracked extends PlannedManifest {
  verdict: Pick<AppState, 'state' | 'reason'>
  dueAt: number
  /** Since when the file is in place and not applied. */
  missingSince: number | null
  stalled: { readonly stage: string; readonly since: number } | null
  touchedAt: number
  /** Dropped once the manifest is applied: parsed, it takes several times its size. */
  content: Promise<ManifestContent> | null
  objects: readonly KnownObject[] | null
  /** A person wants the same text applied again, and the applier has not been told yet. */
  isWantedAgain: boolean
}

export class ReadBack {
  readonly #options: ReadBackOptions
  readonly #checksums = new ChecksumCache()
  #tracked: readonly Tracked[] = []
  /** They have left the plan since the last look. */
  #gone: readonly PlannedManifest[] = []

  constructor(options: ReadBackOptions) {
    this.#options = options
  }

  /** Returns whether a look is due. */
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
        },
    )
    return this.#gone.length > 0 || this.#tracked.some(({ dueAt }) => dueAt <= this.#options.now())
  }

  states(): AppState[] {
    return this.#tracked.map(({ name, sha256, verdict }) => ({ name, sha256, ...verdict }))
  }

  /** Returns null if this machine lacks the text, or cannot read it. */
  async objectsOf(name: string): Promise<readonly AppObject[] | null> {
    return (await this.#knownObjects(name))?.map(({ object }) => object) ?? null
  }

  async straysOf(name: string, kind: KubernetesKind, api: Requests): Promise<Stray[]> {
    const known = (await this.#knownObjects(name)) ?? []
    return await findStrays(api, kind, this.#options.placeOf(kind, name).owner, known)
  }

  /** The app is pending until that is done. One that is refused is tried again anyway. */
  applyAgain({ name, sha256 }: PlannedManifest): void {
    const app = this.#tracked.find((each) => each.name === name && each.sha256 === sha256)
    if (app === undefined || app.verdict.state === 'refused') return
    app.verdict = { ...app.verdict, state: 'pending' }
    app.isWantedAgain = true
    app.dueAt = app.touchedAt = Number.NEGATIVE_INFINITY
  }

  async #knownObjects(name: string): Promise<readonly KnownObject[] | null> {
    const app = this.#tracked.find((each) => each.name === name)
    if (app === undefined || app.objects !== null) return app?.objects ?? null
    const path = await this.#options.find(app.sha256)
    if (path === null) return null
    const { objects, fault } = await (app.content ?? this.#read(path))
    if (fault === null) app.objects = objects.map(knownObjectOf)
    return app.objects
  }

  /** A verdict stands while Kubernetes does not answer. @throws the first such error, after all looks */
  async look(server: ReadingServer): Promise<void> {
    const { now, placeOf } = this.#options
    const errors: unknown[] = []
    const failed = (error: unknown): void => void errors.push(error)
    const gone = this.#gone
    this.#gone = []
    if (server.kind === 'k3s')
      for (const { name, sha256 } of gone)
        await forgetAddon(server.api, placeOf('k3s', name).owner, sha256).catch(failed)
    for (const app of this.#tracked.filter(({ dueAt }) => dueAt <= now())) {
      await this.#lookAt(app, server).catch(failed)
      const isSlow = now() - (app.missingSince ?? now()) >= SLOW_AFTER_MS
      app.dueAt = now() + (isSlow ? SLOW_LOOK_MS : LOOK_MS[app.verdict.state])
    }
    if (errors.length > 0) throw errors[0]
  }

  async #lookAt(app: Tracked, { kind, ...server }: ReadingServer): Promise<void> {
    const { now, placeOf } = this.#options
    // With k0s each look is a request for every object.
    if (kind === 'k0s' && app.verdict.state === 'applied') return
    const { path, owner } = placeOf(kind, app.name)
    const { sha256 } = app
    const isInPlace = async (): Promise<boolean> => (await this.#checksums.sha256(path)) === sha256
    // The file in the program's folder may be withdrawn at any moment. The one in the store never changes.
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
      if (now() - app.touchedAt < TOUCH_MS || !(await isInPlace())) return
      app.touchedAt = now()
      await lutimes(path, new Date(), new Date())
    }
    if (app.isWantedAgain) {
      if (kind === 'k3s') await forgetAddon(server.api, owner, sha256)
      await touch()
      app.isWantedAgain = false
    }
    const found = await APPLIERS[kind]({
      ...server,
      owner,
      sha256,
      content,
      writtenAt: (await stat(path)).mtimeMs,
      stalledMs: (stage) => {
        if (app.stalled?.stage !== stage) app.stalled = { stage, since: now() }
        return now() - app.stalled.since
      },
      touch,
    })
    // The wish came during this look, which therefore saw the time before it.
    if (app.isWantedAgain) return
    if (found.kind === 'applied') {
      app.verdict = { state: 'applied', reason: null }
      app.missingSince = app.stalled = app.content = null
      return
    }
    app.missingSince ??= now()
    const isOverdue = now() - app.missingSince >= PENDING_MAX_MS
    if (found.reason !== null) {
      const text = await content()
      const state = mayPass(found.reason, text) && !isOverdue ? 'pending' : 'refused'
      app.verdict = { state, reason: shownReason(found.reason, text) }
    } else if (isOverdue)
      app.verdict = { state: 'refused', reason: `${kind} does not apply it, and gives no reason` }
    else if (app.verdict.state === 'applied') app.verdict = { state: 'pending', reason: null }
  }

  async #read(path: string): Promise<ManifestContent> {
    return await contentOf(await readFile(path), this.#options.readObjects)
  }
}
