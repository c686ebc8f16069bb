/**
 * Shows yes/no prompts while a command keeps printing. The current prompt stays on the last line, and the output
 * scrolls above it.
 */
import { readFileSync } from 'node:fs'
import { createInterface, type Interface } from 'node:readline'
import { ReadStream, WriteStream } from 'node:tty'
import { isYes } from './confirm.ts'
import type { Io } from './io.ts'

interface Waiting {
  readonly prompt: string
  answer(isYes: boolean): void
}

interface Shown {
  readonly waiting: Waiting
  readonly editor: Interface
  readonly since: number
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
const UNREAD_MS = 1_000

export class QuestionLine {
  readonly #keyboard: Keyboard
  readonly #queue = new Set<Waiting>()
  #shown: Shown | null = null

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

  /** Queues a prompt. The caller must sanitize `question` for the terminal. */
  ask(question: string, withdrawn: AbortSignal, answer: (isYes: boolean) => void): void {
    const waiting = { prompt: `${question} [y/N] `, answer }
    this.#queue.add(waiting)
    withdrawn.addEventListener('abort', () => {
      this.#queue.delete(waiting)
      if (this.#shown?.waiting !== waiting) return
      this.#erase()
      this.#showNext()
    })
    if (this.#shown === null) this.#showNext()
  }

  /** Prints above the current prompt. `print` must write complete lines. */
  above(print: () => void): void {
    this.#erase()
    print()
    if (this.#shown !== null) {
      this.#keyboard.output.write(this.#shown.waiting.prompt + this.#shown.editor.line)
    }
  }

  /** Discards all pending prompts and restores the terminal. */
  close(): void {
    this.#queue.clear()
    this.#erase()
    this.#showNext()
  }

  #erase(): void {
    if (this.#shown === null) return
    const { rows } = this.#shown.editor.getCursorPos()
    this.#keyboard.output.write(this.#keyboard.isDumb ? '\n' : `${rows > 0 ? `\x1b[${rows}A` : ''}\r\x1b[J`)
  }

  /** Shows the next prompt in a new readline interface, so that a partly typed answer does not carry over. */
  #showNext(): void {
    const before = this.#shown
    this.#shown = null
    before?.editor.close()
    const [waiting] = this.#queue
    if (waiting === undefined) return
    const { input, output, interrupt, now } = this.#keyboard
    const editor = createInterface({ input, output, terminal: true, prompt: waiting.prompt, historySize: 0 })
    const shown = { waiting, editor, since: now() }
    this.#shown = shown
    editor.on('SIGINT', interrupt)
    editor.on('line', (line) => this.#take(shown, line.trim()))
    // Ctrl-D closes the interface, and counts as "no".
    editor.on('close', () => {
      if (this.#shown !== shown) return
      output.write('\n')
      this.#answer(waiting, false)
    })
    editor.prompt()
  }

  #take(shown: Shown, line: string): void {
    if (this.#shown !== shown) return
    const { output, now } = this.#keyboard
    const isUnread = now() - shown.since < UNREAD_MS
    if (!isUnread && (isYes(line) || /^(no?)?$/i.test(line))) {
      this.#answer(shown.waiting, isYes(line))
      return
    }
    output.write(isUnread ? 'This question is new: read it, and answer again.\n' : 'Type y or n.\n')
    shown.editor.prompt()
  }

  #answer(waiting: Waiting, isYes: boolean): void {
    this.#queue.delete(waiting)
    waiting.answer(isYes)
    this.#showNext()
  }
}

/** Whether this process is a background job, which is suspended if it reads the terminal. See tpgid in proc(5). */
function isInBackground(): boolean {
  const [, , group, , , foreground] = readFileSync('/proc/self/stat', 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  return foreground !== '-1' && group !== foreground
}
