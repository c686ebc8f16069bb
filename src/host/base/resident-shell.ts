/**
 * Runs frequent, short programs from a long-running shell. Node starts a program with `fork`, which copies the daemon's
 * page tables and then faults on every page that the daemon writes. That costs far more than `wg show` itself:
 * about 5 ms more for each of an idle daemon's 30 calls a minute, which would add a fifth to its CPU time.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { Socket } from 'node:net'
import { delimiter, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { signalIfRunning } from './processes.ts'
import { type ProgramOutcome, runProgram } from './run-program.ts'

/**
 * Reads one argument per line, without interpreting it, and runs the command at an empty line. A NUL byte ends each
 * output stream. The shell exits with the daemon, because its standard input closes.
 */
const SCRIPT = `while IFS= read -r word; do
  if [ -n "$word" ]; then set -- "$@" "$word"; continue; fi
  "$@" </dev/null; printf '\\000%s\\n' $?; printf '\\000' >&2; set --
done`
/** The shell's exit codes for a program that it could not start. */
const NOT_STARTED_EXIT_CODES = [126, 127]

type Environment = Readonly<Record<string, string | undefined>>

export class ResidentShell {
  #running: { readonly shell: ChildProcessWithoutNullStreams; readonly env: Environment } | null = null
  #isBusy = false

  /** Runs a program that prints text, with only the variables of `env`. No call waits for another one. */
  async run(
    program: string,
    args: readonly string[],
    env: Environment,
    timeoutMs: number,
  ): Promise<ProgramOutcome> {
    // Search the PATH here, because BusyBox' shell prefers its own `ip`.
    const path = env.PATH?.split(delimiter)
      .map((directory) => resolve(directory, program))
      .find(existsSync)

    // The shell runs one program at a time, and takes only non-empty arguments in printable ASCII.
    const canUseShell =
      !this.#isBusy && path !== undefined && [path, ...args].every((arg) => /^[ -~]+$/.test(arg))
    const shell = canUseShell ? this.#ensureShell(env) : null
    const outcome = shell && (await this.#runInShell(shell, `${[path, ...args].join('\n')}\n\n`, timeoutMs))

    if (outcome !== null && !NOT_STARTED_EXIT_CODES.includes(outcome.exitCode ?? 0)) return outcome
    return await runProgram(program, args, { env, isEnvWhole: true, timeoutMs, killSignal: 'SIGKILL' })
  }

  #ensureShell(env: Environment): ChildProcessWithoutNullStreams | null {
    if (this.#running !== null && isDeepStrictEqual(this.#running.env, env)) return this.#running.shell

    this.#running?.shell.stdin.end()
    this.#running = null

    try {
      // In its own process group, the shell can be killed together with a program that hangs.
      const shell = spawn('/bin/sh', ['-c', SCRIPT], { env, cwd: '/', detached: true })

      const forgetShell = (): void => {
        if (this.#running?.shell === shell) this.#running = null
      }

      shell.on('error', forgetShell).on('exit', forgetShell).unref()
      if (shell.pid === undefined) return null

      for (const pipe of shell.stdio) {
        if (pipe instanceof Socket) pipe.setEncoding('utf8').on('error', forgetShell).unref()
      }

      this.#running = { shell, env }
      return shell
    } catch {
      // `runProgram` reports why no process can be started.
      return null
    }
  }

  async #runInShell(
    shell: ChildProcessWithoutNullStreams,
    commandLines: string,
    timeoutMs: number,
  ): Promise<ProgramOutcome> {
    const completion = Promise.withResolvers<ProgramOutcome>()
    const output = { stdout: '', stderr: '' }

    for (const name of ['stdout', 'stderr'] as const) {
      shell[name].on('data', (text: string) => {
        output[name] += text
        const [stdout = '', code] = output.stdout.split('\0')
        if (code?.endsWith('\n') && output.stderr.endsWith('\0')) {
          completion.resolve(buildOutcome(Number(code), stdout, output.stderr.slice(0, -1)))
        }
      })
    }

    const onClose = (): void =>
      completion.resolve(buildOutcome(null, '', 'the shell that ran the program was killed'))

    const timer = setTimeout(() => {
      this.#running = null
      if (shell.pid !== undefined) signalIfRunning(-shell.pid, 'SIGKILL')
      completion.resolve({ ...buildOutcome(null, '', 'no answer in time'), isTimedOut: true })
    }, timeoutMs)

    this.#isBusy = true
    shell.once('close', onClose).stdin.write(commandLines)
    const outcome = await completion.promise

    clearTimeout(timer)
    shell.off('close', onClose)
    for (const pipe of [shell.stdout, shell.stderr]) pipe.removeAllListeners('data')
    this.#isBusy = false
    return outcome
  }
}

const buildOutcome = (exitCode: number | null, stdout: string, stderr: string): ProgramOutcome => ({
  ok: exitCode === 0,
  exitCode,
  stdout: stdout.replace(/\n$/, ''),
  stderr: stderr.replace(/\n$/, ''),
  isTimedOut: false,
  errno: null,
  why: exitCode === 0 ? '' : stderr.trim() || `exit code ${exitCode}`,
})
