/** Runs programs, and returns their exit status and output. The caller reports failures to the user. */
import type { FileHandle } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { execa, execaSync, type Options, type Result } from 'execa'
import { dropOomProtection } from './oom-score.ts'
import { explainDenial } from './security-policy.ts'

type Redirection = 'ignore' | 'inherit' | FileHandle

export interface RunProgramOptions {
  /** Environment variables to set in addition to those of this process. */
  readonly env?: Readonly<Record<string, string | undefined>>
  /** If true, the program gets only `env` and does not inherit this process's environment, which may hold secrets. */
  readonly isEnvWhole?: boolean
  /** The program's standard input, which is empty by default. */
  readonly input?: string | Uint8Array | Readable | undefined
  /**
   * Replaces the pipes for standard input, output and error, so the outcome has no output. Use it for interactive
   * programs, and for programs whose children could keep a pipe open after the program has exited.
   */
  readonly stdio?: 'ignore' | 'inherit' | readonly [Redirection, Redirection, Redirection]
  /** Stops reading after this many characters of output, which counts as a failure. */
  readonly outputMax?: number
  readonly cwd?: string
  readonly user?: { readonly uid: number; readonly gid: number }
  /** Lets the program continue if this process exits. */
  readonly survivesExit?: boolean
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  /** The signal that stops the program on timeout or abort. SIGTERM is followed by SIGKILL after `graceMs`. */
  readonly killSignal?: 'SIGINT' | 'SIGTERM' | 'SIGKILL'
  /** Five seconds by default. */
  readonly graceMs?: number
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
  options: RunProgramOptions = {},
): Promise<ProgramOutcome> {
  const { input, stdio } = options
  const stdin = input === undefined ? { stdin: 'ignore' as const } : { input }
  const streams = stdio === undefined ? stdin : redirectStdio(stdio)

  const child = execa(program, args, { ...buildExecaOptions(options), ...streams })
  dropOomProtection(child.pid)
  return buildOutcome(program, await child, 'utf8')
}

/** Like `runProgram`, but blocks the process, so it is only for the CLI. `output` has the exact standard output. */
export function runProgramSync(
  program: string,
  args: readonly string[],
  {
    env = {},
    input = '',
    timeoutMs = 0,
  }: Pick<RunProgramOptions, 'env' | 'timeoutMs'> & { readonly input?: string },
): ProgramOutcome & { readonly output: Buffer } {
  const options = {
    reject: false,
    env,
    timeout: timeoutMs,
    stripFinalNewline: false,
    encoding: 'latin1',
  } as const
  const result = execaSync(program, args, { ...options, input: Buffer.from(input) })
  return { ...buildOutcome(program, result, 'latin1'), output: Buffer.from(result.stdout ?? '', 'latin1') }
}

export interface StreamedProgram {
  /** Start reading at once, or the output is discarded. */
  readonly output: Readable
  /** Never rejects. The outcome does not repeat the streamed output. */
  readonly ended: Promise<ProgramOutcome>
  stop(): void
}

/** Starts a program, and streams its standard output. With `mergesStderr`, the stream includes standard error. */
export function streamProgram(
  program: string,
  args: readonly string[],
  {
    mergesStderr = false,
    ...options
  }: Omit<RunProgramOptions, 'input' | 'stdio' | 'outputMax'> & {
    readonly mergesStderr?: boolean
  } = {},
): StreamedProgram {
  const child = execa(program, args, {
    ...buildExecaOptions(options),
    stdin: 'ignore',
    all: mergesStderr,
    buffer: { stdout: false, stderr: !mergesStderr },
  })
  dropOomProtection(child.pid)

  return {
    output: child.all ?? child.stdout,
    ended: child.then((result) => buildOutcome(program, result, 'utf8')),
    stop: () => void child.kill(),
  }
}

const buildExecaOptions = (options: RunProgramOptions) =>
  ({
    reject: false,
    env: options.env ?? {},
    extendEnv: !options.isEnvWhole,
    timeout: options.timeoutMs ?? 0,
    killSignal: options.killSignal ?? 'SIGTERM',
    forceKillAfterDelay: options.graceMs ?? 5_000,
    killDescendants: options.killDescendants ?? false,
    cleanup: !options.survivesExit,
    ...options.user,
    ...(options.cwd !== undefined && { cwd: options.cwd }),
    ...(options.outputMax !== undefined && { maxBuffer: options.outputMax }),
    ...(options.signal && { cancelSignal: options.signal }),
  }) as const satisfies Options

function redirectStdio(stdio: NonNullable<RunProgramOptions['stdio']>) {
  const [stdin, stdout, stderr] = typeof stdio === 'string' ? [stdio, stdio, stdio] : stdio
  // The program inherits the file descriptors, and the caller closes the files.
  const keepOpen = { autoClose: false }

  const writeTo = (target: Redirection) =>
    typeof target === 'string' ? target : target.createWriteStream(keepOpen)

  return {
    stdin: typeof stdin === 'string' ? stdin : stdin.createReadStream(keepOpen),
    stdout: writeTo(stdout),
    stderr: writeTo(stderr),
  }
}

function buildOutcome(
  program: string,
  result: Pick<Result, 'failed' | 'exitCode' | 'stdout' | 'stderr' | 'timedOut' | 'code' | 'shortMessage'>,
  encoding: BufferEncoding,
): ProgramOutcome {
  const stdout = String(result.stdout ?? '')
  const stderr = Buffer.from(String(result.stderr ?? ''), encoding).toString()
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
