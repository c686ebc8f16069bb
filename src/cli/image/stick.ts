/** Implements `muster image stick`, which creates a USB installer. */

import { resolve } from 'node:path'
import type { Command } from 'commander'
import { shellQuotedIfNeeded } from '../../core/base/shell-quoted.ts'
import { makeStick } from '../../tools/pxe/stick.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { EXIT } from '../framework/errors.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { sizeText } from '../terminal/size.ts'
import { addWipeTarget, WIPE_HELP } from './wipe-option.ts'

interface StickOptions extends JsonOption {
  readonly overwrite?: true
  readonly wipe: readonly string[]
}

const HELP = `
Boot a machine from the USB stick, with BIOS or UEFI. Secure Boot can stay enabled. The machine installs the image on
its disk and boots it. You can leave the USB stick plugged in, and reuse it for any number of machines.

Only blank disks are installed without confirmation. For any other disk, the machine shows the contents on its console
and asks whether to erase them. Use --wipe for a machine without a keyboard, or to reinstall a machine that already has
muster's image. The installer chooses the fastest disk that is large enough, and the smaller disk in a tie.

The USB stick contains the token and the manifests, including their Secrets.

Exit codes: 0 success, 1 failure, 2 usage error. JSON output: {"file", "bytes"}.

Examples:
  sudo muster image stick shop-12.img /dev/sdb                         add --overwrite unless it is blank
  muster image stick shop-12.img stick.img                             a file, for \`dd\` or another imaging tool
  muster image stick shop-12.img stick.img --wipe 52:54:00:12:34:56    deletes its disk without asking`

export function addImageStick(image: Command, context: Context): void {
  withJson(image.command('stick'))
    .argument('<image>', 'a disk image from `muster image build` or `muster image make`')
    .argument('<stick>', 'the file to write, or the USB device, such as /dev/sdb')
    .summary('create a USB installer')
    .description('Creates a USB stick that installs a disk image on each machine that boots from it.')
    .option('--wipe <machine>', WIPE_HELP, addWipeTarget, [])
    .option('--overwrite', 'erase existing data on the USB stick')
    .addHelpText('after', HELP)
    .action((path: string, stick: string, options: StickOptions) =>
      createUsbInstaller(path, stick, options, context),
    )
}

async function createUsbInstaller(
  path: string,
  stick: string,
  { wipe, overwrite, json }: StickOptions,
  context: Context,
): Promise<void> {
  const { io, printNote, setExitCode } = context
  const output = resolve(stick)
  const signal = io.stopSignal()

  const bytes = await makeStick(resolve(path), {
    output,
    overwrite: overwrite === true,
    wipe,
    signal,
    onStep: printNote,
  }).catch((error: unknown) => {
    if (signal.aborted) return null
    throw error
  })

  if (bytes === null) {
    printNote('interrupted: nothing was written')
    return setExitCode(EXIT.failed)
  }

  if (json) return context.printJson({ file: output, bytes })
  if (output.startsWith('/dev/')) {
    context.print(sanitizeText(`${output} is ready: machines that boot from it are installed`))
  } else {
    context.print(sanitizeText(`${output}: for USB sticks of ${sizeText(bytes)} or more`))
    context.print(
      `  dd if=${sanitizeText(shellQuotedIfNeeded(output))} of=/dev/sdX bs=4M conv=fsync status=progress`,
    )
  }

  printNote(
    'The USB stick contains the token: anyone who has the stick can join the cluster and read any Secrets in its manifests.',
  )
  printNote(
    'When a machine’s console shows the cluster, run the following command with the name and address shown there. Check that it prints the same node ID as the console:',
  )
  printNote('muster context add NAME ADDRESS --key ~/.config/muster/NAME.pem')
}
