import { mkdir, writeFile } from 'node:fs/promises'
import type { Command } from 'commander'
import { errorText } from '../core/base/error-text.ts'
import type { StandIn } from '../core/state.ts'
import { runProgram } from '../host/base/run-program.ts'
import { readStandIn } from '../host/os/boots/stand-in.ts'
import { KairosEngine } from '../host/os/engines/kairos/engine.ts'
import { installedSlots } from '../host/os/engines/kairos/installed.ts'
import { type Context, type JsonOption, withJson } from './framework/context.ts'
import { confirm, requireTerminalOrYes } from './terminal/confirm.ts'
import { SCREEN_COLUMNS, wrapped } from './terminal/terminal.ts'

const HELP = `
Only in the recovery system, which is a copy of the last system that proved healthy on this machine. The cloud-config and all
data stay. Run \`reboot\` afterwards. If an upgrade could not renew recovery, this brings back an older system, with its
older Kubernetes.

Exit codes: 0 done, 1 it failed or you said no, 2 wrong usage, or no terminal and no --yes. With --json {"ok": true, "slot"}.`

export function addBoot(program: Command, context: Context): void {
  const boot = program
    .command('boot')
    .summary('mend a machine whose system does not start')
    .description('Mends a machine that boots from slots. See docs/boot-failures.md.')
  withJson(boot.command('restore'))
    .summary('in recovery: write the system anew, and keep the data')
    .description('Writes the recovery system over the system that does not start.')
    .option('--yes', 'do not ask')
    .addHelpText('after', HELP)
    .action((options: RestoreOptions) => restore(options, context))
  boot
    .command('up', { hidden: true })
    .summary('tell the boot loader that this boot came up')
    .description(
      'Tells the boot loader that this boot came up. muster-boot.service runs it, before the daemon.',
    )
    .action(() => up(context))
}

interface RestoreOptions extends JsonOption {
  readonly yes?: true
}

const slots = async (): Promise<KairosEngine> => new KairosEngine(await installedSlots('/'))

async function restore(options: RestoreOptions, context: Context): Promise<void> {
  if (!options.yes) {
    requireTerminalOrYes(context.io)
    await confirm('This writes the recovery system over the system that boots next.', context.io)
  }
  const slot = await (await slots()).restore()
  if (options.json) context.printJson({ ok: true, slot })
  else context.print(`the ${slot} system is written anew: run \`reboot\``)
}

/** It never fails, because the machine would reboot, and this one runs. */
async function up({ print }: Context): Promise<void> {
  const warn = (what: string) => (error: unknown) => print(`${what}: ${errorText(error)}`)
  const standIn = readStandIn('/')
  if (standIn !== null) print(standIn.message)
  // Without the note that this was the one more try, the machine would try for ever.
  const isAgain = await slots()
    .then((engine) => engine.cameUp())
    .catch(warn('the boot loader could not be told that this machine came up'))
  if (isAgain === true) {
    print('rebooting, to try the system once more')
    if ((await runProgram('systemctl', ['reboot'])).ok) return
  }
  if (standIn?.code === 'boot.recovery') await show(standIn).catch(warn('the screen cannot say why'))
}

/** Above the login prompt, and after a login. It shows even where the daemon has no configuration. */
async function show({ message, hint }: StandIn): Promise<void> {
  const lines = [
    ...wrapped('RECOVERY: ', message, SCREEN_COLUMNS),
    ...wrapped('    hint: ', hint, SCREEN_COLUMNS),
  ]
  const text = `${lines.join('\n')}\n`
  for (const directory of ['/run/issue.d', '/run/motd.d']) await mkdir(directory, { recursive: true })
  await writeFile('/run/issue.d/50-recovery.issue', text.replaceAll('\\', '\\\\'))
  await writeFile('/run/motd.d/50-recovery', text)
  await runProgram('agetty', ['--reload'])
}
