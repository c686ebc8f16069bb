/** Abstracts the process's streams, signals and clock, so that tests can replace them. */
import type { ConfigInputs } from '../../config.ts'
import { EXIT } from '../framework/errors.ts'
import type { FullScreen, KeyListener } from './full-screen.ts'

export interface Output {
  readonly fd?: number
  readonly isTTY?: boolean
  readonly columns?: number
  readonly rows?: number
  write(text: string): unknown
}

export interface Input extends AsyncIterable<string | Uint8Array> {
  readonly isTTY?: boolean
}

export interface Io {
  readonly stdin: Input
  readonly stdout: Output
  readonly stderr: Output
  readonly env: Readonly<Record<string, string | undefined>>
  /** Adds the name of the cluster that the command addresses to a prompt (rule 24 of docs/protocol.md). */
  readonly labelPrompt?: (question: string) => Promise<string>
  readonly now: () => Date
  readonly timeout: (ms: number) => AbortSignal
  /**
   * Returns a signal that is aborted by Ctrl-C or when stdout closes. A second Ctrl-C at least a second later
   * terminates the process.
   */
  readonly stopSignal: () => AbortSignal
  /** Handles SIGINT, SIGTERM and SIGHUP instead of exiting. Returns a function that removes the handler. */
  readonly onSignal: (listener: (name: NodeJS.Signals) => void) => () => void
  readonly openFullScreen: (listener: KeyListener, isDumb: boolean) => Promise<FullScreen>
  readonly runDaemon: (inputs: ConfigInputs, version: string) => Promise<number>
}

/** Repeated signals within this time are ignored, because npx and shells forward the terminal's Ctrl-C again. */
const REPEATED_SIGNAL_WINDOW_MS = 1_000

/** Returns the real process I/O. The daemon is imported lazily, so other commands start without libp2p. */
export function processIo(): Io {
  const stdoutClosed = new AbortController()
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    // A closed pipe, as in `muster … | head`, is not an error.
    if (error.code === 'EPIPE') return stdoutClosed.abort()
    process.stderr.write(`muster: cannot write the result: ${error.message}\n`)
    process.exit(EXIT.failed)
  })
  // A closed stderr must not stop the command.
  process.stderr.on('error', () => undefined)

  return {
    stdin: process.stdin,
    stdout: process.stdout,
    stderr: process.stderr,
    env: process.env,
    now: () => new Date(),
    timeout: (ms) => AbortSignal.timeout(ms),
    stopSignal() {
      const interrupt = new AbortController()
      let interruptedAt = 0
      const removeHandler = this.onSignal((name) => {
        if (!interrupt.signal.aborted) {
          interruptedAt = performance.now()
          interrupt.abort()
        } else if (performance.now() - interruptedAt > REPEATED_SIGNAL_WINDOW_MS) {
          removeHandler()
          process.kill(process.pid, name)
        }
      })
      return AbortSignal.any([stdoutClosed.signal, interrupt.signal])
    },
    onSignal(listener) {
      // Listen with `on` instead of `once`. The execa library terminates this process on a signal that has no other
      // listener, so a second signal would be fatal.
      const signalNames = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
      for (const name of signalNames) process.on(name, listener)
      return () => {
        for (const name of signalNames) process.off(name, listener)
      }
    },
    async openFullScreen(listener, isDumb) {
      const { openFullScreen } = await import('./full-screen.ts')
      return openFullScreen(listener, isDumb)
    },
    async runDaemon(inputs, version) {
      const { runDaemonOrRollBack } = await import('../run-daemon.ts')
      return runDaemonOrRollBack(inputs, version)
    },
  }
}
