/**
 * Remembers an origin's failures, also those that members report: a wrong file is wrong for all. A mere
 * report counts once; then this node checks for itself.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Millis, millis, type NodeId } from '../../core/base/ids.ts'
import type { Artefact } from '../../core/file-sources.ts'
import { type ContentError, checksumMismatch } from './errors.ts'
import { OriginError, redactedUrl } from './origin.ts'

/** Doubling. */
const RETRY_MS = 60_000
const RETRY_MAX_MS = 10 * 60_000
/** The longest that an origin may ask for. */
const REST_MAX_MS = 60 * 60_000
/** By then, a member that passed on a wrong file reports it, too. */
const WORD_MS = 5_000
const LOOK_MS = 100

/** A member got another file from the origin. */
export interface WrongFileReport {
  readonly id: NodeId
  readonly found: string
}

export class OriginRecord {
  readonly #artefact: Artefact
  readonly #reports: () => readonly WrongFileReport[]
  #failures = 0
  #until: Millis = millis(0)
  #wrong: string | null = null
  /** Believed since this node last checked. */
  readonly #believed = new Set<NodeId>()

  constructor(artefact: Artefact, reports: () => readonly WrongFileReport[]) {
    this.#artefact = artefact
    this.#reports = reports
  }

  get askableAt(): Millis {
    return this.#until
  }

  hasFailed(now: number): boolean {
    return this.#until > now
  }

  wrong(now: number): string | null {
    return this.hasFailed(now) ? this.#wrong : null
  }

  /** @param hasOthers others may ask meanwhile */
  failed(error: ContentError, wrong: string | null, hasOthers: boolean, now: number): void {
    this.#wrong = wrong
    this.#believed.clear()
    const restMs = error.cause instanceof OriginError ? error.cause.restMs : 0
    // Those who believe this report check first.
    this.#putOff(now, wrong !== null && hasOthers ? 2 : 1, Math.min(restMs, REST_MAX_MS))
  }

  get isReported(): boolean {
    return this.#news().length > 0
  }

  hear(now: number): ContentError | null {
    const [first, ...more] = this.#news()
    if (first === undefined) return null
    for (const { id } of [first, ...more]) {
      this.#believed.add(id)
      this.#putOff(now, 1, 0)
    }
    return checksumMismatch(this.#artefact, redactedUrl(this.#artefact.url ?? ''), first.found)
  }

  /** If somebody got it from the origin, who passed it on did not lie. */
  async gave(found: string, signal: AbortSignal): Promise<boolean> {
    for (const until = performance.now() + WORD_MS; performance.now() < until; ) {
      if (this.#reports().some((report) => report.found === found)) return true
      await sleep(LOOK_MS, undefined, { signal })
    }
    return false
  }

  #news(): WrongFileReport[] {
    const { url, sha256 } = this.#artefact
    if (url === null || url.startsWith('file:')) return []
    return this.#reports().filter(({ id, found }) => found !== sha256 && !this.#believed.has(id))
  }

  #putOff(now: number, times: number, leastMs: number): void {
    const delay = Math.max(times * Math.min(RETRY_MAX_MS, RETRY_MS * 2 ** this.#failures), leastMs)
    this.#failures += 1
    this.#until = millis(Math.max(this.#until, Math.round(now) + delay))
  }
}
