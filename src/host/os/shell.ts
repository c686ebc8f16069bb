/** Runs programs and reads files on behalf of the slot engines. */
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { anonymousFile, readTail } from '../base/files/anonymous-file.ts'
import { isExecutable } from '../base/files/read.ts'
import { runProgram } from '../base/run-program.ts'
import { SlotError } from './slot-engine.ts'

export interface ProgramResult {
  readonly exitCode: number
  readonly stdout: string
  readonly stderr: string
}

export interface Shell {
  run(program: string, args: readonly string[], options?: RunOptions): Promise<ProgramResult>
  /** Reads a text file. Returns null on any error. */
  read(path: string): Promise<string | null>
  /** Writes a marker file, which disappears at the next reboot. */
  writeMarker(name: string, text: string): Promise<void>
  /** Reads a marker file. Returns null if it has not been written in this boot. */
  readMarker(name: string): Promise<string | null>
  /** Whether a binary is installed, given by its name or absolute path. */
  has(program: string): Promise<boolean>
}

export interface RunOptions {
  readonly input?: string
  readonly timeoutMs?: number
}

/** The default timeout for an update tool's quick commands. Some tools have to wait for a system service. */
export const QUERY_TIMEOUT_MS = 60_000
/** The timeout for staging an image, long enough to download 5 GB at 2 Mbit/s. */
export const STAGE_TIMEOUT_MS = 6 * 3_600_000
/** The maximum number of bytes kept from the end of a program's stdout. Only log output is ever longer. */
const STDOUT_BYTES_MAX = 4 * 1024 * 1024
const STDERR_BYTES_MAX = 4 * 1024
const QUOTED_LENGTH_MAX = 500

export interface ShellOptions {
  readonly env: Readonly<Record<string, string | undefined>>
  /** A directory on tmpfs for marker files that must disappear at reboot. */
  readonly markerDirectory: string
  /**
   * The directory against which `Shell.read` resolves file paths, `/` by default. Programs are not chrooted into it.
   */
  readonly root?: string
}

export function systemShell({ env, markerDirectory, root = '/' }: ShellOptions): Shell {
  return {
    run: async (program, args, { input = '', timeoutMs = QUERY_TIMEOUT_MS } = {}) => {
      await using stdinFile = await anonymousFile(input)
      await using stdoutFile = await anonymousFile()
      await using stderrFile = await anonymousFile()

      const result = await runProgram(program, args, {
        timeoutMs,
        killDescendants: true,
        stdio: [stdinFile, stdoutFile, stderrFile],
        env: { ...env, LC_ALL: 'C' },
      })

      if (result.exitCode !== null && !result.isTimedOut) {
        const stdout = await readTail(stdoutFile, STDOUT_BYTES_MAX)
        return { exitCode: result.exitCode, stdout, stderr: await readTail(stderrFile, STDERR_BYTES_MAX) }
      }

      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `${[program, ...args].join(' ')}: ${result.why}`.slice(0, QUOTED_LENGTH_MAX),
        `check that ${program} is installed, and that it works when you run it manually`,
      )
    },
    read: (path) => readFile(join(root, path), 'utf8').catch(() => null),
    writeMarker: async (name, text) => {
      await mkdir(markerDirectory, { recursive: true, mode: 0o700 })
      await writeFile(join(markerDirectory, name), text)
    },
    readMarker: (name) => readFile(join(markerDirectory, name), 'utf8').catch(() => null),
    has: async (program) => {
      const paths = program.includes('/')
        ? [program]
        : (env.PATH ?? '').split(delimiter).map((directory) => join(directory, program))
      for (const path of paths) if (await isExecutable(path)) return true
      return false
    },
  }
}

/** Matches the messages with which update tools report a registry's rate limit. */
const RATE_LIMITED = /toomanyrequests|too many requests|\bstatus(?: code)?:? 429\b/i

export async function runOrThrow(
  shell: Shell,
  program: string,
  args: readonly string[],
  options?: RunOptions,
): Promise<string> {
  const result = await shell.run(program, args, options)
  if (result.exitCode === 0) return result.stdout
  throw toolError(program, args, result)
}

export function toolError(
  program: string,
  args: readonly string[],
  { exitCode, stdout, stderr }: ProgramResult,
): SlotError {
  // Some programs report errors on stdout (kairos-agent).
  const output = (stderr.trim() || stdout.trim()).slice(-QUOTED_LENGTH_MAX)
  if (RATE_LIMITED.test(output)) {
    return new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `the registry is rate-limiting image pulls by ${program}: ${output}`,
      `wait, then run \`muster rollout resume\`. To avoid the limit, configure ${program} with registry credentials or a local mirror`,
    )
  }

  return new SlotError(
    'MUSTER_E_SLOT_ADAPTER',
    `${[program, ...args].join(' ')} exited with code ${exitCode}: ${output}`,
    `check the log of ${program} for details`,
  )
}

export const unexpectedOutput = (program: string, reason: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_ADAPTER',
    `cannot parse the output of ${program}: ${reason.slice(0, QUOTED_LENGTH_MAX)}`,
    `muster may not support this version of ${program}`,
  )
