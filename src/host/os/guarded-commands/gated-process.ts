/** Spawns a process that waits for permission to run its command. If muster dies first, the command never runs. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import type { Writable } from 'node:stream'
import { processIdentity } from './process-identity.ts'

/** A shell script that runs the command after reading `go` from file descriptor 3, and otherwise exits with 125. */
const WAIT = 'IFS= read -r word <&3; [ "$word" = go ] || exit 125; exec 3<&-; exec "$@"'
/** A process killed by a signal gets the exit code 128 plus the signal number, as in shells. */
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

/** Spawns a shell that runs the command when `open` is called. Returns null if the shell exited immediately. */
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
  // Writing to this pipe fails if the child process has died. Ignore that, because its exit code reports the failure.
  lock.on('error', () => undefined)
  return {
    process: known,
    open: () => void lock.end('go\n'),
    shut: () => void lock.end(),
    signal: (name) => void child.kill(name),
    ended,
  }
}
