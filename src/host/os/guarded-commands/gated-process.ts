/** Starts a command that blocks until it may run. If muster dies first, it never runs. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import type { Writable } from 'node:stream'
import { processIdentity } from './process-identity.ts'

/** `go` runs the command; at the end of input the shell gives up. */
const WAIT = 'IFS= read -r word <&3; [ "$word" = go ] || exit 125; exec 3<&-; exec "$@"'
/** Death by signal is 128 plus its number, as in shells. */
const SIGNALLED = 128
const SIGNALS: Readonly<Record<string, number>> = {
  SIGHUP: 1,
  SIGINT: 2,
  SIGQUIT: 3,
  SIGKILL: 9,
  SIGTERM: 15,
}

export interface GatedProcess {
  readonly process: string
  open(): void
  shut(): void
  signal(name: NodeJS.Signals): void
  readonly ended: Promise<number>
}

type Stream = 'ignore' | 'inherit' | number

/** Null if the shell exited at once. */
export async function startGatedProcess(
  words: readonly string[],
  streams: readonly [Stream, Stream, Stream],
  options: Pick<SpawnOptions, 'cwd' | 'detached' | 'env'> = {},
): Promise<GatedProcess | null> {
  const child: ChildProcess = spawn('/bin/sh', ['-c', WAIT, 'muster', ...words], {
    ...options,
    stdio: [...streams, 'pipe'],
  })
  const ended = new Promise<number>((resolve) => {
    child.once('exit', (code, signal) => resolve(code ?? SIGNALLED + (SIGNALS[signal ?? ''] ?? 0)))
  })
  await new Promise<void>((resolve, reject) => {
    child.once('spawn', resolve)
    child.once('error', reject)
  })
  const known = child.pid === undefined ? null : processIdentity(child.pid)
  if (known === null) return null
  const lock = child.stdio[3] as Writable
  // A dead shell's exit code says so.
  lock.on('error', () => undefined)
  return {
    process: known,
    open: () => void lock.end('go\n'),
    shut: () => void lock.end(),
    signal: (name) => void child.kill(name),
    ended,
  }
}
