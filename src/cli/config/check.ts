import { statSync } from 'node:fs'
import type { Command } from 'commander'
import { locationText } from '../../config/config-error.ts'
import { machineFaultsIn } from '../../config/image/disk-config.ts'
import { appliesCloudConfig, cloudConfigFaults } from '../../config/machine/at-boot.ts'
import { ConfigError, readConfig } from '../../config.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { plain, plainly } from '../terminal/plain.ts'

const HELP = `
Without a file, in the system of \`muster image build\`, it also checks the rest of /oem/90_custom.yaml, such as \`network:\`.
For a cloud-config that you name, it lists the mistakes in such keys ("imageFaults"). They do not change the exit code,
because the file may be for another system.

Exit codes: 0 it is valid, 2 it has errors. With --json {"ok": true, "sources", "warnings"}, or
{"error": {…}, "faults": [{"file", "line", "key", "message", "hint"}]}.

Examples:
  muster config check
  muster config check /oem/90_custom.yaml /etc/muster/extra.yaml`

export function addConfigCheck(config: Command, context: Context): void {
  withJson(config.command('check'))
    .summary('check configuration files')
    .description(
      'Reads the configuration as `muster up` does, and lists every error with file, line and key.',
    )
    .argument('[file...]', 'files to read (default: $MUSTER_CONFIG, else the places that `muster up` reads)')
    .addHelpText('after', HELP)
    .action((files: string[], options: JsonOption) => check(files, options, context))
}

function check(
  files: readonly string[],
  { json }: JsonOption,
  { io, terminal, print, printJson }: Context,
): void {
  const { sources, warnings } = readConfig({ files, env: io.env, flags: {} })
  const faults = files.length === 0 && appliesCloudConfig('/') ? cloudConfigFaults('/') : []
  if (faults.length > 0) throw new ConfigError(faults)
  // A pipe cannot be read twice.
  const imageFaults = files
    .filter((file) => statSync(file, { throwIfNoEntry: false })?.isFile())
    .flatMap(machineFaultsIn)
  if (json) {
    printJson({ ok: true, sources, warnings, ...(imageFaults.length > 0 && { imageFaults }) })
    return
  }
  print(`${terminal.good('ok')}: ${sources.length === 0 ? 'no files' : sources.map(plain).join(', ')}`)
  for (const { severity, message, hint } of plainly(warnings)) {
    print(`${terminal.warn(`${severity}:`)} ${message}\n  hint: ${hint}`)
  }
  if (imageFaults.length > 0) print(`${terminal.warn('note:')} \`muster image build\` would refuse the file:`)
  for (const fault of imageFaults) print(plain(`  ${locationText(fault)}: ${fault.message}; ${fault.hint}`))
}
