/**
 * Provides full-screen drawing and key input for `muster top`. The terminal is restored on every kind of exit except
 * SIGKILL.
 */
import { emitKeypressEvents, type Key } from 'node:readline'
import { CLEAR_SCREEN, redrawSequence } from './redraw.ts'

export interface FullScreen {
  draw(lines: readonly string[]): void
  close(): void
}

export interface KeyListener {
  /** Called with a key name such as `up`, `return` or `ctrl-c`, or with the typed character. */
  onKey(key: string): void
  /** Called when the screen needs redrawing, after a resize or a suspension. */
  onRedraw(): void
}

/** The escape sequence that switches to the alternate screen and hides the cursor. */
const ENTER_FULL_SCREEN = '\x1b[?1049h\x1b[?25l'
const LEAVE_FULL_SCREEN = '\x1b[?25h\x1b[?1049l'
/** How long to wait for SIGTSTP to suspend the process before resuming anyway. */
const SUSPEND_TIMEOUT_MS = 100
/** Signals that terminate the process without an `exit` event, and so need their own cleanup handler. */
const FATAL_SIGNALS = ['SIGQUIT', 'SIGABRT', 'SIGALRM', 'SIGUSR2'] as const

/**
 * Switches the terminal to full-screen mode. With TERM=dumb, each frame is instead printed below the previous frame.
 */
export const openFullScreen = (listener: KeyListener, isDumb: boolean): FullScreen =>
  new TerminalScreen(listener, isDumb)

/** The members that are arrow functions are passed around as callbacks. */
class TerminalScreen implements FullScreen {
  readonly #onKey: (key: string) => void
  readonly #onRedraw: () => void
  readonly #isDumb: boolean
  /** Whether the terminal is in full-screen mode. It is not while the process is suspended. */
  #isActive = false
  #isClosed = false

  constructor({ onKey: pressed, onRedraw: changed }: KeyListener, isDumb: boolean) {
    this.#onKey = pressed
    this.#onRedraw = changed
    this.#isDumb = isDumb

    emitKeypressEvents(process.stdin)
    process.stdin.on('keypress', this.#onKeypress)
    process.stdout.on('resize', this.#onRedraw)
    process.on('SIGCONT', this.#resume)
    process.on('exit', this.#restoreTerminal)
    for (const signal of FATAL_SIGNALS) process.on(signal, this.#onFatalSignal)

    this.#enterFullScreen()
    process.stdin.resume()
  }

  readonly draw = (lines: readonly string[]): void => {
    // Draw only while full-screen mode is active. Otherwise a late update would overwrite the user's shell.
    if (this.#isActive) process.stdout.write(this.#isDumb ? `${lines.join('\n')}\n` : redrawSequence(lines))
  }

  close(): void {
    this.#isClosed = true
    this.#restoreTerminal()

    process.stdin.off('keypress', this.#onKeypress)
    process.stdout.off('resize', this.#onRedraw)
    process.off('SIGCONT', this.#resume)
    process.off('exit', this.#restoreTerminal)
    for (const signal of FATAL_SIGNALS) process.off(signal, this.#onFatalSignal)
    process.stdin.pause()
  }

  /** Safe to call from an `exit` handler, because writes to a terminal are synchronous. */
  #writeControl(sequence: string): void {
    if (!this.#isDumb) process.stdout.write(sequence)
  }

  #enterFullScreen(): void {
    this.#isActive = true
    process.stdin.setRawMode(true)
    this.#writeControl(`${ENTER_FULL_SCREEN}${CLEAR_SCREEN}`)
  }

  readonly #restoreTerminal = (): void => {
    if (!this.#isActive) return
    this.#isActive = false
    try {
      process.stdin.setRawMode(false)
      this.#writeControl(LEAVE_FULL_SCREEN)
    } catch {
      // Ignore the error, because the terminal has been closed.
    }
  }

  readonly #onKeypress = (text: string | undefined, key: Key): void => {
    const name = toKeyName(text, key)
    if (name === 'ctrl-z') this.#suspend()
    else if (name !== null) this.#onKey(name)
  }

  #suspend(): void {
    this.#restoreTerminal()
    // Suspend the whole process group, as Ctrl-Z normally does. Otherwise a parent process such as sudo or npm could
    // keep running, and the user would not get the shell prompt back.
    process.kill(0, 'SIGTSTP')
    // Return to full-screen mode even if the process was never suspended. SIGTSTP has no effect without job control, as
    // in `ssh -t HOST muster top`.
    setTimeout(this.#resume, SUSPEND_TIMEOUT_MS)
  }

  readonly #resume = (): void => {
    if (this.#isClosed) return
    if (!this.#isActive) this.#enterFullScreen()
    this.#onRedraw()
  }

  /** Restores the terminal, and raises the signal again so that it terminates the process. */
  readonly #onFatalSignal = (signal: NodeJS.Signals): void => {
    this.#restoreTerminal()
    for (const fatalSignal of FATAL_SIGNALS) process.off(fatalSignal, this.#onFatalSignal)
    process.kill(process.pid, signal)
  }
}

function toKeyName(text: string | undefined, { name, ctrl, meta }: Key): string | null {
  if (ctrl) return name === undefined ? null : `ctrl-${name}`
  // Prefer the typed character to the key name, so that `G` and `g` differ.
  if (text !== undefined && !meta && /^[^\p{Cc}\p{Cf}]$/u.test(text)) return text
  return name === 'enter' ? 'return' : (name ?? null)
}
