/** Produces a machine's diagnostic files for a support archive, with secrets redacted from every source. */
import { arch, availableParallelism, freemem, release, totalmem, uptime } from 'node:os'
import * as z from 'zod'
import type { ClusterEvent } from '../../../core/status/cluster-events.ts'
import type { HistoryEntry, StatusDocument } from '../../../core/status/status.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import type { Journal, JournalQuery } from '../journal/journal.ts'
import type { LogLine } from '../journal/log-line.ts'
import type { Redactor } from '../journal/redactor.ts'
import type { CheckResult } from '../preflight/environment.ts'

/** How many lines of each log go into a support archive. That covers several hours in a few hundred kilobytes. */
const LOG_LINES_PER_FILE = 5_000
/** Support archive files are sent in chunks of this many characters, which fit an RPC frame even when JSON-escaped. */
const CHUNK_LENGTH_MAX = 8 * 1024

/** A chunk of a file in the support archive. The chunks of one file are sent consecutively. */
export const supportChunkSchema = z.object({
  file: z.string().regex(/^[a-z0-9-]{1,32}\.(json|yaml|log)$/),
  text: z.string().max(CHUNK_LENGTH_MAX),
})
export type SupportFileChunk = z.infer<typeof supportChunkSchema>

export interface SupportFilesOptions {
  readonly version: string
  readonly status: StatusDocument | null
  readonly history: readonly HistoryEntry[]
  readonly events: readonly ClusterEvent[]
  readonly paths: () => object
  readonly checks: () => Promise<readonly CheckResult[]>
  readonly settings: () => Readonly<Record<string, string>>
  readonly journal: Pick<Journal, 'read'>
  readonly redactor: Redactor
}

export async function* supportFiles(
  sources: SupportFilesOptions,
  signal: AbortSignal,
): AsyncGenerator<SupportFileChunk> {
  const { redactor, journal, status } = sources
  const toRedactedJson = (value: unknown): string => `${JSON.stringify(redactor.redactAll(value), null, 2)}\n`

  yield* splitIntoChunks('versions.json', toRedactedJson(collectVersions(sources)))
  if (status !== null) yield* splitIntoChunks('status.json', toRedactedJson(status))
  yield* splitIntoChunks('history.json', toRedactedJson(sources.history))
  yield* splitIntoChunks('events.json', toRedactedJson(sources.events))
  yield* splitIntoChunks('paths.json', toRedactedJson(sources.paths()))
  yield* splitIntoChunks('checks.json', toRedactedJson(await sources.checks()))
  for (const [name, text] of Object.entries(sources.settings())) {
    yield* splitIntoChunks(name, redactor.redact(text))
  }

  for (const logName of ['muster', 'program'] as const) {
    const query: JournalQuery = { of: logName, ageMs: null, lines: LOG_LINES_PER_FILE, follow: false }
    let text = ''
    for await (const line of journal.read(query, signal)) {
      text += formatLogLine(line)
      if (text.length < CHUNK_LENGTH_MAX) continue
      yield* splitIntoChunks(`${logName}.log`, text)
      text = ''
    }
    yield* splitIntoChunks(`${logName}.log`, text)
  }
}

function* splitIntoChunks(file: string, text: string): Generator<SupportFileChunk> {
  for (let offset = 0; offset < text.length; offset += CHUNK_LENGTH_MAX) {
    yield { file, text: text.slice(offset, offset + CHUNK_LENGTH_MAX) }
  }
}

function formatLogLine({ at, source, level, text, fields }: LogLine): string {
  if (source !== 'muster') return `${text}\n`
  return `${JSON.stringify({ at, level, event: text, ...fields })}\n`
}

const collectVersions = ({ version, status }: SupportFilesOptions): object => ({
  muster: version,
  node: process.version,
  system: systemName(),
  kernel: release(),
  architecture: arch(),
  processors: availableParallelism(),
  memoryMiB: Math.round(totalmem() / 2 ** 20),
  freeMemoryMiB: Math.round(freemem() / 2 ** 20),
  upSeconds: Math.round(uptime()),
  distribution: status?.distribution.kind ?? null,
  distributionVersion: status?.distribution.version ?? null,
})

function systemName(): string | null {
  return /^PRETTY_NAME="?([^"\n]*)/m.exec(readTextOrNull('/etc/os-release') ?? '')?.[1] ?? null
}
