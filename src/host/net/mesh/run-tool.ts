/** Runs `ip` or `wg`. Arguments never carry a secret; a key goes in by standard input. */

import { randomUUID } from 'node:crypto'
import { closeSync, constants, openSync, unlinkSync, writeSync } from 'node:fs'
import { execa } from 'execa'
import { notPermitted, toolFailed, toolMissing } from './mesh-problems.ts'
import { TOOL_TIMEOUT_MS } from './mesh-timing.ts'

export type NetworkTool = 'ip' | 'wg'

export interface ToolResult {
  readonly ok: boolean
  /** `wg show … dump` prints the private key: parse it, and never log it. */
  readonly stdout: string
  readonly stderr: string
}

/** The daemon's own may hold a secret. */
export const toolEnvironment = (): Record<string, string> => ({
  PATH: process.env.PATH ?? '/usr/sbin:/usr/bin:/sbin:/bin',
  LC_ALL: 'C',
})

/** @throws MeshError if the tool is missing, not permitted, or hangs */
export async function runTool(
  tool: NetworkTool,
  args: readonly string[],
  stdin?: { readonly text: string } | { readonly secret: string },
): Promise<ToolResult> {
  const key = stdin !== undefined && 'secret' in stdin ? namelessFile(stdin.secret) : null
  try {
    const result = await execa(tool, args, {
      env: toolEnvironment(),
      extendEnv: false,
      reject: false,
      timeout: TOOL_TIMEOUT_MS,
      killSignal: 'SIGKILL',
      // execa's types know descriptors 3 to 9 only.
      ...(key === null ? {} : { stdin: key as 3 }),
      ...(stdin !== undefined && 'text' in stdin ? { input: stdin.text } : {}),
    })
    const cause = result.failed && 'cause' in result ? (result.cause as NodeJS.ErrnoException) : undefined
    if (cause?.code === 'ENOENT') throw toolMissing(tool)
    if (cause?.code === 'EACCES') throw notPermitted(tool)
    const what = `${tool} ${args.slice(0, 3).join(' ')}`.trim()
    if (result.timedOut) throw toolFailed(what, `no answer in ${TOOL_TIMEOUT_MS / 1_000} s`)
    if (/Operation not permitted|Permission denied/.test(result.stderr)) throw notPermitted(what)
    return { ok: result.exitCode === 0, stdout: result.stdout, stderr: result.stderr }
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
