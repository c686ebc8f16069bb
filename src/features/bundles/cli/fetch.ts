/** Implements `muster bundle fetch`. */

import { createReadStream, createWriteStream } from 'node:fs'
import { rename, rm, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { RouteSchemaType } from '../../../host/api/route.ts'
import { computeFileSha256 } from '../../../host/base/files/checksum.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { BUNDLE_ROUTES } from '../api.ts'

const HELP = `
Use this command to update muster at a site without internet access, one machine at a time. \`muster bundle load\`
prints the full command line. On the machine that loaded the bundle, you can omit the digest.

Exit codes: 0 success, 1 no machine has the file, or it cannot be written, 2 usage error, 3 daemon unreachable. JSON output: {"file"}.

Example:
  sudo muster bundle fetch muster-VERSION-linux-x64.tar.gz@sha256:9f86d081…`

interface Options extends JsonOption, SocketOption {
  readonly output?: string
}

export function addBundleFetch(bundle: Command, context: Context): void {
  withSocket(withJson(bundle.command('fetch')))
    .argument('<name>', 'a file in a bundle, with @sha256:DIGEST if another machine loaded it')
    .summary('get a file from a bundle that any machine has loaded')
    .description(
      'Fetches a file of an offline bundle from any machine that has it, and saves it in the current directory.',
    )
    .option(
      '-o, --output <file>',
      'the file to write (default: its name in the bundle, in the current directory)',
    )
    .addHelpText('after', HELP)
    .action((arg: string, options: Options) => fetchFile(arg, options, context))
}

async function fetchFile(arg: string, options: Options, context: Context): Promise<void> {
  const { name, sha256 = null } =
    /^(?<name>[^/@]+)(?:@sha256:(?<sha256>[0-9a-f]{64}))?$/.exec(arg)?.groups ?? {}
  if (name === undefined) {
    throw new UsageError(
      `${JSON.stringify(arg)} is not the name of a file in a bundle`,
      'use NAME, or NAME@sha256:DIGEST as `muster bundle load` printed it',
    )
  }

  const file = resolve(options.output ?? name)
  const existingChecksum = await readFileChecksum(file)
  if (existingChecksum === null) {
    await download({ name, sha256 }, file, context, options)
  }
  // Accept an existing file with the same checksum, so that users can rerun `bundle fetch` after a failed installation.
  else if (existingChecksum !== sha256) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${file} already exists`,
      'move the existing file, or choose a different path with --output',
    )
  }

  if (options.json) context.printJson({ file })
  else context.print(sanitizeText(file))
}

/** Returns the file's checksum, null if the file does not exist, or an empty string if it is unreadable. */
function readFileChecksum(path: string): Promise<string | null> {
  return nullIfMissing(computeFileSha256(path)).catch(() => '')
}

async function download(
  request: RouteSchemaType<typeof BUNDLE_ROUTES.bundleFile, 'request', 'input'>,
  file: string,
  { connect, io }: Context,
  options: Options,
): Promise<void> {
  const answer = await connect(options).routes(BUNDLE_ROUTES).bundleFile(request)
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const partialPath = `${file}.part`
  const interrupted = io.stopSignal()
  try {
    // Only the owner gets access, because a manifest can contain Secrets, and an OS image the network token.
    const mode = (await stat(answer.path)).mode & 0o700
    await pipeline(createReadStream(answer.path), createWriteStream(partialPath, { mode }), {
      signal: interrupted,
    })
    await rename(partialPath, file)
  } catch (error) {
    await rm(partialPath, { force: true })
    if (interrupted.aborted) {
      throw new CliError('MUSTER_E_REFUSED', 'interrupted: nothing was written', 'run the command again')
    }
    const reason = errorText(error)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `cannot write ${file}: ${reason}`,
      'run it as root, in a folder with enough free space',
    )
  }
}
