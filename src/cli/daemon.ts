/** `muster up` alone: the daemon does not keep the other verbs in memory. */
import { runCli } from './framework/program.ts'
import { processIo } from './terminal/io.ts'

/** The last lines of output have left by then. */
const EXIT_MS = 200

export async function runCommand(argv: readonly string[], version: string): Promise<number> {
  const verbs = { up: async () => (await import('./up.ts')).addUp }
  const code = await runCli(verbs, argv, version, processIo(), asksNobody, [])
  // A child or a socket that is left would keep the process, and systemd would call it running. What is
  // meant to outlive the daemon, such as k3s or a command of `run --all`, is detached and goes on.
  setTimeout(() => process.exit(code), EXIT_MS).unref()
  return code
}

function asksNobody(): never {
  throw new Error('`muster up` asks no daemon')
}
