/** Input, output, signals and time of the process, which tests replace. */
import type { ConfigInputs } from '../../config.ts'
import { EXIT } from '../framework/errors.ts'
import type { FullScreen, KeyListener } from './full-screen.ts'

export interface Output {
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
  readonly now: () => Date
  readonly timeout: (ms: number) => AbortSignal
  /**
   * Aborted by Ctrl-C, or when stdout is closed: time to clean up. Ctrl-C again, a second or more later, ends
   * the process.
   */
  readonly leaving: () => AbortSignal
  /** SIGINT, SIGTERM and SIGHUP no longer end the process. @returns stops this */
  readonly onSignal: (heard: (name: NodeJS.Signals) => void) => () => void
  readonly openFullScreen: (listener: KeyListener, isDumb: boolean) => Promise<FullScreen>
  readonly runDaemon: (inputs: ConfigInputs, version: string) => Promise<number>
  /** @param text the event @returns JSON */
  readonly answerKairos: (event: string, text: string, version: string) => Promise<string>
}

/** npx and shells repeat the Ctrl-C that the terminal sent here already. */
const ECHO_MS = 1_000

/** Loads the daemon only when needed: other verbs start without libp2p. */
export function processIo(): Io {
  const closed = new AbortController()
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    // `muster … | head` closes stdout early: fine.
    if (error.code === 'EPIPE') return closed.abort()
    process.stderr.write(`muster: cannot write the result: ${error.message}\n`)
    process.exit(EXIT.failed)
  })
  // A closed stderr must not stop the verb.
  process.stderr.on('error', () => undefined)
  return {
    stdin: process.stdin,
    stdout: process.stdout,
    stderr: process.stderr,
    env: process.env,
    now: () => new Date(),
    timeout: (ms) => AbortSignal.timeout(ms),
    leaving() {
      const asked = new AbortController()
      let askedAt = 0
      const stop = this.onSignal((name) => {
        if (!asked.signal.aborted) {
          askedAt = performance.now()
          asked.abort()
        } else if (performance.now() - askedAt > ECHO_MS) {
          stop()
          process.kill(process.pid, name)
        }
      })
      return AbortSignal.any([closed.signal, asked.signal])
    },
    onSignal(heard) {
      // Not `once`: without a listener, execa would end the process with the signal.
      const names = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
      for (const name of names) process.on(name, heard)
      return () => {
        for (const name of names) process.off(name, heard)
      }
    },
    async openFullScreen(listener, isDumb) {
      const { openFullScreen } = await import('./full-screen.ts')
      return openFullScreen(listener, isDumb)
    },
    async runDaemon(inputs, version) {
      try {
        const { runDaemon } = await import('../../host/daemon.ts')
        return await runDaemon(inputs, version)
      } catch (error) {
        const { afterFailedStart } = await import('../../host/os/rollout-step/failed-start.ts')
        const { stateDirectoryOf } = await import('../../config/local/host-settings.ts')
        throw await afterFailedStart(error, inputs.env, stateDirectoryOf(inputs))
      }
    },
    async answerKairos(event, text, version) {
      const { answerKairos } = await import('../../tools/kairos-provider/process.ts')
      return answerKairos(event, text, version)
    },
  }
}
