/** Runs restic, cp and find. None outlives the daemon, so the next daemon is alone with what they worked on. */
import { execa } from 'execa'
import { VolumeError } from './errors.ts'

export interface Pace {
  readonly signal: AbortSignal
  /** An app or a person waits. Other work yields the processor and the disk. */
  readonly isUrgent: boolean
}

interface ToolOptions extends Pace {
  readonly cwd?: string | undefined
  readonly env?: Readonly<Record<string, string | undefined>>
  readonly input?: Uint8Array
  /** A file that was deleted while the tool ran is no failure. */
  readonly isLive?: boolean
}

const YIELDING = ['nice', '-n', '10', 'ionice', '-t', '-c', '2', '-n', '7']
const VANISHED =
  /no such file or directory|replaced while being copied|at least one source file could not be read/i
/** How each tool exits when it has done all that it could. */
const PARTLY: Readonly<Record<string, number>> = { restic: 3, cp: 1, find: 1, du: 1, xargs: 123 }

/**
 * @returns its output as bytes, because the names of files need not be UTF-8
 * @throws the reason of the signal, or what the tool said
 */
export async function runTool(tool: string, args: readonly string[], options: ToolOptions): Promise<Buffer> {
  const { signal, isUrgent, cwd = '/', env, input = new Uint8Array(), isLive } = options
  signal.throwIfAborted()
  const result = await execa(
    'setpriv',
    ['--pdeathsig', 'KILL', ...(isUrgent ? [] : YIELDING), tool, ...args],
    {
      cwd,
      input,
      env: { PATH: process.env.PATH, LC_ALL: 'C', TZ: 'UTC', ...env },
      extendEnv: false,
      encoding: 'buffer',
      reject: false,
      cancelSignal: signal,
      // Only with this one does restic 0.14 remove its lock.
      killSignal: 'SIGINT',
    },
  )
  signal.throwIfAborted()
  const lines = Buffer.from(result.stderr ?? [])
    .toString()
    .split('\n')
  const serious = lines.filter((line) => line.trim() !== '' && !(isLive && VANISHED.test(line)))
  const isDone = !result.failed || (isLive && result.exitCode === PARTLY[tool] && serious.length === 0)
  if (isDone) return Buffer.from(result.stdout)
  if (result.exitCode === 127)
    throw new VolumeError(
      `${tool} is not installed`,
      'install restic, GNU coreutils, findutils and util-linux there, as by `apt-get install restic`',
    )
  throw new Error(`${tool} failed: ${serious.slice(0, 4).join('; ').slice(0, 600) || result.shortMessage}`)
}

/** In a process of its own, since Node would keep the daemon's few threads for files busy. */
export async function removeTree(path: string): Promise<void> {
  await runTool('rm', ['-rf', '--one-file-system', '--', path], {
    signal: new AbortController().signal,
    isUrgent: true,
  })
}
