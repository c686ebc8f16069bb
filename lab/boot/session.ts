/** An interactive command whose output a test reads and answers. */
import { stripVTControlCharacters } from 'node:util'
import { execa } from 'execa'
import { shellQuotedIfNeeded } from '../../src/core/base/shell-quoted.ts'
import { until } from '../machines/until.ts'

export interface Session extends AsyncDisposable {
  /** The output so far, without erased lines. */
  readonly text: string
  /** Resolves with the exit code. */
  readonly ended: Promise<number | undefined>
  /** Waits until the command prints the text. Throws immediately if it exits first. */
  until(text: string): Promise<unknown>
  /** Waits for this question, and types the answer until the command has taken it. */
  answer(question: string, answer: string): Promise<void>
  /** Sends Ctrl-C, and returns the exit code. */
  end(): Promise<number | undefined>
}

/** Emulated machines are slow on a busy host. */
const TIMEOUT_MS = 1_800_000
/** Exceeds the time during which a new prompt ignores input. */
const READING_MS = 3_000
/** The terminal is wide enough that no line wraps, so erasing a line affects only one row. */
const COLUMNS = 400

/** Starts a command, either with pipes or on a pseudo-terminal from script(1). */
export function startSession(argv: readonly string[], where: 'terminal' | 'pipe'): Session {
  const line = `stty cols ${COLUMNS} rows 50 && exec ${argv.map(shellQuotedIfNeeded).join(' ')}`
  const [program = '', ...args] = where === 'pipe' ? argv : ['script', '-qefc', line, '/dev/null']
  const child = execa(program, args, { reject: false, all: true, env: { SHELL: '/bin/sh', TERM: 'xterm' } })
  let written = ''
  child.all.on('data', (bytes: Buffer) => {
    written += String(bytes)
  })
  const rows = (): string[] =>
    written.split(/\r*\n/).map((row) => stripVTControlCharacters(row.split('\r').at(-1) ?? ''))
  const text = (): string => rows().join('\n')
  const gone = new AbortController()
  const ended = child.then(({ exitCode }) => {
    gone.abort(new Error(`the command has ended with ${exitCode}:\n${text()}`))
    return exitCode
  })
  const waiting = { timeoutMs: TIMEOUT_MS, everyMs: 500, describe: text, signal: gone.signal }
  const end = async (): Promise<number | undefined> => {
    if (where === 'pipe') child.kill('SIGINT')
    else if (child.stdin.writable) child.stdin.write('\x03')
    return ended
  }
  return {
    get text() {
      return text()
    },
    ended,
    until: (wanted) =>
      until(wanted, () => text().includes(wanted), waiting).catch((error: unknown) => {
        if (!text().includes(wanted)) throw gone.signal.reason ?? error
      }),
    async answer(question, answer) {
      const isOpen = (): boolean => rows().at(-1)?.endsWith(`${question} [y/N] `) === true
      await until(question, isOpen, waiting)
      const isTaken = (): boolean => {
        const all = rows()
        const at = all.findLastIndex((row) => row.endsWith(`${question} [y/N] ${answer}`))
        return at !== -1 && all.length > at + 1 && !all.slice(at + 1).some((row) => row.includes(question))
      }
      const types = (): boolean => {
        if (isOpen()) child.stdin.write(`${answer}\r`)
        return isTaken()
      }
      await until(`the answer to ${question}`, types, { ...waiting, everyMs: READING_MS })
    },
    end,
    [Symbol.asyncDispose]: async () => void (await end()),
  }
}
