/** Reads this machine's output of the last `muster run --all` command from the files that runner.ts writes. */
import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { OutputLog } from '../../base/log/output-log.ts'

/** The maximum line length, chosen so that a fully escaped line fits into one peer RPC frame. */
const LINE_LENGTH_MAX = 4_096
const LINES_MAX = 1_000

/**
 * One item of the output of a `muster run --all` command on a machine. The first item (`run`) describes the command,
 * and the rest are its output lines. There are no items if the machine has run no command.
 */
export const guardedCommandOutputSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('run'),
    /** The command that `muster run --all` executed, or null if an older muster release did not record it. */
    command: z.string().max(LINE_LENGTH_MAX).nullable(),
    /** The command's exit code, or null if the command is still running or was interrupted. */
    exitCode: z.number().int().nullable(),
    /** The time since the command last printed output, or since it started if it printed nothing. */
    ageMs: z.number().min(0),
    /** Whether the output was truncated to its last lines. */
    isCut: z.boolean(),
  }),
  z.object({ kind: z.literal('line'), text: z.string().max(LINE_LENGTH_MAX) }),
])
export type GuardedCommandOutput = z.infer<typeof guardedCommandOutputSchema>

export const guardedCommandDirectory = (stateDirectory: string): string => join(stateDirectory, 'errand')

/**
 * Reads the output of the last `muster run --all` command on this machine.
 * @param withoutSecrets redacts one line. It is called in line order, so it can track multi-line secrets.
 */
export async function readGuardedCommandOutput(
  directory: string,
  withoutSecrets: (line: string) => string,
): Promise<GuardedCommandOutput[]> {
  const logName = (await readdir(directory).catch(() => [])).find((fileName) => /^\d+\.log$/.test(fileName))
  const logStats = logName === undefined ? null : await stat(join(directory, logName)).catch(() => null)
  if (logName === undefined || logStats === null) return []

  const readSiblingFile = (extension: string): Promise<string | null> =>
    readFile(join(directory, logName.replace(/log$/, extension)), 'utf8').catch(() => null)

  const log = new OutputLog(join(directory, logName))
  const text = log.recentOutput()
  const isTruncated = log.size() + new OutputLog(`${log.path}.1`).size() > Buffer.byteLength(text)

  // Drop the first line of truncated output, because it may start in the middle of a secret and escape redaction.
  const outputLines = text === '' ? [] : text.replace(/\n$/, '').split('\n')
  const allLines = isTruncated ? outputLines.slice(1) : outputLines
  const lines = allLines.map((line) => withoutSecrets(line).slice(0, LINE_LENGTH_MAX)).slice(-LINES_MAX)

  const exitCode = Number.parseInt((await readSiblingFile('code')) ?? '', 10)
  return [
    {
      kind: 'run',
      command: (await readSiblingFile('command'))?.slice(0, LINE_LENGTH_MAX) ?? null,
      exitCode: Number.isNaN(exitCode) ? null : exitCode,
      ageMs: Math.max(0, Date.now() - logStats.mtimeMs),
      isCut: isTruncated || allLines.length > lines.length,
    },
    ...lines.map((line) => ({ kind: 'line', text: line }) as const),
  ]
}
