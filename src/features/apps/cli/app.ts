/** Registers `muster app` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { addAppApply } from './apply-command.ts'
import { addAppHistory } from './history.ts'
import { addAppList } from './list.ts'
import { addAppRemove } from './remove.ts'
import { addAppRollback } from './rollback.ts'

export function addApp(program: Command, context: Context): Command {
  const app = program
    .command('app')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.apps)
    .summary('apply, list, roll back and remove Kubernetes manifests')
    .description(
      'Manages apps. An app is a Kubernetes manifest that the cluster keeps applied. These commands change no other settings, and do not restart Kubernetes.',
    )

  addAppApply(app, context)
  addAppList(app, context)
  addAppHistory(app, context)
  addAppRollback(app, context)
  addAppRemove(app, context)
  return app
}
