/** Runs `ip` or `wg`. Keys are passed on standard input, so that no secret appears in a command line. */

import { ResidentShell } from '../../base/resident-shell.ts'
import { type ProgramOutcome, runProgram } from '../../base/run-program.ts'
import { likelyDenial } from '../../base/security-policy.ts'
import { isFromBusyBox } from '../../base/system/busybox.ts'
import {
  deniedByPolicyError,
  type MeshError,
  notPermittedError,
  toolFailedError,
  toolMissingError,
} from './mesh-problems.ts'
import { TOOL_TIMEOUT_MS } from './mesh-timing.ts'

export type NetworkTool = 'ip' | 'wg'
type ToolInput = { readonly text: string } | { readonly secret: string }

/** Returns a minimal environment for child processes, because the daemon's environment may contain secrets. */
export const toolEnvironment = (): Record<string, string> => ({
  PATH: process.env.PATH ?? '/usr/sbin:/usr/bin:/sbin:/bin',
  LC_ALL: 'C',
})

const shell = new ResidentShell()

/** Runs a network program without forking the daemon. */
export const runTool = (
  binary: string,
  args: readonly string[],
  timeoutMs: number,
): Promise<ProgramOutcome> => shell.run(binary, args, toolEnvironment(), timeoutMs)

/**
 * Runs `ip` or `wg`. Never log the output, because `wg show … dump` prints the private key.
 * @throws MeshError if the tool is missing, not permitted, or hangs
 */
export async function runNetworkTool(
  tool: NetworkTool,
  args: readonly string[],
  stdin?: ToolInput,
): Promise<ProgramOutcome> {
  const result = await runWithInput(tool, args, stdin)

  if (result.errno === 'ENOENT' || isFromBusyBox(result)) throw toolMissingError(tool)
  if (result.errno === 'EACCES') throw permissionError(tool, tool, result.errno)
  const command = `${tool} ${args.slice(0, 3).join(' ')}`.trim()
  if (result.isTimedOut) throw toolFailedError(command, `no answer in ${TOOL_TIMEOUT_MS / 1_000} s`)
  if (/Operation not permitted|Permission denied/.test(result.stderr)) {
    throw permissionError(tool, command, result.stderr)
  }
  return result
}

function runWithInput(
  tool: NetworkTool,
  args: readonly string[],
  stdin?: ToolInput,
): Promise<ProgramOutcome> {
  if (stdin === undefined) return runTool(tool, args, TOOL_TIMEOUT_MS)

  const options = {
    env: toolEnvironment(),
    isEnvWhole: true,
    timeoutMs: TOOL_TIMEOUT_MS,
    killSignal: 'SIGKILL',
  } as const
  if ('secret' in stdin) {
    return runProgram('/bin/sh', ['-c', PIPE_SECRET_SCRIPT, tool, ...args], {
      ...options,
      input: stdin.secret,
      killDescendants: true,
    })
  }
  return runProgram(tool, args, { ...options, input: stdin.text })
}

/**
 * Passes one line to a program through a real pipe. `wg set … private-key` opens its input by path, which fails for the
 * socket that Node gives a child. A file fails too, even an unlinked one: AppArmor's profile lets `wg` open files only
 * below /etc/wireguard. `read` and `echo` are shell builtins, so the secret is in no process's arguments.
 */
const PIPE_SECRET_SCRIPT = 'read -r secret; echo "$secret" | "$0" "$@"'

/** Distinguishes a denial by AppArmor or SELinux from missing privileges. */
export function permissionError(binary: string, command: string, error: string): MeshError {
  // "Operation not permitted" means that the process lacks CAP_NET_ADMIN, so do not blame AppArmor or SELinux.
  const denial = error.includes('Operation not permitted') ? null : likelyDenial(binary, error)
  return denial === null ? notPermittedError(command) : deniedByPolicyError(command, error, denial)
}
