/** Implements `muster image extract`. */

import { createWriteStream } from 'node:fs'
import { rm } from 'node:fs/promises'
import { basename } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Command } from 'commander'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { computeFileSha256 } from '../../host/base/files/checksum.ts'
import { DiskError } from '../../tools/disk-images/errors.ts'
import { openImageFile } from '../../tools/disk-images/image-file.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { withConfig } from './with-config.ts'

interface ExtractOptions extends JsonOption {
  readonly withConfig?: true
}

const HELP = `
The extracted file contains neither the token nor the cloud-config. \`muster upgrade\` accepts disk images directly, so
you only need this command to sign the operating system or to publish it on a web server.

Exit codes: 0 success, 1 failure, 2 usage error. JSON output: {"file", "sha256"}.

Example:
  muster image extract shop-12.img system.img`

export function addImageExtract(image: Command, context: Context): void {
  withJson(image.command('extract'))
    .summary('copy the operating system out of a disk image, without the token')
    .description(
      'Copies the operating system out of a disk image, into a file that does not contain the network token.',
    )
    .argument('<disk>', 'the disk image')
    .argument('<file>', 'the file to write, which must not exist')
    .option(
      '--with-config',
      'include the cloud-config and its passwords, to sign the file for `muster upgrade --with-config`',
    )
    .addHelpText('after', HELP)
    .action((disk: string, file: string, options: ExtractOptions) =>
      extractSystem(disk, file, options, context),
    )
}

async function extractSystem(
  disk: string,
  file: string,
  options: ExtractOptions,
  context: Context,
): Promise<void> {
  const system = await openImageFile(disk)
  if (!system.isInDisk) {
    throw new UsageError(
      `${disk} is not a disk image with partitions, so there is nothing to extract`,
      '`muster upgrade` accepts this file directly, without extraction',
    )
  }

  const { read } = options.withConfig ? await withConfig(system) : system
  try {
    await pipeline(read(), createWriteStream(file, { flags: 'wx', mode: options.withConfig ? 0o600 : 0o666 }))
  } catch (error) {
    if (errorCode(error) === 'EEXIST') {
      throw new UsageError(
        `${file} already exists`,
        'move the existing file, or choose a different output file',
      )
    }

    await rm(file, { force: true })
    if (error instanceof DiskError) throw error
    throw new CliError(
      'MUSTER_E_FILE',
      `cannot write ${file}: ${errorText(error)}`,
      'choose an output path in a writable directory with enough free space',
    )
  }

  const sha256 = await computeFileSha256(file)
  if (options.json) return context.printJson({ file, sha256 })
  if (options.withConfig) {
    return context.print(
      sanitizeText(
        `${file} contains the OS image and the cloud-config’s passwords: delete the file after you have signed it.`,
      ),
    )
  }
  context.print(
    sanitizeText(
      `${file} contains the OS image. Publish the file on a web server, and pass this URL to \`muster upgrade\`:`,
    ),
  )
  context.print(`  ${sanitizeText(`http://SERVER/${basename(file)}@sha256:${sha256}`)}`)
}
