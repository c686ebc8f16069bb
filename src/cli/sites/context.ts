/** Implements `muster context`, which manages the user's list of remote clusters. */

import type { Command } from 'commander'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { didYouMeanHint } from '../framework/did-you-mean.ts'
import { UsageError } from '../framework/errors.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { tableText } from '../terminal/table.ts'
import type { Terminal } from '../terminal/terminal.ts'
import { addContextAdd } from './context-add.ts'
import { type ClusterContext, type ClusterContexts, changeContexts, readContexts } from './contexts-file.ts'
import { contextsPath, existingContextsPath } from './contexts-path.ts'

const HELP = `
Contexts are stored in $MUSTER_CONTEXTS, or in ~/.config/muster/contexts.yaml by default. The file contains no secrets,
because keys are stored separately. In a CI job, set MUSTER_KEY_FILE: that key then replaces the key of every context,
and only \`muster context\` writes to the file. See docs/remote-access.md for how to prepare a cluster.

Exit codes: 0 success, 1 failure, 2 usage error, 3 cluster unreachable.`

export function addContext(program: Command, context: Context): Command {
  const group = program
    .command('context')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.access)
    .summary('manage connections to remote clusters')
    .description('Manages the remote clusters that you can select with `muster --cluster NAME`.')
  addContextAdd(group, context)
  withJson(group.command('list'))
    .summary('list the clusters')
    .description(
      'Lists the remote clusters that are registered on this computer. `muster sites` also shows their state.',
    )
    .addHelpText('after', HELP)
    .action((options: JsonOption) => listContexts(options, context))
  withJson(group.command('use'))
    .argument('[cluster]', 'the new default cluster; omit it to use the local daemon')
    .summary('choose the default cluster')
    .description('Sets the default cluster for commands that are run without --cluster.')
    .addHelpText('after', HELP)
    .action((name: string | undefined, options: JsonOption) => useContext(name ?? null, options, context))
  withJson(group.command('remove'))
    .argument('<cluster>', 'a name from `muster context list`')
    .summary('remove a cluster from the list')
    .description(
      'Removes a cluster from this computer’s list of remote clusters. The key file and the cluster itself are not changed.',
    )
    .addHelpText('after', HELP)
    .action((name: string, options: JsonOption) => removeContext(name, options, context))
  return group
}

function listContexts({ json }: JsonOption, { io, terminal, print, printJson, printNote }: Context): void {
  const { current, byName: contexts, invalidEntries } = readContexts(existingContextsPath(io))
  for (const { message } of invalidEntries.values()) printNote(sanitizeText(message))

  const entries = [...contexts].map(([name, site]) => ({ name, isCurrent: name === current, ...site }))
  if (json) {
    printJson({ apiVersion: 'muster/v1', contexts: entries })
  } else if (entries.length === 0) {
    print('no clusters are registered: add one with `muster context add NAME ADDRESS --key FILE`')
  } else {
    print(contextsTable(contexts, current, terminal))
  }
}

function contextsTable(
  contexts: ClusterContexts['byName'],
  current: ClusterContexts['current'],
  terminal: Terminal,
): string {
  const rows = [...contexts].map(([name, site]) => sanitizeDeep(contextRow(name, site, name === current)))
  return tableText(['cluster', '', 'network', 'machines', 'address', 'key'], rows, terminal)
}

const contextRow = (name: string, site: ClusterContext, isCurrent: boolean): string[] => [
  name,
  isCurrent ? 'in use' : '',
  site.network ?? '',
  String(Object.keys(site.members).length),
  site.reached ?? site.addresses[0] ?? site.rendezvous?.[0] ?? '',
  site.key,
]

async function useContext(name: string | null, { json }: JsonOption, context: Context): Promise<void> {
  await changeContexts(contextsPath(context.io), (sites) => {
    if (name !== null) requireContext(name, sites)
    return { current: name }
  })

  if (json) return context.printJson({ ok: true, current: name })
  const target = name === null ? 'the daemon of this machine' : `the cluster ${name}`
  context.print(sanitizeText(`commands without --cluster go to ${target} from now on`))
}

async function removeContext(name: string, { json }: JsonOption, context: Context): Promise<void> {
  await changeContexts(contextsPath(context.io), (sites) => {
    if (!sites.invalidEntries.has(name)) requireContext(name, sites)
    return { sites: new Map([[name, null]]), ...(sites.current === name ? { current: null } : {}) }
  })
  if (json) context.printJson({ ok: true })
  else context.print(sanitizeText(`${name} is no longer in the list`))
}

function requireContext(name: string, { byName: contexts, invalidEntries }: ClusterContexts): void {
  if (contexts.has(name)) return
  const hint =
    contexts.size === 0 ? 'there are none yet' : didYouMeanHint(name, [...contexts.keys()], 'clusters')
  throw (
    invalidEntries.get(name) ??
    new UsageError(`no cluster is called ${name} in your list of remote clusters`, hint)
  )
}
