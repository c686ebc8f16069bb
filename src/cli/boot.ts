/** Implements `muster boot`, which confirms a successful boot or repairs an unbootable system. */

import { mkdir, writeFile } from 'node:fs/promises'
import type { Command } from 'commander'
import { errorText } from '../core/base/error-text.ts'
import type { FallbackBoot } from '../core/state.ts'
import { runProgram } from '../host/base/run-program.ts'
import { detectFallbackBoot } from '../host/os/boots/fallback-boot.ts'
import { KairosEngine } from '../host/os/engines/kairos/engine.ts'
import { installedSlots } from '../host/os/engines/kairos/installed.ts'
import { type Context, type JsonOption, withJson } from './framework/context.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { confirm, requireTerminalOrYes } from './terminal/confirm.ts'
import { SCREEN_COLUMNS, wrapText } from './terminal/terminal.ts'

const HELP = `
Run this command in the recovery system, then run \`reboot\`. The cloud-config and all data are kept.

The recovery system is a copy of the last system that was healthy on this machine. If an upgrade failed to update that
copy, this command restores an older system with an older Kubernetes version.

Exit codes: 0 success, 1 failed or cancelled, 2 usage error, or no terminal and no --yes. JSON output: {"ok": true, "slot"}.`

export function addBoot(program: Command, context: Context): void {
  const boot = program
    .command('boot')
    .helpGroup(HELP_GROUPS.repair)
    .summary('repair a machine whose operating system does not boot')
    .description('Repairs a machine that boots from A/B slots. See docs/rare-failures.md.')
  withJson(boot.command('restore'))
    .summary('reinstall the operating system from the recovery system, keeping all data')
    .description('Overwrites the unbootable system with a copy of the recovery system.')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText('after', HELP)
    .action((options: RestoreOptions) => restoreSystem(options, context))
  boot
    .command('up', { hidden: true })
    .summary('mark the current boot as successful')
    .description(
      'Tells the boot loader that the current boot succeeded. muster-boot.service runs this command before the daemon starts.',
    )
    .action(() => markBootSuccessful(context))
}

interface RestoreOptions extends JsonOption {
  readonly yes?: true
}

const openBootSlots = async (): Promise<KairosEngine> => new KairosEngine(await installedSlots('/'))

async function restoreSystem(options: RestoreOptions, context: Context): Promise<void> {
  if (!options.yes) {
    requireTerminalOrYes(context.io)
    await confirm(
      'This overwrites the OS image that boots next with a copy of the recovery system.',
      context.io,
    )
  }

  const slot = await (await openBootSlots()).restore()
  if (options.json) context.printJson({ ok: true, slot })
  else context.print(`the ${slot} system was reinstalled: run \`reboot\``)
}

/**
 * Marks the boot as successful. In the recovery system, it also reboots to retry the normal OS, or shows a notice.
 * Errors are printed but not thrown, because a failure of this command would reboot a working machine.
 */
async function markBootSuccessful({ print }: Context): Promise<void> {
  const warn = (failure: string) => (error: unknown) => print(`${failure}: ${errorText(error)}`)
  const fallbackBoot = detectFallbackBoot('/')
  if (fallbackBoot !== null) print(fallbackBoot.message)

  // Record this boot in the boot loader. In the recovery OS, the result says whether to reboot and retry the normal OS.
  // After an error, do not reboot: a retry that was not recorded on disk could repeat forever.
  const shouldReboot = await openBootSlots()
    .then((engine) => engine.cameUp())
    .catch(warn('cannot mark this boot as successful in the boot loader'))
  if (shouldReboot === true) {
    print('rebooting to retry the OS image that failed to boot')
    if ((await runProgram('systemctl', ['reboot'])).ok) return
  }

  if (fallbackBoot?.code === 'boot.recovery') {
    await showRecoveryNotice(fallbackBoot).catch(warn('cannot show the recovery notice on the console'))
  }
}

/** Shows above the login prompt and in the MOTD that the machine has booted its recovery system. Needs no daemon. */
async function showRecoveryNotice({ message, hint }: FallbackBoot): Promise<void> {
  const lines = [
    ...wrapText('RECOVERY: ', message, SCREEN_COLUMNS),
    ...wrapText('    hint: ', hint, SCREEN_COLUMNS),
  ]
  const text = `${lines.join('\n')}\n`

  for (const directory of ['/run/issue.d', '/run/motd.d']) await mkdir(directory, { recursive: true })
  await writeFile('/run/issue.d/50-recovery.issue', text.replaceAll('\\', '\\\\'))
  await writeFile('/run/motd.d/50-recovery', text)
  await runProgram('agetty', ['--reload'])
}
