/** Runs `ip` or `wg`. Arguments never carry a secret; a key goes in by standard input. */

import { randomUUID } from 'node:crypto'
import { closeSync, constants, openSync, unlinkSync, writeSync } from 'node:fs'
import { type ProgramOutcome, runProgram } from '../../base/run-program.ts'
import { notPermitted, toolFailed, toolMissing } from './mesh-problems.ts'
import { TOOL_TIMEOUT_MS } from './mesh-timing.ts'

export type NetworkTool = 'ip' | 'wg'

/** The daemon's own environment may hold a secret. */
export const toolEnvironment = (): Record<string, string> => ({
  PATH: process.env.PATH ?? '/usr/sbin:/usr/bin:/sbin:/bin',
  LC_ALL: 'C',
})

/**
 * `wg show … dump` prints the private key: parse its output, and never log it.
 *
 * @throws MeshError if the tool is missing, not permitted, or hangs
 */
export async function runNetworkTool(
  tool: NetworkTool,
  args: readonly string[],
  stdin?: { readonly text: string } | { readonly secret: string },
): Promise<ProgramOutcome> {
  const key = stdin !== undefined && 'secret' in stdin ? namelessFile(stdin.secret) : null
  try {
    const result = await runProgram(tool, args, {
      env: toolEnvironment(),
      isEnvWhole: true,
      input: key ?? (stdin !== undefined && 'text' in stdin ? stdin.text : undefined),
      timeoutMs: TOOL_TIMEOUT_MS,
      killSignal: 'SIGKILL',
    })
    if (result.errno === 'ENOENT') throw toolMissing(tool)
    if (result.errno === 'EACCES') throw notPermitted(tool)
    const what = `${tool} ${args.slice(0, 3).join(' ')}`.trim()
    if (result.isTimedOut) throw toolFailed(what, `no answer in ${TOOL_TIMEOUT_MS / 1_000} s`)
    if (/Operation not permitted|Permission denied/.test(result.stderr)) throw notPermitted(what)
    return result
  } finally {
    if (key !== null) closeSync(key)
  }
}

/**
 * An unlinked file for a child's standard input: `wg set … private-key` opens its input by a path, which
 * Node's pipes do not have, being sockets. A file with a name would outlive a crash.
 */
function namelessFile(secret: string): number {
  const path = `/run/.muster-${randomUUID()}`
  const fd = openSync(path, constants.O_RDWR | constants.O_CREAT | constants.O_EXCL, 0o600)
  try {
    unlinkSync(path)
    writeSync(fd, secret)
    return fd
  } catch (error) {
    closeSync(fd)
    throw error
  }
}
