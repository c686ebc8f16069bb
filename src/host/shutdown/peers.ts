/** A server's calls to all other members while it shuts down: each gets the order, and says how far it is. */
import type { ShutdownOrder, Uptime } from '../../core/shutdown/order.ts'
import { type ShutdownPeer, type ShutdownReport, shutdownReportSchema } from '../../core/shutdown/stages.ts'
import type { StatusNode } from '../../core/status/status.ts'
import { ControllerLoop } from '../base/controller-loop.ts'
import type { InquiryRouter } from '../observe/inquiry/inquiry-router.ts'
import { InquiryError } from '../observe/inquiry/protocol.ts'

const ANSWER_MS = 4_000
/** A member answers one question a second from each other member, of all kinds together. */
const AGAIN_MS = 1_500

/** Never throws. @param order null only asks */
export async function askForReport(
  ask: InquiryRouter['ask'],
  id: string,
  order: ShutdownOrder | null,
  ending: AbortSignal,
): Promise<ShutdownReport | 'none' | 'older'> {
  try {
    const signal = AbortSignal.any([ending, AbortSignal.timeout(ANSWER_MS)])
    for await (const item of await ask(id, { about: 'shutdown', order }, signal))
      return shutdownReportSchema.parse(item)
  } catch (error) {
    if (error instanceof InquiryError && error.code === 'MUSTER_E_OLDER') return 'older'
  }
  return 'none'
}

interface PeerCallsOptions {
  readonly ask: InquiryRouter['ask']
  /** In this machine's own time. */
  order(): ShutdownOrder
  uptime(): Uptime
  onNews(): void
}

type Heard = Pick<ShutdownPeer, 'answer' | 'said'>
const UNHEARD: Heard = { answer: 'awaited', said: null }

export class PeerCalls {
  readonly #options: PeerCallsOptions
  readonly #heard = new Map<string, Heard>()
  /** One for each member, so that a dead one holds up no other. */
  readonly #loops = new Map<string, ControllerLoop>()

  constructor(options: PeerCallsOptions) {
    this.#options = options
  }

  /** Also begins to call those that are new. */
  of(members: readonly StatusNode[]): ShutdownPeer[] {
    for (const { id } of members) if (!this.#loops.has(id)) this.#loops.set(id, this.#call(id))
    return members.map(({ id, name, role, alive }) => ({ id, name, role, alive, ...this.#last(id) }))
  }

  /** A server that has called may be off before it is called back. */
  heardFrom(id: string, { stage }: ShutdownOrder): void {
    const isServing = this.#last(id).said?.isServing ?? true
    this.#heard.set(id, { answer: 'given', said: { stage, isServing, stays: null } })
  }

  /** The order has changed. */
  callAgain(): void {
    for (const loop of this.#loops.values()) loop.wake()
  }

  stop(): void {
    for (const loop of this.#loops.values()) void loop.stop()
  }

  #last(id: string): Heard {
    return this.#heard.get(id) ?? UNHEARD
  }

  #call(id: string): ControllerLoop {
    const { ask, order, uptime, onNews } = this.#options
    let theirs: { readonly boot: string; readonly aheadMs: number } | null = null
    const loop: ControllerLoop = new ControllerLoop({
      reconcile: async () => {
        const own = order()
        const sent = theirs && { ...own, boot: theirs.boot, until: own.until + theirs.aheadMs }
        const report = await askForReport(ask, id, sent, loop.stopped)
        if (typeof report === 'string') this.#heard.set(id, { ...this.#last(id), answer: report })
        else {
          theirs = { boot: report.boot, aheadMs: report.now - uptime().now }
          // The first answer only tells the member's time.
          if (sent?.boot !== report.boot) return 0
          this.#heard.set(id, { answer: 'given', said: report })
        }
        onNews()
        return AGAIN_MS
      },
    })
    return loop
  }
}
