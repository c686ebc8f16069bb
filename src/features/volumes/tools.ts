/** Runs restic, cp and find. They are killed when the daemon exits, so they cannot race with a restarted daemon. */

import {
  type ProgramOutcome,
  type RunProgramOptions,
  runProgram,
  streamProgram,
} from '../../host/base/run-program.ts'
import { isFromBusyBox } from '../../host/base/system/busybox.ts'
import { installHint } from '../../host/base/system/packages.ts'
import { VolumeError } from './errors.ts'

export interface JobOptions {
  readonly signal: AbortSignal
  /** True if an app or an operator is waiting. Other work runs at low CPU and I/O priority. */
  readonly isUrgent: boolean
}

export interface ToolOptions extends JobOptions, Pick<RunProgramOptions, 'cwd' | 'env' | 'input'> {
  /** Set this if an app is still writing to the files. Errors about files that vanish during the run are ignored. */
  readonly isLive?: boolean
  /** Matches warnings on standard error that count as a failure even if the tool exits with 0. */
  readonly failsOn?: RegExp
}

export class ToolError extends Error {
  override readonly name = 'ToolError'
  readonly outcome: ProgramOutcome

  constructor(tool: string, reason: string, outcome: ProgramOutcome) {
    super(`${tool} failed: ${reason.slice(0, 600)}`)
    this.outcome = outcome
  }
}

const LOW_PRIORITY_PREFIX = ['nice', '-n', '10', 'ionice', '-t', '-c', '2', '-n', '7']
const VANISHED_PATTERN =
  /no such file or directory|replaced while being copied|at least one source file could not be read|vanished/i
/** The exit code with which each tool reports that it skipped some files. */
const PARTIAL_EXIT_CODES: Readonly<Record<string, number>> = {
  restic: 3,
  cp: 1,
  rsync: 24,
  find: 1,
  du: 1,
  xargs: 123,
}

/** Returns the tool's standard output. Throws the signal's reason, or an error with the tool's standard error. */
export async function runTool(tool: string, args: readonly string[], options: ToolOptions): Promise<string> {
  const outcome = await runProgram(...invocationOf(tool, args, options))
  requireSuccess(tool, outcome, options)
  return outcome.stdout
}

/** Like {@link runTool}, but streams the standard output. */
export async function* streamTool(
  tool: string,
  args: readonly string[],
  options: Omit<ToolOptions, 'input'>,
): AsyncGenerator<Buffer> {
  const child = streamProgram(...invocationOf(tool, args, options))
  yield* child.output
  requireSuccess(tool, await child.ended, options)
}

function invocationOf(
  tool: string,
  args: readonly string[],
  options: ToolOptions,
): [program: string, args: string[], options: RunProgramOptions] {
  const { signal, isUrgent, cwd = '/', env } = options
  signal.throwIfAborted()
  return [
    'setpriv',
    ['--pdeathsig', 'KILL', ...(isUrgent ? [] : LOW_PRIORITY_PREFIX), tool, ...args],
    {
      ...options,
      cwd,
      env: { PATH: process.env.PATH, LC_ALL: 'C', TZ: 'UTC', ...env },
      isEnvWhole: true,
      // Stop tools with SIGINT, because restic 0.14 leaves its repository locked if it is stopped with any other signal.
      killSignal: 'SIGINT',
    },
  ]
}

function requireSuccess(
  tool: string,
  result: ProgramOutcome,
  { signal, isLive, failsOn }: ToolOptions,
): void {
  signal.throwIfAborted()

  const errorLines = result.stderr
    .split('\n')
    .filter((line) => line.trim() && !(isLive && VANISHED_PATTERN.test(line)))
  const hasOnlyVanishedFiles =
    isLive && result.exitCode === PARTIAL_EXIT_CODES[tool] && errorLines.length === 0
  const isSuccess = result.ok ? !failsOn?.test(result.stderr) : hasOnlyVanishedFiles
  if (isSuccess) return

  if (result.exitCode === 127 || isFromBusyBox(result)) {
    const reason = isFromBusyBox(result) ? 'does not work with BusyBox’s programs' : 'is not installed'
    const install = installHint(['restic', 'rsync', 'coreutils', 'findutils', 'util-linux'])
    throw new VolumeError(`${tool} ${reason}`, `on the affected machine, ${install}`)
  }
  throw new ToolError(tool, errorLines.slice(0, 4).join('; ') || result.why, result)
}

/** Returns a directory's apparent size or its allocated disk space, in bytes. */
export async function measureDirectorySize(
  path: string,
  kind: 'apparent' | 'allocated',
  jobOptions: JobOptions,
): Promise<number> {
  const args = [kind === 'apparent' ? '-sb' : '-sB1', path]
  return Number.parseInt(await runTool('du', args, { ...jobOptions, isLive: true }), 10)
}

/** Deletes a directory with rm, because fs.rm would occupy the daemon's small libuv thread pool. */
export async function removeTree(path: string): Promise<void> {
  await runTool('rm', ['-rf', '--one-file-system', '--', path], {
    signal: new AbortController().signal,
    isUrgent: true,
  })
}
