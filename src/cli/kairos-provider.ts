/** Implements the hidden `muster kairos-provider`, the plugin entry point for kairos-agent. */

import type { Command } from 'commander'
import { answerKairos } from '../tools/kairos-provider/process.ts'
import type { Context } from './framework/context.ts'
import { readAll } from './terminal/stdin.ts'

const HELP = `
kairos-agent runs every program called agent-provider-* in $PATH, /system/providers and /usr/local/system/providers, with an
event as its argument. The tarball has agent-provider-muster.`

export function addKairosProvider(program: Command, context: Context): void {
  program
    .command('kairos-provider', { hidden: true })
    .argument('<event>', 'name of the event')
    .summary('handle an event from kairos-agent')
    .description(
      'Handles one event from kairos-agent. Reads JSON from stdin, and writes the response to stdout.',
    )
    .addHelpText('after', HELP)
    .action(async (event: string) => {
      const { io, version } = context
      context.print(await answerKairos(event, await readAll(io.stdin), version))
    })
}
