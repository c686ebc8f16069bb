/**
 * Provides full-screen drawing and key input for `muster top`. The terminal is restored on every kind of exit except
 * SIGKILL.
 */
import { emitKeypressEvents, type Key } from 'node:readline'
import { CLEAR_SCREEN, redrawn } from './redraw.ts'

export interface FullScreen {
  draw(lines: readonly string[]): void
  close(): void
}

export interface KeyListener {
  /** Called with a key name such as `up`, `return` or `ctrl-c`, or with the typed character. */
  pressed(key: string): void
  /** Called when the screen needs redrawing, after a resize or a suspension. */
  changed(): void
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
export function openFullScreen({ pressed, changed }: KeyListener, isDumb: boolean): FullScreen {
  const { stdin, stdout } = process
  let isOpen = false
  let isClosed = false

  // `writeControl` is safe to call from an `exit` handler, because writes to a terminal are synchronous.
  const writeControl = (text: string): void => {
    if (!isDumb) stdout.write(text)
  }

  const open = (): void => {
    isOpen = true
    stdin.setRawMode(true)
    writeControl(`${ENTER_FULL_SCREEN}${CLEAR_SCREEN}`)
  }

  const restore = (): void => {
    if (!isOpen) return
    isOpen = false
    try {
      stdin.setRawMode(false)
      writeControl(LEAVE_FULL_SCREEN)
    } catch {
      // Ignore the error, because the terminal has been closed.
    }
  }

  const onKeypress = (text: string | undefined, key: Key): void => {
    const name = keyNameOf(text, key)
    if (name === 'ctrl-z') suspend()
    else if (name !== null) pressed(name)
  }

  const suspend = (): void => {
    restore()
    // Suspend the whole process group, as Ctrl-Z normally does. Otherwise a parent process such as sudo or npm could
    // keep running, and the user would not get the shell prompt back.
    process.kill(0, 'SIGTSTP')
    // Return to full-screen mode even if the process was never suspended. SIGTSTP has no effect without job control, as
    // in `ssh -t HOST muster top`.
    setTimeout(resume, SUSPEND_TIMEOUT_MS)
  }

  const resume = (): void => {
    if (isClosed) return
    if (!isOpen) open()
    changed()
  }

  const onFatalSignal = (signal: NodeJS.Signals): void => {
    restore()
    for (const fatalSignal of FATAL_SIGNALS) process.off(fatalSignal, onFatalSignal)
    process.kill(process.pid, signal)
  }

  emitKeypressEvents(stdin)
  stdin.on('keypress', onKeypress)
  stdout.on('resize', changed)
  process.on('SIGCONT', resume)
  process.on('exit', restore)
  for (const signal of FATAL_SIGNALS) process.on(signal, onFatalSignal)

  open()
  stdin.resume()

  return {
    draw(lines) {
      // Draw only while full-screen mode is active. Otherwise a late update would overwrite the user's shell.
      if (isOpen) stdout.write(isDumb ? `${lines.join('\n')}\n` : redrawn(lines))
    },
    close() {
      isClosed = true
      restore()
      stdin.off('keypress', onKeypress)
      stdout.off('resize', changed)
      process.off('SIGCONT', resume)
      process.off('exit', restore)
      for (const signal of FATAL_SIGNALS) process.off(signal, onFatalSignal)
      stdin.pause()
    },
  }
}

function keyNameOf(text: string | undefined, { name, ctrl, meta }: Key): string | null {
  if (ctrl) return name === undefined ? null : `ctrl-${name}`
  // Prefer the typed character to the key name, so that `G` and `g` differ.
  if (text !== undefined && !meta && /^[^\p{Cc}\p{Cf}]$/u.test(text)) return text
  return name === 'enter' ? 'return' : (name ?? null)
}
