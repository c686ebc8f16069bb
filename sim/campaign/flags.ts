/** Flags of the simulator's commands. */
import { type ParseArgsOptionsConfig, parseArgs } from 'node:util'
import { errorText } from '../../src/core/base/error-text.ts'

export class UsageError extends Error {
  override readonly name = 'UsageError'
}

export function flagsOf<T extends ParseArgsOptionsConfig>(args: readonly string[], options: T) {
  try {
    return parseArgs({ args: [...args], options, allowPositionals: false }).values
  } catch (error) {
    throw new UsageError(errorText(error))
  }
}

export function wholeNumber(
  flag: string,
  text: string,
  least: number,
  most = Number.MAX_SAFE_INTEGER,
): number {
  const value = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN
  if (Number.isInteger(value) && value >= least && value <= most) return value
  const range = most === Number.MAX_SAFE_INTEGER ? `of at least ${least}` : `from ${least} to ${most}`
  throw new UsageError(`--${flag} is ${JSON.stringify(text)}, not a whole number ${range}`)
}

/** Runs a simulator command, and returns its exit code. */
export async function runCommand(
  usage: string,
  run: (args: readonly string[]) => Promise<number> | number,
): Promise<number> {
  const args = process.argv.slice(2)
  if (args.includes('--help') || args.includes('-h')) {
    console.log(usage)
    return 0
  }
  try {
    return await run(args)
  } catch (error) {
    if (error instanceof UsageError) {
      console.error(`${error.message}\n\n${usage}`)
      return 2
    }
    // Exit immediately, because other threads and processes may still be running.
    console.error(error)
    return process.exit(1)
  }
}
