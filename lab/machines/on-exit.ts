/** Clean-ups for when the process exits: normally, by Ctrl-C, or by an uncaught error. */
import { errorText } from '../../src/core/base/error-text.ts'

const pending = new Set<() => void>()
let installed = false

/** Registers a synchronous clean-up, and returns a function that unregisters it. */
export function onExit(cleanUp: () => void): () => void {
  if (!installed) install()
  pending.add(cleanUp)
  return () => pending.delete(cleanUp)
}

function runAll(): void {
  for (const cleanUp of [...pending].reverse()) {
    pending.delete(cleanUp)
    try {
      cleanUp()
    } catch (error) {
      process.stderr.write(`clean-up failed: ${errorText(error)}\n`)
    }
  }
}

function install(): void {
  installed = true
  process.once('exit', runAll)
  // Exit with 128 plus the signal number, as shells do. The handlers stay installed, because Ctrl-C arrives twice (from
  // the terminal and from npm), and the second signal would interrupt the clean-up.
  const codes = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 } as const
  for (const [name, code] of Object.entries(codes)) process.on(name, () => process.exit(code))
}
