/** Implements `muster bundle check`. */

import { createHash } from 'node:crypto'
import type { Command } from 'commander'
import { type Context, type JsonOption, withJson } from '../../../cli/framework/context.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { readBundle } from '../read.ts'
import { bundleBytes, bundleTable } from './bundle-text.ts'

const HELP = `
Exit codes: 0 the bundle is intact, 1 the bundle is damaged, 2 usage error. JSON output: {"ok": true, "bundle"}.

Example:
  muster bundle check /media/stick/shop-12-v1.33.10+k3s1.tar`

export function addBundleCheck(bundle: Command, context: Context): void {
  withJson(bundle.command('check'))
    .argument('<file>', 'a bundle from `muster bundle make`')
    .summary('verify a bundle and list its contents')
    .description(
      'Verifies the checksums in an offline bundle and lists its contents. The daemon does not need to be running.',
    )
    .addHelpText('after', HELP)
    .action((file: string, options: JsonOption) => check(file, options, context))
}

async function check(path: string, { json }: JsonOption, context: Context): Promise<void> {
  const bundle = await readBundle(path, {
    begin: () => undefined,
    storeFile: async (_, chunks) => {
      const hash = createHash('sha256')
      for await (const chunk of chunks) hash.update(chunk)
      return hash.digest('hex')
    },
  })
  if (json) return context.printJson({ ok: true, bundle })

  const { network, at } = bundle
  context.print(bundleTable(bundle).join('\n'))
  context.print(
    `${context.terminal.good('ok')}: the bundle is intact. It contains ${sizeText(bundleBytes(bundle))} for the network ${sanitizeText(network)}, and was made on ${at.slice(0, 10)}`,
  )
}
