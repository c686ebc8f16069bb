import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { addAppApply } from './apply.ts'
import { addAppList } from './list.ts'
import { addAppRemove } from './remove.ts'

export function addApp(program: Command, context: Context): Command {
  const app = program
    .command('app')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('apply, list and remove Kubernetes manifests')
    .description(
      'An app is one manifest that the cluster keeps applied. These verbs change nothing else, and restart nothing.',
    )
  addAppApply(app, context)
  addAppList(app, context)
  addAppRemove(app, context)
  return app
}
