/**
 * Starts a program that the caller controls while it runs, that inherits sockets or other descriptors, or that outlives
 * this process. To run a program for its output, use run-program.ts.
 */
import { spawn } from 'node:child_process'
import { Socket } from 'node:net'
import type { Writable } from 'node:stream'

export interface StartProgramOptions {
  /** The program's descriptors, from 0 on. At most one is a `pipe`, from which the program reads `input`. */
  readonly stdio: readonly ('ignore' | 'inherit' | 'pipe' | number | Socket)[]
  /** Replaces the environment of this process. */
  readonly env?: Readonly<Record<string, string | undefined>>
  readonly cwd?: string
  /** Gives the program its own session and process group, which signals to our process group do not reach. */
  readonly detached?: boolean
  /** Sends SIGTERM on abort. */
  readonly signal?: AbortSignal
}

export interface ProgramExit {
  readonly exitCode: number | null
  readonly signal: NodeJS.Signals | null
  readonly startError: NodeJS.ErrnoException | null
}

export interface StartedProgram {
  /** Null if the program could not be started. */
  readonly pid: number | null
  /** Write errors are ignored, because `ended` reports that the program has exited. */
  readonly input: Writable | null
  /** Never rejects, and does not wait for the program's children. */
  readonly ended: Promise<ProgramExit>
  /** The result of `ended`, or null while the program runs. */
  exit(): ProgramExit | null
  kill(signal: NodeJS.Signals): void
  /** Lets this process exit while the program runs. */
  unref(): void
  ref(): void
}

export function startProgram(
  program: string,
  args: readonly string[],
  { stdio, ...options }: StartProgramOptions,
): StartedProgram {
  const child = spawn(program, args, { ...options, stdio: [...stdio] })
  const pid = child.pid ?? null

  // Node creates no streams if this process is out of file descriptors.
  const pipe = child.stdio?.[stdio.indexOf('pipe')]
  const input = pipe instanceof Socket ? pipe.on('error', () => undefined) : null

  let exit: ProgramExit | null = null
  const ended = new Promise<ProgramExit>((resolve) => {
    const recordExit = (result: ProgramExit): void => {
      exit = result
      resolve(result)
    }

    child.once('exit', (exitCode, signal) => recordExit({ exitCode, signal, startError: null }))
    child.on('error', (startError) => {
      // An abort also emits an error, but the program then still has to exit.
      if (pid === null) recordExit({ exitCode: null, signal: null, startError })
    })
  })

  return {
    pid,
    input,
    ended,
    exit: () => exit,
    kill: (signal) => void (pid !== null && child.kill(signal)),
    unref: () => {
      child.unref()
      input?.unref()
    },
    ref: () => child.ref(),
  }
}
