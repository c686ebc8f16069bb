/** Runs `muster status`, `version` and `help` without loading the other commands, so that they answer at once. */
import type { Command } from 'commander'
import { connectForStatus } from '../host/api/status-client.ts'
import { isOverviewRequest } from './framework/argv.ts'
import type { CommandLoaders } from './framework/context.ts'
import { runCli } from './framework/program.ts'
import { addStatus } from './status/status.ts'
import { processIo } from './terminal/io.ts'
import { addVersion } from './version.ts'

export function runCommand(argv: readonly string[], version: string): Promise<number> {
  const loaders: CommandLoaders = isOverviewRequest(argv)
    ? { help: loadOverview }
    : { status: async () => addStatus, version: async () => addVersion }
  return runCli(loaders, argv, version, processIo(), { connectForStatus }, [])
}

/** Loads placeholders for all commands, which have only what the list in the help shows. */
async function loadOverview(): Promise<(program: Command) => void> {
  const { OVERVIEW } = await import('./overview.ts')
  return (program) => {
    for (const { term, summary, group } of OVERVIEW) {
      program.addCommand(program.createCommand(term).summary(summary).helpGroup(group))
    }
  }
}
