/** Recognises BusyBox's versions of standard programs, which lack options that muster uses. */
import { type ProgramOutcome, runProgram } from '../run-program.ts'

/** BusyBox prints this banner with its help, and after an unknown option. */
const BANNER = /^BusyBox v.*multi-call binary/m

export const isFromBusyBox = ({ stderr }: ProgramOutcome): boolean => BANNER.test(stderr)

export async function isBusyBox(program: string): Promise<boolean> {
  const { stdout, stderr } = await runProgram(program, ['--help'], { timeoutMs: 5_000 })
  return BANNER.test(stdout + stderr)
}
