/** Runs restic, cp and find. None outlives the daemon, so the next daemon is alone with what they worked on. */

import { type RunProgramOptions, runProgram } from '../../host/base/run-program.ts'
import { VolumeError } from './errors.ts'

export interface Pace {
  readonly signal: AbortSignal
  /** An app or a person waits. Other work yields the processor and the disk. */
  readonly isUrgent: boolean
}

interface ToolOptions extends Pace, Pick<RunProgramOptions, 'cwd' | 'env' | 'input' | 'encoding'> {
  /** A file that was deleted while the tool ran is no failure. */
  readonly isLive?: boolean
}

const YIELDING = ['nice', '-n', '10', 'ionice', '-t', '-c', '2', '-n', '7']
const VANISHED =
  /no such file or directory|replaced while being copied|at least one source file could not be read/i
/** How each tool exits when it has done all that it could. */
const PARTLY: Readonly<Record<string, number>> = { restic: 3, cp: 1, find: 1, du: 1, xargs: 123 }

/** Returns the tool's standard output. Throws the signal's reason, or an error with the tool's standard error. */
export async function runTool(tool: string, args: readonly string[], options: ToolOptions): Promise<string> {
  const { signal, isUrgent, cwd = '/', env, isLive } = options
  signal.throwIfAborted()
  const command = ['--pdeathsig', 'KILL', ...(isUrgent ? [] : YIELDING), tool, ...args]
  const result = await runProgram('setpriv', command, {
    ...options,
    cwd,
    env: { PATH: process.env.PATH, LC_ALL: 'C', TZ: 'UTC', ...env },
    isEnvWhole: true,
    // restic 0.14 removes its lock only on SIGINT.
    killSignal: 'SIGINT',
  })
  signal.throwIfAborted()
  const serious = result.stderr.split('\n').filter((line) => line.trim() && !(isLive && VANISHED.test(line)))
  if (result.ok || (isLive && result.exitCode === PARTLY[tool] && serious.length === 0)) return result.stdout
  if (result.exitCode === 127)
    throw new VolumeError(
      `${tool} is not installed`,
      'install restic, GNU coreutils, findutils and util-linux there, as by `apt-get install restic`',
    )
  throw new Error(`${tool} failed: ${(serious.slice(0, 4).join('; ') || result.why).slice(0, 600)}`)
}

/** In a process of its own, since Node would keep the daemon's few threads for files busy. */
export async function removeTree(path: string): Promise<void> {
  await runTool('rm', ['-rf', '--one-file-system', '--', path], {
    signal: new AbortController().signal,
    isUrgent: true,
  })
}
