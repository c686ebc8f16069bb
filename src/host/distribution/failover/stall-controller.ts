/** Runs on the leader: confirms each stall, and then keeps requests and new pods away from that machine. */
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { FailoverSpec } from '../../../core/plan/specs.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { nodePath } from '../kubernetes/api.ts'
import { type ApiRequester, readObject } from '../kubernetes/objects.ts'
import { findCondition, nodeSchema } from '../kubernetes/schemas.ts'
import { taintAsLost } from './lost-taint.ts'
import { updateStalledPods } from './stalled-pods.ts'

/**
 * How long a machine must stay stalled while another server's API works. During an etcd election, all machines report a
 * stall, and take up to this long to notice its end. Tainting them would delay the replacement of failed pods.
 */
const CONFIRMATION_MS = 4_500
/** How often a stalled machine's pods are checked. A withdrawn pod must return soon if it has become the last one. */
const POLL_INTERVAL_MS = 2_000
/** The poll interval once Kubernetes has marked the Node as not ready, and has thereby taken over. */
const NOT_READY_POLL_INTERVAL_MS = 30_000
const RETRY_DELAY_MS = 200
const FAST_RETRIES_MAX = 20
const IDLE_INTERVAL_MS = 3_600_000

export interface StallControllerOptions {
  withApiOf<T>(server: string, use: (api: ApiRequester) => Promise<T>): Promise<T>
  onTainted(): void
  readonly log: WriteLog
}

interface Stall {
  /** Since when an API has answered without interruption, or null if none has answered yet. */
  apiWorksSince: number | null
  isConfirmed: boolean
}

export class StallController {
  readonly #options: StallControllerOptions
  readonly #loop: ControllerLoop
  #spec: FailoverSpec | null = null
  #stalls = new Map<string, Stall>()
  /** Each failure moves on to the next server. */
  #failures = 0

  constructor(options: StallControllerOptions) {
    this.#options = options
    this.#loop = new ControllerLoop({
      reconcile: () => this.#reconcile(),
      onError: (error, failures) => {
        this.#failures += 1
        options.log('debug', 'failover.retry', { message: errorText(error) })
        return failures < FAST_RETRIES_MAX ? RETRY_DELAY_MS : POLL_INTERVAL_MS
      },
    })
  }

  apply(spec: FailoverSpec): void {
    const previous = this.#currentSpec()
    this.#spec = spec
    if (isDeepStrictEqual({ ...previous, until: spec.until }, spec)) return

    this.#stalls = new Map(
      spec.stalled.map(({ name }) => [
        name,
        this.#stalls.get(name) ?? { apiWorksSince: null, isConfirmed: false },
      ]),
    )
    this.#failures = 0
    this.#loop.wake()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  #currentSpec(): FailoverSpec | null {
    return this.#spec !== null && performance.now() < this.#spec.until ? this.#spec : null
  }

  async #reconcile(): Promise<number> {
    const spec = this.#currentSpec()
    const server = spec?.servers[this.#failures % spec.servers.length]
    if (spec === null || server === undefined || this.#stalls.size === 0) return IDLE_INTERVAL_MS

    return await this.#options.withApiOf(server, async (api) => {
      const passes = [...this.#stalls].map(([name, stall]) => this.#handle(api, name, stall, spec))
      await Promise.allSettled(passes)
      return Math.min(...(await Promise.all(passes)))
    })
  }

  /** Returns the delay until this machine's next pass. */
  async #handle(api: ApiRequester, name: string, stall: Stall, spec: FailoverSpec): Promise<number> {
    const node = await readObject(api, nodePath(name), nodeSchema).catch((error: unknown) => {
      stall.apiWorksSince = null
      throw error
    })

    const now = performance.now()
    stall.apiWorksSince ??= now
    const remainingMs = stall.apiWorksSince + CONFIRMATION_MS - now
    stall.isConfirmed ||= remainingMs <= 0
    if (!stall.isConfirmed) return Math.min(Math.ceil(remainingMs), POLL_INTERVAL_MS)
    if (node === null || findCondition(node.status.conditions, 'Ready', 'True') === undefined) {
      return NOT_READY_POLL_INTERVAL_MS
    }

    // The Node stays ready, so the scheduler would assign pods to it that no kubelet starts.
    await taintAsLost(api, node, 'stalled')
    this.#options.onTainted()
    await updateStalledPods(api, name, spec, this.#options.log)
    return POLL_INTERVAL_MS
  }
}
