import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { ConfigError } from '../config/config-error.ts'
import { stateDirectoryOf } from '../config/local/host-settings.ts'
import { appliesCloudConfig, applyCloudConfig, applyNetwork } from '../config/machine/at-boot.ts'
import { readConfig } from '../config.ts'
import type { Context } from './framework/context.ts'
import { UsageError } from './framework/errors.ts'
import { readLinks } from './network-interfaces.ts'

export function addCloudConfig(program: Command, context: Context): void {
  program
    .command('cloud-config', { hidden: true })
    .summary('hand the cloud-config to netplan and cloud-init')
    .description(
      'Writes this machine’s part of /oem/90_custom.yaml where netplan and cloud-init read it. The system of `muster image build` runs this at each boot.',
    )
    .option('--network', 'only the network, for a card that has just appeared')
    .option('--last-network', 'take the network of the last boot, because netplan refuses this one')
    .action(async ({ network, lastNetwork }: { readonly network?: true; readonly lastNetwork?: true }) => {
      if (!appliesCloudConfig('/'))
        throw new UsageError(
          'this is a step in the boot of the system that `muster image build` makes',
          'that command also checks a cloud-config, before it begins',
        )
      const machine = {
        root: '/',
        takesLastNetwork: lastNetwork,
        cards: (await readLinks()).filter(({ kind }) => kind === null),
        isKnown: () => existsSync(join(stateDirectory(context), 'identity')),
      }
      if (network) return applyNetwork(machine)
      const faults = applyCloudConfig(machine)
      if (faults.length > 0) throw new ConfigError(faults)
    })
}

function stateDirectory({ io }: Context): string {
  const inputs = { files: [], env: io.env, flags: {} }
  try {
    return readConfig(inputs).stateDirectory
  } catch {
    // The daemon will say what is wrong with its configuration.
    return stateDirectoryOf(inputs)
  }
}
