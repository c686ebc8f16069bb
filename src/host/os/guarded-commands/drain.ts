/** Drains this machine for `muster run`, and uncordons it when the disruption lock is released, even after a reboot. */
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { errorText } from '../../../core/base/error-text.ts'
import { type CommandAnswer, no, yes } from '../../../core/plan/commands.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import { DrainError, type NodeDrainer, type OnDrainProgress } from '../../distribution/node-drainer.ts'

export interface GuardedCommandDrain {
  /** Drains the machine for `muster run --all`, or for its departure. @throws DrainError */
  drain(over: AbortSignal, onProgress?: OnDrainProgress): Promise<void>
  /**
   * Starts draining this node for `muster run`, and returns at once. The CLI polls this method for as long as it
   * answers `later`, which means that the drain is still running.
   */
  ask(attempt: number): CommandAnswer
  stop(): Promise<void>
}

export interface GuardedCommandDrainOptions {
  /** The path of a marker file that tells a restarted daemon that the machine still needs to be uncordoned. */
  readonly mark: string
  readonly drainer: NodeDrainer
  /** Returns the ID of this machine's disruption lock for `muster run`, or null if the machine holds no such lock. */
  heldLock(): number | null
  readonly pollMs?: number
}

const POLL_MS = 500
/** The retry delay after a failed uncordon, for example if the API server is down or the Node update conflicted. */
const RETRY_MS = 2_000
const IDLE_MS = 3_600_000

const DRAINING = no(
  'this machine is being drained',
  'wait for its pods to be evicted, then repeat the request',
  true,
)

export function startGuardedCommandDrain({
  mark,
  drainer,
  heldLock,
  pollMs = POLL_MS,
}: GuardedCommandDrainOptions): GuardedCommandDrain {
  let local: { readonly attempt: number; readonly over: AbortController; answer: CommandAnswer } | null = null
  /** The most recent node drain. Await it before uncordoning, or it could cordon the node again afterwards. */
  let running: Promise<unknown> = Promise.resolve()

  const loop = new ControllerLoop({
    async reconcile() {
      if (!existsSync(mark)) return IDLE_MS
      const held = heldLock()
      if (held !== local?.attempt) local?.over.abort()
      if (held !== null) return pollMs
      await running
      await drainer.uncordon()
      if (heldLock() === null) rmSync(mark, { force: true })
      return pollMs
    },
    onError: () => RETRY_MS,
  })

  const drain = async (over: AbortSignal, onProgress?: OnDrainProgress): Promise<void> => {
    writeFileSync(mark, '')
    loop.wake()
    const drained = drainer.drain(AbortSignal.any([over, loop.stopped]), onProgress)
    running = drained.catch(() => undefined)
    await drained
  }

  return {
    drain,
    ask(attempt) {
      if (heldLock() !== attempt) {
        return no(
          `cannot drain this node, because it does not hold the permission to go offline (disruption lock ${attempt})`,
          'repeat the `muster run` command to request a new lock',
        )
      }
      if (local?.attempt === attempt) return local.answer
      local?.over.abort()
      const own = { attempt, over: new AbortController(), answer: DRAINING }
      local = own
      drain(own.over.signal).then(
        () => {
          own.answer = yes('this machine is drained')
        },
        (error: unknown) => {
          own.answer = no(
            errorText(error),
            error instanceof DrainError ? error.hint : 'run the command again, or omit --drain',
          )
        },
      )
      return own.answer
    },
    stop: () => loop.stop(),
  }
}
