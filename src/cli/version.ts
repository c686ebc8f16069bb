/** Implements `muster version`. */

import type { Command } from 'commander'
import { MAX_FORMAT_LEVEL } from '../core/base/levels.ts'
import { type Context, type JsonOption, withJson } from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'

export function addVersion(program: Command, context: Context): void {
  withJson(program.command('version'))
    .helpGroup(HELP_GROUPS.other)
    .summary('show the version')
    .description(
      'Shows the version of muster and the commit that it was built from. JSON output: {"name", "version", "commit", "node", "level"}. "level" is the highest supported format level.',
    )
    .action(({ json }: JsonOption) => {
      if (!json) return context.print(versionText(context))
      const { version } = context
      context.printJson({
        name: 'muster',
        version,
        commit: commitOf(context),
        node: process.versions.node,
        level: MAX_FORMAT_LEVEL,
      })
    })
}

const commitOf = ({ build }: Context): string | null => build.split('+')[1] ?? null

export function versionText(context: Context): string {
  const commit = commitOf(context)
  return `muster ${context.version} (${commit === null ? '' : `commit ${commit}, `}Node ${process.versions.node})`
}
