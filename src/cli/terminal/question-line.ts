/**
 * Shows yes/no prompts while a command keeps printing. The current prompt stays on the last line, and the output
 * scrolls above it.
 */
import { readFileSync } from 'node:fs'
import { createInterface, type Interface } from 'node:readline'
import { ReadStream, WriteStream } from 'node:tty'
import { isYes } from './confirm.ts'
import type { Io } from './io.ts'

interface QueuedPrompt {
  readonly prompt: string
  answer(isYes: boolean): void
}

interface ActivePrompt {
  readonly queued: QueuedPrompt
  readonly editor: Interface
  readonly displayedAt: number
}

interface Keyboard {
  readonly input: NodeJS.ReadableStream
  readonly output: NodeJS.WritableStream
  /** True if the terminal cannot move its cursor. */
  readonly isDumb: boolean
  /** Handles Ctrl-C, which does not raise SIGINT while a prompt has the terminal in raw mode. */
  interrupt(): void
  /** Returns a monotonic time in milliseconds. */
  now(): number
}

/** An answer given this soon after a prompt appears is rejected, because the user cannot have read the prompt yet. */
const MIN_READ_DURATION_MS = 1_000

export class QuestionLine {
  readonly #keyboard: Keyboard
  readonly #queue = new Set<QueuedPrompt>()
  #active: ActivePrompt | null = null

  constructor(keyboard: Keyboard) {
    this.#keyboard = keyboard
  }

  /** Returns null if there is no terminal, or if the process runs in the background. */
  static of({ stdin, stderr, env }: Io): QuestionLine | null {
    if (!(stdin instanceof ReadStream && stderr instanceof WriteStream) || isInBackground()) return null
    return new QuestionLine({
      input: stdin,
      output: stderr,
      isDumb: env.TERM === 'dumb',
      interrupt: () => process.kill(process.pid, 'SIGINT'),
      now: () => performance.now(),
    })
  }

  /** Queues a prompt, which is removed if `withdrawn` aborts. The caller must sanitize `question` for the terminal. */
  ask(question: string, withdrawn: AbortSignal, answer: (isYes: boolean) => void): void {
    const queued = { prompt: `${question} [y/N] `, answer }
    this.#queue.add(queued)

    withdrawn.addEventListener('abort', () => {
      this.#queue.delete(queued)
      if (this.#active?.queued !== queued) return
      this.#erase()
      this.#showNext()
    })
    if (this.#active === null) this.#showNext()
  }

  /** Prints above the current prompt. `print` must write complete lines. */
  printAbove(print: () => void): void {
    this.#erase()
    print()
    if (this.#active !== null) {
      this.#keyboard.output.write(this.#active.queued.prompt + this.#active.editor.line)
    }
  }

  /** Discards all pending prompts and restores the terminal. */
  close(): void {
    this.#queue.clear()
    this.#erase()
    this.#showNext()
  }

  #erase(): void {
    if (this.#active === null) return
    const { rows } = this.#active.editor.getCursorPos()
    this.#keyboard.output.write(this.#keyboard.isDumb ? '\n' : `${rows > 0 ? `\x1b[${rows}A` : ''}\r\x1b[J`)
  }

  /** Shows the next prompt in a new readline interface, so that a partly typed answer does not carry over. */
  #showNext(): void {
    const previous = this.#active
    this.#active = null
    previous?.editor.close()

    const [queued] = this.#queue
    if (queued === undefined) return

    const { input, output, interrupt, now } = this.#keyboard
    const editor = createInterface({ input, output, terminal: true, prompt: queued.prompt, historySize: 0 })
    const active = { queued, editor, displayedAt: now() }
    this.#active = active

    editor.on('SIGINT', interrupt)
    editor.on('line', (line) => this.#handleLine(active, line.trim()))
    // Ctrl-D closes the interface, and counts as "no".
    editor.on('close', () => {
      if (this.#active !== active) return
      output.write('\n')
      this.#answer(queued, false)
    })
    editor.prompt()
  }

  #handleLine(active: ActivePrompt, line: string): void {
    if (this.#active !== active) return

    const { output, now } = this.#keyboard
    const isUnread = now() - active.displayedAt < MIN_READ_DURATION_MS
    if (!isUnread && (isYes(line) || /^(no?)?$/i.test(line))) {
      this.#answer(active.queued, isYes(line))
      return
    }
    output.write(isUnread ? 'This question is new: read it, and answer again.\n' : 'Type y or n.\n')
    active.editor.prompt()
  }

  #answer(queued: QueuedPrompt, isYes: boolean): void {
    this.#queue.delete(queued)
    queued.answer(isYes)
    this.#showNext()
  }
}

/** Whether this process is a background job, which is suspended if it reads the terminal. See tpgid in proc(5). */
function isInBackground(): boolean {
  const [, , processGroup, , , foregroundGroup] = readFileSync('/proc/self/stat', 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  return foregroundGroup !== '-1' && processGroup !== foregroundGroup
}
