/** What the last command of `muster run --all` printed on this machine. runner.ts writes the files. */
import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { OutputLog } from '../../base/log/output-log.ts'

/** Each line has to fit a frame of an inquiry, fully escaped. */
const LINE_MAX = 4_096
const LINES_MAX = 1_000

/** `run` comes first. A machine that has run no command sends nothing. */
export const guardedCommandOutputSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('run'),
    /** Null if an older release ran it. */
    command: z.string().max(LINE_MAX).nullable(),
    /** Null while it runs, and if it never ended. */
    exitCode: z.number().int().nullable(),
    /** Since its last output, or its start. */
    ageMs: z.number().min(0),
    /** The lines are only the end of the output. */
    isCut: z.boolean(),
  }),
  z.object({ kind: z.literal('line'), text: z.string().max(LINE_MAX) }),
])
export type GuardedCommandOutput = z.infer<typeof guardedCommandOutputSchema>

export const guardedCommandDirectory = (stateDirectory: string): string => join(stateDirectory, 'errand')

/** @param withoutSecrets gets the lines in their order */
export async function readGuardedCommandOutput(
  directory: string,
  withoutSecrets: (line: string) => string,
): Promise<GuardedCommandOutput[]> {
  const name = (await readdir(directory).catch(() => [])).find((each) => /^\d+\.log$/.test(each))
  const file = name === undefined ? null : await stat(join(directory, name)).catch(() => null)
  if (name === undefined || file === null) return []
  const noted = (kind: string): Promise<string | null> =>
    readFile(join(directory, name.replace(/log$/, kind)), 'utf8').catch(() => null)
  const log = new OutputLog(join(directory, name))
  const text = log.lastWords()
  const isTail = log.size() + new OutputLog(`${log.path}.1`).size() > Buffer.byteLength(text)
  // The first line of a tail may begin in the middle of a secret.
  const all =
    text === ''
      ? []
      : text
          .replace(/\n$/, '')
          .split('\n')
          .slice(isTail ? 1 : 0)
  const lines = all.map((line) => withoutSecrets(line).slice(0, LINE_MAX)).slice(-LINES_MAX)
  const exitCode = Number.parseInt((await noted('code')) ?? '', 10)
  return [
    {
      kind: 'run',
      command: (await noted('command'))?.slice(0, LINE_MAX) ?? null,
      exitCode: Number.isNaN(exitCode) ? null : exitCode,
      ageMs: Math.max(0, Date.now() - file.mtimeMs),
      isCut: isTail || all.length > lines.length,
    },
    ...lines.map((line) => ({ kind: 'line', text: line }) as const),
  ]
}
