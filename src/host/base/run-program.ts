/**
 * Runs a program to its end, and tells how it went. The caller decides what a failure means to people.
 * Programs that run on, or whose children may keep their output open, are started with execa directly.
 */
import type { Readable } from 'node:stream'
import { execa } from 'execa'
import { explainDenial } from './security-policy.ts'

export interface RunProgramOptions {
  /** Variables beside those of this process. */
  readonly env?: Readonly<Record<string, string | undefined>>
  /** The program gets only `env`, because this process's own variables may hold a secret. */
  readonly isEnvWhole?: boolean
  /** Standard input, as text or a stream. Without it the program reads nothing. */
  readonly input?: string | Uint8Array | Readable | undefined
  readonly cwd?: string
  /** How standard output is decoded. `latin1` preserves every byte, for file names that are not UTF-8. */
  readonly encoding?: 'utf8' | 'latin1'
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  /** What ends the program at the timeout or the signal. SIGKILL follows SIGTERM after five seconds. */
  readonly killSignal?: 'SIGINT' | 'SIGTERM' | 'SIGKILL'
  /** Also kills the program's children, such as the commands of a shell pipeline. */
  readonly killDescendants?: boolean
}

export interface ProgramOutcome {
  /** It ran, and exited with 0. */
  readonly ok: boolean
  /** Null if it did not start, or a signal ended it. */
  readonly exitCode: number | null
  /** Both lack their last line break. */
  readonly stdout: string
  readonly stderr: string
  readonly isTimedOut: boolean
  /** The system's reason if it did not start, such as ENOENT or EACCES. */
  readonly errno: string | null
  /** Why it failed, for people: its standard error, or else how it ended. Empty if it did not fail. */
  readonly why: string
}

/** Never rejects because the program is missing, fails or hangs. */
export async function runProgram(
  program: string,
  args: readonly string[],
  {
    env = {},
    isEnvWhole = false,
    input,
    cwd,
    encoding = 'utf8',
    timeoutMs = 0,
    signal,
    killSignal = 'SIGTERM',
    killDescendants = false,
  }: RunProgramOptions = {},
): Promise<ProgramOutcome> {
  const result = await execa(program, args, {
    reject: false,
    env,
    extendEnv: !isEnvWhole,
    timeout: timeoutMs,
    killSignal,
    killDescendants,
    encoding,
    ...(cwd !== undefined && { cwd }),
    ...(signal && { cancelSignal: signal }),
    ...(input === undefined ? { stdin: 'ignore' as const } : { input }),
  })
  const [stdout, stderr] = [result.stdout ?? '', Buffer.from(result.stderr ?? '', encoding).toString()]
  return {
    ok: !result.failed,
    exitCode: result.exitCode ?? null,
    stdout,
    stderr,
    isTimedOut: result.timedOut,
    errno: result.code ?? null,
    why: result.failed ? explainDenial(program, stderr.trim() || (result.shortMessage ?? program)) : '',
  }
}
