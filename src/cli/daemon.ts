/** Runs `muster up` without loading the other commands, to save memory in the daemon. */
import { runCli } from './framework/program.ts'
import { processIo } from './terminal/io.ts'

/** The delay before a forced exit, which lets the remaining output flush. */
const EXIT_DELAY_MS = 200

export async function runCommand(argv: readonly string[], version: string): Promise<number> {
  const loaders = { up: async () => (await import('./up.ts')).addUp }
  const exitCode = await runCli(loaders, argv, version, processIo(), {}, [])

  // Force the exit, because a leftover child process or socket would keep the stopped daemon's process alive. Processes
  // that must outlive the daemon, such as k3s, are detached and keep running.
  setTimeout(() => process.exit(exitCode), EXIT_DELAY_MS).unref()
  return exitCode
}
