/** Implements `muster volume get`. */
import { lstat, mkdir, mkdtempDisposable, open, rename, stat, writeFile } from 'node:fs/promises'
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
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { HintedError } from '../../../core/base/hinted-error.ts'
import { runProgram } from '../../../host/base/run-program.ts'
import { type FileLine, type FileRequest, VOLUME_ROUTES } from '../api.ts'
import { JOURNAL_SUFFIXES } from '../core/journals.ts'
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

const SQLITE_MAGIC = 'SQLite format 3\0'

const HELP = `
Nothing is overwritten, and only you can read the copy. The claim may have been deleted. A database file
comes with its journal or write-ahead log, such as till.db-wal. Keep these files together.

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"ok": true, "output",
"journals": […], "backup"}. With --from, "backup" is null.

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
      if (options.output === '-') throw streamError()
      const output = resolve(options.output ?? (basename(join('/', path)) || basename(claim)))

      const signal = context.io.stopSignal()
      const api = context.connect(options).routes(VOLUME_ROUTES)
      const request = { claim, path, at, live: options.live === true, ...parseFrom(options) }
      const {
        backup,
        warnings,
        journals = [],
      } = await download(request, (fileRequest) => api.volumeFile(fileRequest, signal), output, signal)

      for (const warning of warnings) context.printNote(`warning: ${warning}`)
      const journalPaths = journals.map((suffix) => output + suffix)
      if (options.json) {
        context.printJson({ ok: true, output, journals: journalPaths, backup })
      } else {
        const origin = backup && `the backup of ${timeText(backup.at)} (${COPY_KIND_TEXT[backup.kind]})`
        context.print(
          sanitizeText(`wrote ${[output, ...journalPaths].join(' and ')} from ${origin ?? options.from}`),
        )
        if (journals.length > 0)
          context.printNote('keep these files together: the database is incomplete without its journal')
      }
    })
}

const streamError = (): UsageError =>
  new UsageError(
    '--output cannot be a stream or a device, because a database can consist of several files',
    'give --output the path of a file or folder that does not exist yet',
  )

async function requireAbsent(paths: readonly string[]): Promise<void> {
  for (const path of paths) {
    if (await lstat(path).catch(() => null))
      throw new Error(`${path === paths[0] ? 'it' : path} already exists`)
  }
}

async function requireNoStream(path: string): Promise<void> {
  const stats = await stat(path).catch(() => null)
  if (stats !== null && !stats.isFile() && !stats.isDirectory()) throw streamError()
}

type ReadFile = (request: FileRequest) => AsyncGenerator<FileLine, void>
type Header = Exclude<FileLine, { data: string }>

/** Downloads under temporary names, so that `output` is either absent, or complete and beside its journals. */
async function download(
  request: FileRequest,
  read: ReadFile,
  output: string,
  signal: AbortSignal,
): Promise<Header> {
  try {
    await requireNoStream(output)
    await requireAbsent([output])
    await using scratch = await mkdtempDisposable(join(dirname(output), '.muster-get-'))
    const partialPath = join(scratch.path, 'part')
    const header = await save(read(request), partialPath, signal)
    const { backup, tarDepth, journals = [] } = header

    const isDatabase = tarDepth === null && (journals.length > 0 || (await isSqlite(partialPath)))
    if (isDatabase && header.journals === undefined) {
      throw incompleteError(request, 'a machine with an older muster cannot tell whether it has a journal')
    }
    for (const suffix of journals) {
      const path = resolve('/', request.path) + suffix
      const journal = await save(
        read({ ...request, path, at: backup?.at ?? null }),
        partialPath + suffix,
        signal,
      )
      if (journal.backup?.at !== backup?.at)
        throw incompleteError(request, 'its backup has just been deleted')
    }

    const completePath = tarDepth === null ? partialPath : await extract(partialPath, tarDepth)
    // Another command may have created the output during the download. Another database's journal would corrupt it.
    await requireAbsent([output, ...(isDatabase ? JOURNAL_SUFFIXES : []).map((suffix) => output + suffix)])
    for (const suffix of journals) await rename(partialPath + suffix, output + suffix)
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

const incompleteError = ({ path }: FileRequest, reason: string): CliError =>
  new CliError(
    'MUSTER_E_FILE',
    `the database ${path} would be incomplete: ${reason}`,
    `download its whole folder: repeat the command with the path ${dirname(path)}`,
  )

async function save(lines: ReturnType<ReadFile>, path: string, signal: AbortSignal): Promise<Header> {
  const { value: header } = await lines.next()
  if (!header || 'data' in header) throw new Error('the download did not start')

  const input = Readable.from(lines).flatMap((line: FileLine) =>
    'data' in line ? [Buffer.from(line.data, 'base64')] : [],
  )
  await writeFile(path, input, { mode: 0o600 })
  signal.throwIfAborted()
  return header
}

async function isSqlite(path: string): Promise<boolean> {
  await using file = await open(path)
  const { buffer } = await file.read(Buffer.alloc(SQLITE_MAGIC.length))
  return buffer.toString('latin1') === SQLITE_MAGIC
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
