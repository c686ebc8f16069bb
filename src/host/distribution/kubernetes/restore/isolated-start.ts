/**
 * Lets features correct the objects of a restored or rebuilt datastore before anything can act on them (rule 34 of
 * docs/protocol.md). The server that has reset the datastore first starts *isolated*: its API listens only on loopback,
 * and it runs no kubelet, scheduler or controller manager. It restarts normally once the corrections are complete.
 */
import { join } from 'node:path'
import { errorText } from '../../../../core/base/error-text.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { readMarker, sameDatastore, writeMarker } from '../../marker.ts'
import type { KubernetesApi } from '../api.ts'

/** After this time, the server starts normally without the corrections, so that they cannot block a recovery. */
export const ISOLATION_TIMEOUT_MS = 5 * 60_000
/** The pods of admission webhooks cannot be reached during an isolated start, so they would refuse every change. */
export const WEBHOOK_PLUGINS = ['MutatingAdmissionWebhook', 'ValidatingAdmissionWebhook'] as const

export interface RestoreCorrection {
  /** Whether a restored datastore can contain anything to correct. An error delays the start. */
  isNeeded(): Promise<boolean>
  /** Corrects the restored objects, and returns true once nothing is left to do. It is repeated after an error. */
  apply(api: KubernetesApi): Promise<boolean>
}

export interface IsolatedStartOptions {
  readonly stateDirectory: string
  readonly log: WriteLog
  corrections(): readonly RestoreCorrection[]
  /** Connects to the API server on loopback. */
  connect(): Promise<KubernetesApi>
}

interface Attempt {
  readonly epoch: number
  readonly since: number
  isComplete: boolean
  lastError: string
}

export class IsolatedStart {
  readonly #options: IsolatedStartOptions
  /** This file names the last datastore that this server has started normally after a reset. */
  readonly #path: string
  #attempt: Attempt | null = null

  constructor(options: IsolatedStartOptions) {
    this.#options = options
    this.#path = join(options.stateDirectory, 'corrected.json')
  }

  /** Whether a process that runs now was started isolated. This also holds for a process of an earlier daemon. */
  isActive(spec: KubernetesSpec): boolean {
    return spec.action === 'reset' && !sameDatastore(readMarker(this.#path), spec)
  }

  /** Decides whether the next start is isolated. No process may be running. */
  async beginStart(spec: KubernetesSpec, now: number): Promise<boolean> {
    if (!this.isActive(spec)) return false
    const isNeeded = !this.isOver(spec, now) && (await this.#isNeeded())
    // The timeout begins here, because `isNeeded` may have been waiting for the other servers.
    const { isComplete, lastError } = this.#attemptFor(spec, now)
    if (isNeeded) return true

    if (!isComplete && this.isOver(spec, now)) {
      this.#options.log('warn', 'datastore.not-corrected', { message: lastError })
    }
    await writeMarker(this.#path, { genesis: spec.genesis, epoch: spec.epoch })
    return false
  }

  /** Tries the corrections once. They fail until the API server has started. */
  async correct(spec: KubernetesSpec, now: number): Promise<void> {
    const attempt = this.#attemptFor(spec, now)
    let api: KubernetesApi | null = null
    try {
      api = await this.#options.connect()
      for (const correction of this.#options.corrections()) if (!(await correction.apply(api))) return
      attempt.isComplete = true
    } catch (error) {
      attempt.lastError = errorText(error)
    } finally {
      api?.close()
    }
  }

  /** Whether the isolated process should stop, because the corrections are complete or have timed out. */
  isOver({ epoch }: KubernetesSpec, now: number): boolean {
    const attempt = this.#attempt
    return attempt?.epoch === epoch && (attempt.isComplete || now - attempt.since >= ISOLATION_TIMEOUT_MS)
  }

  async #isNeeded(): Promise<boolean> {
    for (const correction of this.#options.corrections()) if (await correction.isNeeded()) return true
    return false
  }

  #attemptFor({ epoch }: KubernetesSpec, now: number): Attempt {
    if (this.#attempt?.epoch !== epoch) {
      this.#attempt = { epoch, since: now, isComplete: false, lastError: 'the corrections did not finish' }
    }
    return this.#attempt
  }
}
