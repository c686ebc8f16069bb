/** Drains this machine for `muster run`, and uncordons it when the disruption lock is released, even after a reboot. */
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { errorText } from '../../../core/base/error-text.ts'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../../../core/plan/commands.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import { DrainError, type NodeDrainer, type OnDrainProgress } from '../../distribution/node-drainer.ts'

export interface GuardedCommandDrain {
  /** Drains the machine for `muster run --all`, or for its departure. @throws DrainError */
  drain(signal: AbortSignal, onProgress?: OnDrainProgress): Promise<void>
  /**
   * Starts draining this node for `muster run`, and returns at once. The CLI polls this method for as long as it
   * answers `later`, which means that the drain is still running.
   */
  requestDrain(lockId: number): CommandAnswer
  stop(): Promise<void>
}

export interface GuardedCommandDrainOptions {
  /** The path of a marker file that tells a restarted daemon that the machine still needs to be uncordoned. */
  readonly markerPath: string
  readonly drainer: NodeDrainer
  /** Returns the ID of this machine's disruption lock for `muster run`, or null if the machine holds no such lock. */
  heldLock(): number | null
  readonly pollMs?: number
}

const POLL_INTERVAL_MS = 500
/** The retry delay after a failed uncordon, for example if the API server is down or the Node update conflicted. */
const RETRY_DELAY_MS = 2_000
const IDLE_INTERVAL_MS = 3_600_000

const DRAINING_ANSWER = refusedAnswer(
  'this machine is being drained',
  'wait for its pods to be evicted, then repeat the request',
  true,
)

export function startGuardedCommandDrain({
  markerPath,
  drainer,
  heldLock,
  pollMs = POLL_INTERVAL_MS,
}: GuardedCommandDrainOptions): GuardedCommandDrain {
  let currentRequest: {
    readonly lockId: number
    readonly controller: AbortController
    answer: CommandAnswer
  } | null = null
  /** The most recent node drain. Await it before uncordoning, or it could cordon the node again afterwards. */
  let lastDrain: Promise<unknown> = Promise.resolve()

  const loop = new ControllerLoop({
    async reconcile() {
      if (!existsSync(markerPath)) return IDLE_INTERVAL_MS

      const heldLockId = heldLock()
      if (heldLockId !== currentRequest?.lockId) currentRequest?.controller.abort()
      if (heldLockId !== null) return pollMs

      await lastDrain
      await drainer.uncordon()
      if (heldLock() === null) rmSync(markerPath, { force: true })
      return pollMs
    },
    onError: () => RETRY_DELAY_MS,
  })

  const drain = async (signal: AbortSignal, onProgress?: OnDrainProgress): Promise<void> => {
    writeFileSync(markerPath, '')
    loop.wake()

    const drained = drainer.drain(AbortSignal.any([signal, loop.stopped]), onProgress)
    lastDrain = drained.catch(() => undefined)
    await drained
  }

  return {
    drain,
    requestDrain(lockId) {
      if (heldLock() !== lockId) {
        return refusedAnswer(
          `cannot drain this node, because it does not hold the permission to go offline (disruption lock ${lockId})`,
          'repeat the `muster run` command to request a new lock',
        )
      }
      if (currentRequest?.lockId === lockId) return currentRequest.answer

      currentRequest?.controller.abort()
      const request = { lockId, controller: new AbortController(), answer: DRAINING_ANSWER }
      currentRequest = request

      drain(request.controller.signal).then(
        () => {
          request.answer = acceptedAnswer('this machine is drained')
        },
        (error: unknown) => {
          request.answer = refusedAnswer(
            errorText(error),
            error instanceof DrainError ? error.hint : 'run the command again, or omit --drain',
          )
        },
      )
      return request.answer
    },
    stop: () => loop.stop(),
  }
}
