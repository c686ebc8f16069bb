import { resolve } from 'node:path'
import type { Command } from 'commander'
import { shellWord } from '../../core/base/shell-quoted.ts'
import { makeStick } from '../../tools/pxe/stick.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { EXIT } from '../framework/errors.ts'
import { plain } from '../terminal/plain.ts'
import { sizeText } from '../terminal/size.ts'
import { addWipeTarget, WIPE_HELP } from './wipe-option.ts'

interface Options extends JsonOption {
  readonly overwrite?: true
  readonly wipe: readonly string[]
}

const HELP = `
Boot a machine from the stick: with UEFI, where Secure Boot can stay on, or with a BIOS. It copies the system onto the
machine's disk, and boots that. The stick may stay in, and installs any number of machines.

Only machines with blank disks are installed without asking. Each other one shows on its own screen what is on its disk, and
asks whether to delete that. --wipe answers for a machine without a keyboard, and also installs one anew that has muster's
system. The system goes to the fastest disk that is large enough, or to the smaller of two equally fast ones.

The stick contains the token, and the manifests with their Secrets.

Exit codes: 0 fine, 1 it failed, 2 wrong usage. With --json {"file", "bytes"}.

Examples:
  sudo muster image stick shop-12.img /dev/sdb                         a stick that is blank; else with --overwrite
  muster image stick shop-12.img stick.img                             a file, for \`dd\` or any writer of sticks
  muster image stick shop-12.img stick.img --wipe 52:54:00:12:34:56    deletes its disk without asking`

export function addImageStick(image: Command, context: Context): void {
  withJson(image.command('stick'))
    .argument('<image>', 'made by `muster image build` or `make`')
    .argument('<stick>', 'the file to write, or the stick itself, such as /dev/sdb')
    .summary('make a USB stick that installs machines')
    .description('Makes a USB stick that installs a disk image on each machine that boots from it.')
    .option('--wipe <machine>', WIPE_HELP, addWipeTarget, [])
    .option('--overwrite', 'delete what is on the stick')
    .addHelpText('after', HELP)
    .action((path: string, stick: string, options: Options) => make(path, stick, options, context))
}

async function make(
  path: string,
  stick: string,
  { wipe, overwrite, json }: Options,
  context: Context,
): Promise<void> {
  const { io, remark, end } = context
  const output = resolve(stick)
  const signal = io.leaving()
  const bytes = await makeStick(resolve(path), {
    output,
    overwrite: overwrite === true,
    wipe,
    signal,
    onStep: remark,
  }).catch((error: unknown) => {
    if (signal.aborted) return null
    throw error
  })
  if (bytes === null) {
    remark('interrupted: nothing was written')
    return end(EXIT.failed)
  }
  if (json) return context.printJson({ file: output, bytes })
  if (output.startsWith('/dev/'))
    context.print(plain(`${output} is ready: machines that boot from it are installed`))
  else {
    context.print(plain(`${output}: for sticks of ${sizeText(bytes)} or more`))
    context.print(`  dd if=${plain(shellWord(output))} of=/dev/sdX bs=4M conv=fsync status=progress`)
  }
  remark('It contains the token: whoever has the stick can join, and read any Secrets in its manifests.')
  remark(
    'When a machine’s screen shows the cluster, take its name and address from there, and compare the ID:',
  )
  remark('muster context add NAME ADDRESS --key ~/.config/muster/NAME.pem')
}
