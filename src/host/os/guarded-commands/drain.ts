/** Drains this machine for a guarded command, and lets pods come back once its act is over, also after a reboot. */
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { errorText } from '../../../core/base/error-text.ts'
import { type CommandAnswer, no, yes } from '../../../core/plan/commands.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import { DrainError, type NodeDrainer } from '../../distribution/node-drainer.ts'

export interface GuardedCommandDrain {
  /** For a command from the plan. @throws DrainError */
  drain(over: AbortSignal): Promise<void>
  /** For a command typed here, which asks again while the answer says `later`. */
  ask(attempt: number): CommandAnswer
  stop(): Promise<void>
}

export interface GuardedCommandDrainOptions {
  /** A file that says to the next daemon that this one has drained. */
  readonly mark: string
  readonly drainer: NodeDrainer
  /** The act under which this machine runs a command; null if there is none. */
  heldLock(): number | null
  readonly pollMs?: number
}

const POLL_MS = 500
/** The API is down, or somebody changed the Node at the same moment. */
const RETRY_MS = 2_000
const IDLE_MS = 3_600_000

const DRAINING = no('this machine is being drained', 'ask again', true)

export function startGuardedCommandDrain({
  mark,
  drainer,
  heldLock,
  pollMs = POLL_MS,
}: GuardedCommandDrainOptions): GuardedCommandDrain {
  let typed: { readonly attempt: number; readonly over: AbortController; answer: CommandAnswer } | null = null
  /** A drain that has not ended would cordon again. */
  let running: Promise<unknown> = Promise.resolve()

  const loop = new ControllerLoop({
    async reconcile() {
      if (!existsSync(mark)) return IDLE_MS
      const held = heldLock()
      if (held !== typed?.attempt) typed?.over.abort()
      if (held !== null) return pollMs
      await running
      await drainer.uncordon()
      if (heldLock() === null) rmSync(mark, { force: true })
      return pollMs
    },
    onError: () => RETRY_MS,
  })

  const drain = async (over: AbortSignal): Promise<void> => {
    writeFileSync(mark, '')
    loop.wake()
    const drained = drainer.drain(AbortSignal.any([over, loop.stopped]))
    running = drained.catch(() => undefined)
    await drained
  }

  return {
    drain,
    ask(attempt) {
      if (heldLock() !== attempt) return no(`this node does not hold act ${attempt}`, 'ask for another one')
      if (typed?.attempt === attempt) return typed.answer
      typed?.over.abort()
      const own = { attempt, over: new AbortController(), answer: DRAINING }
      typed = own
      drain(own.over.signal).then(
        () => {
          own.answer = yes('this machine is drained')
        },
        (error: unknown) => {
          own.answer = no(
            errorText(error),
            error instanceof DrainError ? error.hint : 'run it again, or without --drain',
          )
        },
      )
      return own.answer
    },
    stop: () => loop.stop(),
  }
}
