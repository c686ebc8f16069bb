/** Deletes or sets aside the standby copies that no failover can use, as core/standby-copies.ts decides. */

import type { Clock } from '../../../host/base/clock.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { WriteLog } from '../../../host/base/log/log.ts'
import { hasSuccessor, judgeCopy, type StoredCopy, type Successor } from '../core/standby-copies.ts'
import { toErrorReason } from '../errors.ts'
import type { CopyStore } from './copy-store.ts'
import type { Grants } from './grants.ts'

const PASS_INTERVAL_MS = 30_000
/** A machine without pairings or copies waits until it is woken. */
const NO_PASS_MS = 2 ** 30

export interface CopyCleanerOptions {
  readonly clock: Clock
  readonly log: WriteLog
  readonly grants: Pick<Grants, 'pairings' | 'ofPath'>
  readonly store: Pick<CopyStore, 'list' | 'discard' | 'setAside'>
  /** Asks the servers in turn for the successors of each path, and throws if none can answer. */
  findSuccessors(paths: readonly string[]): Promise<readonly (readonly Successor[])[]>
}

export class CopyCleaner {
  readonly #options: CopyCleanerOptions
  readonly #loop: ControllerLoop
  /** Since when each copy has had no successor, by its path and source. */
  #unconfirmedSince = new Map<string, number>()

  constructor(options: CopyCleanerOptions) {
    this.#options = options
    this.#loop = new ControllerLoop({
      clock: options.clock,
      reconcile: () => this.#pass(),
      onError: (error) => {
        options.log('debug', 'volume.not-synced', { message: toErrorReason(error).message })
        return PASS_INTERVAL_MS
      },
    })
  }

  wake(): void {
    this.#loop.wake()
  }

  stop(): void {
    void this.#loop.stop()
  }

  async #pass(): Promise<number> {
    const { clock, log, grants, store, findSuccessors } = this.#options
    // Time in which no server answers says nothing about the volumes, so a pass that fails restarts the wait.
    const previous = this.#unconfirmedSince
    this.#unconfirmedSince = new Map()

    const stored = await store.list()
    const copies = stored.filter((copy) => !this.#mayFailOver(copy))
    const found = copies.length === 0 ? [] : await findSuccessors(copies.map(({ path }) => path))

    for (const [index, copy] of copies.entries()) {
      const successors = found[index] ?? []
      const key = `${copy.source} ${copy.path}`
      const since = previous.get(key) ?? clock.monotonic()
      if (!hasSuccessor(copy, successors)) this.#unconfirmedSince.set(key, since)

      // A disk that fails must not hold up the copies on other disks.
      await this.#clean(copy, successors, clock.monotonic() - since).catch((error: unknown) =>
        log('warn', 'volume.standby-failed', { message: toErrorReason(error).message }),
      )
    }
    return stored.length + grants.pairings().length > 0 ? PASS_INTERVAL_MS : NO_PASS_MS
  }

  async #clean(copy: StoredCopy, successors: readonly Successor[], unconfirmedMs: number): Promise<void> {
    const { log, grants, store } = this.#options
    if (this.#mayFailOver(copy)) return

    const verdict = judgeCopy({
      copy,
      successors,
      unconfirmedMs,
      isPaired: grants.ofPath(copy.path) !== null,
    })
    if (verdict === 'delete') await store.discard(copy)
    const aside = verdict === 'set-aside' ? await store.setAside(copy) : null
    if (aside !== null) log('info', 'volume.moved-aside', { aside })
  }

  #mayFailOver({ path }: StoredCopy): boolean {
    const grant = this.#options.grants.ofPath(path)
    return grant !== null && (grant.isCurrent || grant.pairing.move === 'failover')
  }
}
