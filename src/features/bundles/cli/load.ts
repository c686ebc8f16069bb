/** Implements `muster bundle load`. */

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
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { BUNDLE_ROUTES } from '../api.ts'
import type { BundleManifest } from '../manifest.ts'
import { bundleTable, updateCommands, upgradeCommands } from './bundle-text.ts'

const HELP = `
Run this command on any one machine, before or after the cluster has formed. All other machines, including those that
join later, download the contents from that machine. It keeps the contents of the last two bundles, so you can delete
the file afterwards.

Checksums are verified first. Before the cluster has formed, muster also rejects a bundle that lacks a file required by
the machine's configuration.

Exit codes: 0 success, 1 the bundle is damaged or not for this site, or the disk is full, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true, "bundle"}.

Examples:
  sudo muster bundle load /media/stick/shop-12-v1.33.10+k3s1.tar
  sudo muster config apply /media/stick/my-cluster.yaml            then, for the next version of k3s
  sudo muster upgrade bundle:os-v2.img                             then, for the next operating system`

export function addBundleLoad(bundle: Command, context: Context): void {
  withSocket(withJson(bundle.command('load')))
    .argument('<file>', 'the local path of a bundle from `muster bundle make`')
    .summary('load a bundle and share it with all machines')
    .description(
      'Stores an offline bundle on this machine. The machine then serves the bundle’s files to the whole cluster.',
    )
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption & SocketOption) => load(file, options, context))
}

async function load(file: string, options: JsonOption & SocketOption, context: Context): Promise<void> {
  const client = context.connect(options)
  const status = await client.status()

  context.printNote(`verifying and storing ${file}, which can take several minutes`)
  const answer = await client.routes(BUNDLE_ROUTES).loadBundle({ path: resolve(file) })
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const { bundle } = answer
  if (options.json) return context.printJson({ ok: true, bundle })
  context.print([...bundleTable(bundle), '', ...nextSteps(bundle, status)].join('\n'))
}

function nextSteps(bundle: BundleManifest, { cluster, distribution }: StatusDocument): string[] {
  const { kind, version } = bundle.distribution
  const isOtherVersion = cluster.id !== null && version !== null && distribution.version !== version
  const osUpgrades = upgradeCommands(bundle)
  const musterUpdates = updateCommands(bundle)

  return [
    'The other machines download these files from this machine.',
    ...(isOtherVersion && bundle.files.some(({ what }) => what === 'program')
      ? [
          sanitizeText(
            `To upgrade to ${kind} ${version}, with the configuration that the bundle was made from:`,
          ),
          '  muster config apply FILE',
        ]
      : []),
    ...(osUpgrades.length > 0 ? ['To upgrade the operating system:', ...osUpgrades] : []),
    ...(musterUpdates.length > 0
      ? [
          'To update muster itself, one machine after another, in the way it was installed there:',
          ...musterUpdates,
        ]
      : []),
  ]
}
