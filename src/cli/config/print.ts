/** Implements `muster config print`. */

import { dirname, join } from 'node:path'
import type { Command } from 'commander'
import { USER_DATA_COPY } from '../../config/reading/config-files.ts'
import { ConfigError, type ConfigInputs, printableConfig, readConfig } from '../../config.ts'
import {
  type ConfigOption,
  type Context,
  type SocketOption,
  withConfig,
  withSocket,
} from '../framework/context.ts'
import { fetchReadableSettings } from './readable-settings.ts'

interface PrintOptions extends ConfigOption, SocketOption {
  readonly plan?: true
}

const HELP = `
Exit codes: 0 success, 1 there is no cluster yet, 2 invalid configuration (see \`muster config check\`), 3 daemon
unreachable (with --plan).

Examples:
  muster config print
  muster config print --plan`

export function addConfigPrint(config: Command, context: Context): void {
  withSocket(withConfig(config.command('print')))
    .summary('show the settings in effect')
    .description(
      'Prints every setting as YAML, with defaults for those that no file sets. Secrets are shown as [secret].',
    )
    .option(
      '--plan',
      'print the cluster settings, formatted as a configuration file (default with --cluster)',
    )
    .addHelpText('after', HELP)
    .action((options: PrintOptions, command: Command) =>
      printConfig(options, command.optsWithGlobals().cluster !== undefined, context),
    )
}

function findLastConfigFile(inputs: ConfigInputs): string | undefined {
  try {
    return readConfig({ ...inputs, mayBeMember: true }).sources.at(-1)
  } catch (error) {
    if (error instanceof ConfigError) return undefined
    throw error
  }
}

async function printConfig(options: PrintOptions, isNamedCluster: boolean, context: Context): Promise<void> {
  const { env } = context.io
  const inputs = { files: options.config ?? [], env, flags: {} }
  // Print the local configuration, unless the user passed --plan, or --cluster without --config.
  if (options.plan !== true && !(isNamedCluster && inputs.files.length === 0)) {
    return context.printData(printableConfig(readConfig(inputs)).trimEnd())
  }

  context.printData((await fetchReadableSettings(context.connect(options))).text.trimEnd())
  if (context.cluster() !== null) return

  const lastFile = findLastConfigFile(inputs)
  if (lastFile === undefined) return
  if (lastFile === `/${USER_DATA_COPY}`) {
    return context.printNote(
      `Copy the \`muster:\` block of ${lastFile} to /etc/muster/muster.yaml, and save the output above as /etc/muster/zz-plan.yaml.`,
    )
  }

  const planFile = join(dirname(lastFile), 'zz-plan.yaml')
  const areFilesExplicit = inputs.files.length > 0 || (env.MUSTER_CONFIG ?? '') !== ''
  const orderAdvice = areFilesExplicit ? 'and list it after' : 'where it is read after'
  context.printNote(
    `Save this as ${planFile}, ${orderAdvice} this machine's other files, so that the local configuration matches the cluster.`,
  )
}
