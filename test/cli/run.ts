/** Runs CLI commands in this process, and captures their output. */
import { runCommand } from '../../src/cli/command.ts'
import type { FullScreen, KeyListener } from '../../src/cli/terminal/full-screen.ts'
import type { Input, Io, Output } from '../../src/cli/terminal/io.ts'
import type { ConfigInputs } from '../../src/config.ts'

export const NOW = new Date('2026-01-02T03:05:00.000Z')
export const VERSION = '7.8.9'

export class Screen implements Output {
  text = ''
  readonly isTTY: boolean
  readonly columns: number
  readonly rows: number

  constructor(isTTY = false, columns = 100, rows = 40) {
    this.isTTY = isTTY
    this.columns = columns
    this.rows = rows
  }

  write(text: string): boolean {
    this.text += text
    return true
  }
}

export interface CliRunOptions {
  readonly stdout?: Screen
  readonly stderr?: Screen
  /** The text that is typed or piped into the command. */
  readonly stdin?: string
  readonly isInteractive?: boolean
  readonly env?: Readonly<Record<string, string>>
  readonly leaving?: AbortSignal
  /** Makes all waits time out when it is aborted, so that the test controls the timing. */
  readonly timeout?: AbortSignal
  /** Receives a function that delivers a signal to the command. */
  readonly onSignal?: (handler: (name: NodeJS.Signals) => void) => void
  /** Provides the terminal for a full-screen command. */
  readonly openFullScreen?: (listener: KeyListener) => FullScreen
  readonly runDaemon?: (inputs: ConfigInputs, version: string) => Promise<number>
}

export interface CommandResult {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

export async function run(argv: readonly string[], runOptions: CliRunOptions = {}): Promise<CommandResult> {
  const { stdout = new Screen(), stderr = new Screen() } = runOptions
  const {
    stdin = '',
    isInteractive = false,
    env = {},
    leaving,
    timeout,
    runDaemon,
    onSignal,
    openFullScreen,
  } = runOptions
  const io: Io = {
    stdin: inputOf(stdin, isInteractive),
    stdout,
    stderr,
    env,
    now: () => NOW,
    timeout: () => timeout ?? new AbortController().signal,
    stopSignal: () => leaving ?? new AbortController().signal,
    onSignal: (handler) => {
      onSignal?.(handler)
      return () => undefined
    },
    openFullScreen: async (listener) => {
      if (openFullScreen === undefined) throw new Error('this terminal is no whole one')
      return openFullScreen(listener)
    },
    runDaemon: runDaemon ?? (() => Promise.reject(new Error('no daemon was to be run'))),
  }
  const code = await runCommand(argv, VERSION, io)
  return { code, stdout: stdout.text, stderr: stderr.text }
}

function inputOf(text: string, isTTY: boolean): Input {
  return {
    isTTY,
    async *[Symbol.asyncIterator]() {
      // Yield single bytes, because a pipe may split multi-byte characters.
      for (const byte of new TextEncoder().encode(text)) yield Uint8Array.of(byte)
    },
  }
}

/** Parses stdout as one JSON document, and throws if it contains anything else. */
export function documentOf({ stdout }: CommandResult): unknown {
  return JSON.parse(stdout)
}
