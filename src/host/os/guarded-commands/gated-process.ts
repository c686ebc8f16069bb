/** Spawns a process that waits for permission to run its command. If muster dies first, the command never runs. */

import { dropOomProtection } from '../../base/oom-score.ts'
import { processIdentity } from '../../base/processes.ts'
import { type StartProgramOptions, startProgram } from '../../base/start-program.ts'

/** A shell script that runs the command after reading `go` from file descriptor 3, and otherwise exits with 125. */
const GATE_SCRIPT = 'IFS= read -r word <&3; [ "$word" = go ] || exit 125; exec 3<&-; exec "$@"'
/** A process killed by a signal gets the exit code 128 plus the signal number, as in shells. */
const SIGNAL_EXIT_BASE = 128
const SIGNAL_NUMBERS: Readonly<Record<string, number>> = {
  SIGHUP: 1,
  SIGINT: 2,
  SIGQUIT: 3,
  SIGKILL: 9,
  SIGTERM: 15,
}

export interface GatedProcess {
  /** The PID and start time of the process, from `processIdentity`. */
  readonly process: string
  /** Lets the command run. */
  open(): void
  /** Makes the process exit without running the command. */
  cancel(): void
  signal(name: NodeJS.Signals): void
  readonly ended: Promise<number>
}

type Stream = 'ignore' | 'inherit' | number

/** Spawns a shell that runs the command when `open` is called. Returns null if the shell exited immediately. */
export async function startGatedProcess(
  argv: readonly string[],
  streams: readonly [Stream, Stream, Stream],
  options: Pick<StartProgramOptions, 'cwd' | 'detached' | 'env'> = {},
): Promise<GatedProcess | null> {
  const child = startProgram('/bin/sh', ['-c', GATE_SCRIPT, 'muster', ...argv], {
    ...options,
    stdio: [...streams, 'pipe'],
  })
  if (child.pid === null) throw (await child.ended).startError

  dropOomProtection(child.pid)
  const identity = processIdentity(child.pid)
  if (identity === null) return null

  return {
    process: identity,
    open: () => void child.input?.end('go\n'),
    cancel: () => void child.input?.end(),
    signal: child.kill,
    ended: child.ended.then(
      ({ exitCode, signal }) => exitCode ?? SIGNAL_EXIT_BASE + (SIGNAL_NUMBERS[signal ?? ''] ?? 0),
    ),
  }
}
