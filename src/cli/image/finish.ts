/** Implements `muster image finish`, the last line of an operating system's Dockerfile. */
import { type Command, InvalidArgumentError } from 'commander'
import type * as z from 'zod'
import { kernelArgumentsSchema, persistentDirectorySchema } from '../../host/os/images/boot-settings.ts'
import { finishImage, finishWarnings } from '../../tools/system/finish.ts'
import type { Context } from '../framework/context.ts'

interface FinishOptions {
  readonly named?: string
  readonly persistent?: string[]
  readonly kernelArgs?: string[]
}

const HELP = `
The command sets up muster's services, makes the initrd with initramfs-tools or dracut, sets the version, and checks the
result. It installs no packages, and lists the programs that the base lacks. Run it again in each derived image, which
keeps the persistent directories and kernel arguments of its base. See docs/dockerfile.md.

Exit codes: 0 success, 1 the image would not work or this is not a container build, 2 usage error.

Example:
  muster image finish --named v2 --persistent /data --kernel-args iommu=pt`

export function addImageFinish(image: Command, context: Context): void {
  image
    .command('finish')
    .summary('make a container image bootable, in its Dockerfile')
    .description('Makes a container image bootable. Run it as the last step of the image’s Dockerfile.')
    .option('--named <version>', 'the image’s version (default: the time in UTC)', parseVersion)
    .option(
      '--persistent <directory...>',
      'keep these directories across reboots',
      listParser(persistentDirectorySchema),
    )
    .option('--kernel-args <argument...>', 'add these kernel arguments', listParser(kernelArgumentsSchema))
    .addHelpText('after', HELP)
    .action(async ({ named, persistent = [], kernelArgs = [] }: FinishOptions) => {
      await finishImage(named ?? null, { persistent, kernelArguments: kernelArgs })
      for (const warning of await finishWarnings('/', Object.keys(context.io.env))) {
        context.printNote(`warning: ${warning}`)
      }
      context.printNote(
        'note: machines ignore VOLUME, CMD and ENTRYPOINT, which this step cannot see: use --persistent and systemd units',
      )
    })
}

function parseVersion(version: string): string {
  if (/^[\w.+-]{1,64}$/.test(version)) return version
  throw new InvalidArgumentError('the version must have 1 to 64 letters, digits or characters of ._+-')
}

const listParser =
  (schema: z.ZodType<string | string[]>) =>
  (text: string, previousValues: string[] = []): string[] => {
    const { data, error } = schema.safeParse(text)
    if (data === undefined) throw new InvalidArgumentError(`the value ${error?.issues[0]?.message}`)
    return previousValues.concat(data)
  }
