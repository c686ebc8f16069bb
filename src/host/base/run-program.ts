/**
 * Runs a program until it exits, and returns its exit status and output. The caller reports failures to the user. Use
 * execa directly for long-running programs, and for programs whose children may keep the output pipes open.
 */
import type { Readable } from 'node:stream'
import { execa } from 'execa'
import { explainDenial } from './security-policy.ts'

export interface RunProgramOptions {
  /** Environment variables to set in addition to those of this process. */
  readonly env?: Readonly<Record<string, string | undefined>>
  /** If true, the program gets only `env` and does not inherit this process's environment, which may hold secrets. */
  readonly isEnvWhole?: boolean
  /** The program's standard input, which is empty by default. */
  readonly input?: string | Uint8Array | Readable | undefined
  readonly cwd?: string
  /** How standard output is decoded. `latin1` preserves every byte, for file names that are not UTF-8. */
  readonly encoding?: 'utf8' | 'latin1'
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  /** The signal that stops the program on timeout or abort. SIGTERM is followed by SIGKILL after five seconds. */
  readonly killSignal?: 'SIGINT' | 'SIGTERM' | 'SIGKILL'
  /** Also kills the program's children, such as the commands of a shell pipeline. */
  readonly killDescendants?: boolean
}

export interface ProgramOutcome {
  /** Whether the program ran and exited with code 0. */
  readonly ok: boolean
  /** The exit code, or null if the program did not start or was killed by a signal. */
  readonly exitCode: number | null
  /** The program's output. The final newline is stripped from both `stdout` and `stderr`. */
  readonly stdout: string
  readonly stderr: string
  readonly isTimedOut: boolean
  /** The error code if the program could not be started, such as ENOENT or EACCES. */
  readonly errno: string | null
  /** An error message for users: the program's standard error, or else how the program ended. Empty on success. */
  readonly why: string
}

/** Runs a program until it exits. A missing, failing or hanging program is reported in the result, not thrown. */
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
