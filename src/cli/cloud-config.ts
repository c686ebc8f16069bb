/** Implements the hidden `muster cloud-config`, which applies the cloud-config during boot. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { ConfigError } from '../config/config-error.ts'
import { resolveStateDirectory } from '../config/local/host-settings.ts'
import { appliesCloudConfig, applyCloudConfig, applyNetwork } from '../config/machine/at-boot.ts'
import { readConfig } from '../config.ts'
import type { Context } from './framework/context.ts'
import { UsageError } from './framework/errors.ts'
import { readLinks } from './network-interfaces.ts'

export function addCloudConfig(program: Command, context: Context): void {
  program
    .command('cloud-config', { hidden: true })
    .summary('pass the cloud-config to netplan and cloud-init')
    .description(
      'Generates this machine’s netplan and cloud-init files from /oem/90_custom.yaml. Images from `muster image build` run this command at every boot.',
    )
    .option('--network', 'apply only the network configuration, for a hot-plugged network interface')
    .option(
      '--last-network',
      'reuse the network configuration of the last boot, after netplan rejected the new one',
    )
    .action(async ({ network, lastNetwork }: { readonly network?: true; readonly lastNetwork?: true }) => {
      if (!appliesCloudConfig('/')) {
        throw new UsageError(
          'this command only runs during the boot of an image from `muster image build`',
          'to validate a cloud-config, run `muster config check FILE`',
        )
      }

      const machine = {
        root: '/',
        usePreviousNetwork: lastNetwork,
        interfaces: (await readLinks()).filter(({ kind }) => kind === null),
        hasRunBefore: () => existsSync(join(findStateDirectory(context), 'identity')),
      }

      if (network) return applyNetwork(machine)

      const issues = applyCloudConfig(machine)
      if (issues.length > 0) throw new ConfigError(issues)
    })
}

function findStateDirectory({ io }: Context): string {
  const inputs = { files: [], env: io.env, flags: {}, mayBeMember: true }
  try {
    return readConfig(inputs).stateDirectory
  } catch {
    // An invalid configuration is ignored here, because the daemon reports it when it starts.
    return resolveStateDirectory(inputs)
  }
}
