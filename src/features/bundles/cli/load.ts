import { resolve } from 'node:path'
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { BUNDLE_ROUTES } from '../api.ts'
import type { BundleManifest } from '../manifest.ts'
import { bundleTable, updateCommands, upgradeCommands } from './bundle-text.ts'

const HELP = `
Run it on any one machine, before or after the cluster is formed. All others get everything from there, also those that
join later. Once it is loaded, you no longer need the file. The contents of the last two bundles stay on that machine.

Checksums are verified first. Before there is a cluster, muster refuses a bundle that lacks something that the machine's
configuration names.

Exit codes: 0 fine, 1 the bundle is damaged or not for this site, or the disk is full, 2 wrong usage, 3 no daemon
answers. With --json {"ok": true, "bundle"}.

Examples:
  sudo muster bundle load /media/stick/shop-12-v1.33.10+k3s1.tar
  sudo muster config apply /media/stick/my-cluster.yaml            then, for the next version of k3s
  sudo muster upgrade bundle:os-v2.img                             then, for the next operating system`

export function addBundleLoad(bundle: Command, context: Context): void {
  withSocket(withJson(bundle.command('load')))
    .argument('<file>', 'made by `muster bundle make`, on this machine or on a stick')
    .summary('store a bundle on this machine, for all machines')
    .description('Stores a bundle on this machine, from where all machines of the cluster get it.')
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption & SocketOption) => load(file, options, context))
}

async function load(file: string, options: JsonOption & SocketOption, context: Context): Promise<void> {
  const client = context.connect(options)
  const status = await client.status()
  context.remark(`checking and storing ${file}; a large one takes minutes`)
  const answer = await client.routes(BUNDLE_ROUTES).loadBundle({ path: resolve(file) })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  const { bundle } = answer
  if (options.json) return context.printJson({ ok: true, bundle })
  context.print([...bundleTable(bundle), '', ...nextSteps(bundle, status)].join('\n'))
}

function nextSteps(bundle: BundleManifest, { cluster, distribution }: StatusDocument): string[] {
  const { kind, version } = bundle.distribution
  const isNext = cluster.id !== null && version !== null && distribution.version !== version
  const systems = upgradeCommands(bundle)
  const updates = updateCommands(bundle)
  return [
    'All machines get it from this one.',
    ...(isNext && bundle.files.some(({ what }) => what === 'program')
      ? [
          plain(`To upgrade to ${kind} ${version}, with the configuration that the bundle was made from:`),
          '  muster config apply FILE',
        ]
      : []),
    ...(systems.length > 0 ? ['To upgrade the operating system:', ...systems] : []),
    ...(updates.length > 0
      ? ['To update muster itself, one machine after another, in the way it was installed there:', ...updates]
      : []),
  ]
}
