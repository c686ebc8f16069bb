/** Calls all other members repeatedly while this server shuts down, as core/calls.ts decides. */
import type { NodeId } from '../../core/base/ids.ts'
import type { ShutdownRecord, ShutdownRequestMessage } from '../../core/shutdown/request.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { afterCall, afterRequestFrom, type Callee, NOT_YET_CALLED, toShutdownRequest } from './core/calls.ts'
import type { ShutdownMachine } from './machine.ts'

interface MemberCallsOptions extends Pick<ShutdownMachine, 'call' | 'uptime'> {
  record(): ShutdownRecord
  onUpdate(): void
}

export class MemberCalls {
  readonly #options: MemberCallsOptions
  readonly #callees = new Map<NodeId, Callee>()
  /**
   * One polling loop per member, so that an unreachable member does not delay the shutdown requests to other members.
   */
  readonly #loops = new Map<NodeId, ControllerLoop>()

  constructor(options: MemberCallsOptions) {
    this.#options = options
  }

  /** Returns a member's last known shutdown state. The first call for a member also starts polling that member. */
  stateOf(id: NodeId): Callee {
    if (!this.#loops.has(id)) this.#loops.set(id, this.#startPolling(id))
    return this.#lastKnownState(id)
  }

  recordRequestFrom(id: NodeId, request: ShutdownRequestMessage): void {
    this.#callees.set(id, afterRequestFrom(this.#lastKnownState(id), request))
  }

  /** Calls all members immediately. Use it when the shutdown request has changed. */
  callAgain(): void {
    for (const loop of this.#loops.values()) loop.wake()
  }

  stop(): void {
    for (const loop of this.#loops.values()) void loop.stop()
  }

  #lastKnownState(id: NodeId): Callee {
    return this.#callees.get(id) ?? NOT_YET_CALLED
  }

  #startPolling(id: NodeId): ControllerLoop {
    const { call, record, uptime, onUpdate } = this.#options
    const loop: ControllerLoop = new ControllerLoop({
      reconcile: async () => {
        const report = await call(id, toShutdownRequest(this.#lastKnownState(id), record()), loop.stopped)
        const { callee, againMs: nextCallDelayMs } = afterCall(this.#lastKnownState(id), report, uptime().now)
        this.#callees.set(id, callee)
        onUpdate()
        return nextCallDelayMs
      },
    })
    return loop
  }
}
