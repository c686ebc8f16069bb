/** Spawns a process that waits for permission to run its command. If muster dies first, the command never runs. */

import { dropOomProtection } from '../../base/oom-score.ts'
import { processIdentity } from '../../base/processes.ts'
import { type StartProgramOptions, startProgram } from '../../base/start-program.ts'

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
  options: Pick<StartProgramOptions, 'cwd' | 'detached' | 'env'> = {},
): Promise<GatedProcess | null> {
  const child = startProgram('/bin/sh', ['-c', WAIT, 'muster', ...words], {
    ...options,
    stdio: [...streams, 'pipe'],
  })
  if (child.pid === null) throw (await child.ended).startError
  dropOomProtection(child.pid)
  const known = processIdentity(child.pid)
  if (known === null) return null
  return {
    process: known,
    open: () => void child.input?.end('go\n'),
    shut: () => void child.input?.end(),
    signal: child.kill,
    ended: child.ended.then(({ exitCode, signal }) => exitCode ?? SIGNALLED + (SIGNALS[signal ?? ''] ?? 0)),
  }
}
