/** Implements `muster volume get`. */
import { lstat, mkdir, mkdtempDisposable, rename, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { Readable } from 'node:stream'
import type { Command } from 'commander'
import {
  type Context,
  type JsonOption,
  type SocketOption,
  withJson,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { tooOldError } from '../../../cli/framework/query-daemon.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { HintedError } from '../../../core/base/hinted-error.ts'
import { runProgram } from '../../../host/base/run-program.ts'
import { type FileLine, VOLUME_ROUTES } from '../api.ts'
import {
  type BackupOptions,
  CLAIM_HELP,
  COPY_KIND_TEXT,
  parseClaim,
  parseFrom,
  parseTime,
  timeText,
  withBackupOptions,
} from './text.ts'

interface Options extends JsonOption, SocketOption, BackupOptions {
  readonly output?: string
}

const HELP = `
Nothing is overwritten, and only you can read the copy. The claim may have been deleted.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true, "output", "backup"}.
With --from, "backup" is null.

Examples:
  muster volume get default/till till.db
  muster volume get default/till receipts --at 3h --output old-receipts
  muster volume get default/till till.db --from rack-1:/data/till.aside-20261220T073018.000Z`

export function addVolumeGet(volume: Command, context: Context): void {
  withBackupOptions(withSocket(withJson(volume.command('get'))))
    .argument('<claim>', CLAIM_HELP)
    .argument('<path>', 'a file or folder, relative to the volume; . for the whole volume')
    .summary('copy a file or folder from a backup to this computer')
    .description(
      'Copies a file or folder to this computer, from a backup or from a set-aside or unclaimed directory. The app keeps running.',
    )
    .option(
      '-o, --output <path>',
      'the file or folder to create (default: its name, in the current directory)',
    )
    .addHelpText('after', HELP)
    .action(async (claimArg: string, path: string, options: Options) => {
      const claim = parseClaim(claimArg)
      const at = options.at === undefined ? null : parseTime(options.at, context.io.now())
      const output = resolve(options.output ?? (basename(join('/', path)) || basename(claim)))

      const signal = context.io.stopSignal()
      const lines = context
        .connect(options)
        .routes(VOLUME_ROUTES)
        .volumeFile({ claim, path, at, live: options.live === true, ...parseFrom(options) }, signal)
      const { backup, warnings } = await download(lines, output, options, signal)

      for (const warning of warnings) context.printNote(`warning: ${warning}`)
      if (options.json) {
        context.printJson({ ok: true, output, backup })
      } else {
        const origin = backup && `the backup of ${timeText(backup.at)} (${COPY_KIND_TEXT[backup.kind]})`
        context.print(sanitizeText(`wrote ${output} from ${origin ?? options.from}`))
      }
    })
}

async function requireAbsent(path: string): Promise<void> {
  if (await lstat(path).catch(() => null)) throw new Error('it already exists')
}

/** Downloads under a temporary name, so that `output` is either complete or absent. */
async function download(
  lines: AsyncGenerator<FileLine, void>,
  output: string,
  { from }: Options,
  signal: AbortSignal,
) {
  try {
    await requireAbsent(output)
    await using scratch = await mkdtempDisposable(join(dirname(output), '.muster-get-'))
    const partialPath = join(scratch.path, 'part')

    const { value: header } = await lines.next()
    if (!header || 'data' in header) throw new Error('the download did not start')
    // muster 0.9.0 ignores `from`, and sends a backup.
    if (from !== undefined && header.backup !== null)
      throw tooOldError('read a set-aside or unclaimed directory')
    const input = Readable.from(lines).flatMap((line: FileLine) =>
      'data' in line ? [Buffer.from(line.data, 'base64')] : [],
    )
    await writeFile(partialPath, input, { mode: 0o600 })
    signal.throwIfAborted()

    const completePath = header.tarDepth === null ? partialPath : await extract(partialPath, header.tarDepth)
    // Another command may have created the output during the download.
    await requireAbsent(output)
    await rename(completePath, output)
    return header
  } catch (error) {
    if (error instanceof HintedError) throw error
    throw new CliError(
      'MUSTER_E_FILE',
      `cannot write ${output}: ${errorText(error)}`,
      'choose another path with --output',
    )
  }
}

/** Extracts a tar archive without its file owners and setuid bits, because an app's data is untrusted. */
async function extract(archive: string, depth: number): Promise<string> {
  const cwd = `${archive}.d`
  await mkdir(cwd, { mode: 0o700 })
  const { ok, why: reason } = await runProgram(
    'tar',
    ['-xf', archive, `--strip-components=${depth}`, '--no-same-owner', '--no-same-permissions'],
    { cwd },
  )
  if (!ok) throw new Error(reason)
  return cwd
}
