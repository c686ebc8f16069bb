/**
 * Generates the systemd and OpenRC units. Both wait for muster to create a file in /run, so that a removed, cloned or
 * restored machine does not start its datastore. A reboot clears that file, and any one-time arguments.
 *
 * That file is a shell script, which both units run before every start. It withdraws the permission if the binary has
 * been replaced, so that they never restart a version that muster has not checked (rule 36 of docs/protocol.md).
 */

import type { BigIntStats } from 'node:fs'
import { join } from 'node:path'
import { shellQuotedIfNeeded } from '../../../core/base/shell-quoted.ts'
import { RESERVED_NAMES } from '../../../core/kubernetes/reserved-flags.ts'
import { type BinaryInfo, fileHeader, type NodeRole } from '../kubernetes/binary/binary-info.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import type { Launch } from './service.ts'

export interface UnitSettings {
  readonly binaryInfo: BinaryInfo
  readonly role: NodeRole
  readonly binary: string
  readonly args: readonly string[]
  readonly environmentFile: string
  /** muster's runtime directory for this distribution, under /run. */
  readonly run: string
  /** The log file for init systems without a journal. */
  readonly log: string
}

export const unitSettings = (
  { binaryInfo, run: runDirectory, log }: KubernetesPaths,
  { role, binary, args }: Launch,
  environmentFile: string,
): UnitSettings => ({ binaryInfo, role, binary, args, environmentFile, run: runDirectory, log })

/** Returns the path of the flag file with which muster permits the systemd or OpenRC service to start k3s or k0s. */
export const permitPath = (runDirectory: string): string => join(runDirectory, 'may-run')

/** Generates the permit for the file with these attributes. The units pass the binary's path as `$0`. */
export const permitText = (runDirectory: string, { ino, size, mtimeMs }: BigIntStats): string =>
  `if [ "$(stat -Lc '%i %s %Y' "$0")" != '${ino} ${size} ${mtimeMs / 1_000n}' ]; then
  rm -f ${shellQuotedIfNeeded(permitPath(runDirectory))}
  exit 1
fi
`

/** Returns the path of the file that passes one-time arguments in `MUSTER_K3S_START` or `MUSTER_K0S_START`. */
export const startPath = (runDirectory: string): string => join(runDirectory, 'start.env')
export const startVariable = ({ kind }: BinaryInfo): string => `MUSTER_${kind.toUpperCase()}_START`

/** Generates a systemd drop-in that replaces any other ExecStart of the unit with muster's command line. */
export const systemdCommand = (settings: UnitSettings): string =>
  `${fileHeader(settings.binaryInfo)}\n[Service]\nExecStart=\n${execStart(settings)}\nUnsetEnvironment=${reservedVariables(settings)}\n`

/** Lists the variables that would override muster's settings if an owner's drop-in or conf.d file passed them on. */
const reservedVariables = ({ binaryInfo }: UnitSettings): string =>
  Object.keys(RESERVED_NAMES[binaryInfo.kind].variables)
    .filter((name) => !(name in binaryInfo.environment({ data: '' })))
    .join(' ')

/** Recognises the two lines of 0.9.0's OpenRC script that ran the binary without a shell. */
export const isFormerUnitLine = (line: string, text: string): boolean =>
  /^command(?:_args)?=/.test(line) && text.includes(line.replace(/^\w+="?/, ''))

/**
 * Matches the directories from which SELinux lets systemd execute a binary directly. For a binary elsewhere, such as in
 * /var, the unit executes /usr/bin/env, which then executes the binary.
 */
const EXECUTABLE_DIRECTORIES = /^\/(?:usr|opt|s?bin)\//

const execStart = ({ binaryInfo, binary, args }: UnitSettings): string => {
  const command = [...(EXECUTABLE_DIRECTORIES.test(binary) ? [] : ['/usr/bin/env']), binary, ...args]
  return `ExecStart=${command.map(quoteSystemdArg).join(' ')} $${startVariable(binaryInfo)}`
}

/**
 * The most memory that the kernel does not reclaim from k3s or k0s. memory-protection.ts lowers it to what they need.
 * Without it, a leaking pod makes the kernel drop their code from the page cache, which stalls them long before the OOM
 * killer acts. A small server uses 700 to 1,000 MB for the data of k3s and muster, and 250 MB for their code.
 */
const MEMORY_MIN_MIB = { server: 1_280, agent: 512 } as const
/** The `MemoryMin` in config/muster.service. */
const MUSTER_MEMORY_MIN_MIB = 384

/**
 * Generates the drop-in for system.slice, because a service is protected only as far as its slice is. Unlike the
 * kubelet's reservations, this does not reduce a Node's allocatable memory. The slice keeps its default CPU weight,
 * because backups and image transfers run in it, and a higher weight would let them starve the pods.
 */
export function systemdSlice({ binaryInfo, role }: UnitSettings, machineBytes: number): string {
  const servicesMebibytes = MEMORY_MIN_MIB[role] + MUSTER_MEMORY_MIN_MIB
  const mebibytes = Math.min(servicesMebibytes, (machineBytes / 2 ** 20) * (2 / 3))
  return `${fileHeader(binaryInfo)}\n[Slice]\nMemoryMin=${Math.floor(mebibytes)}M\n`
}

/** The kubelet lowers only its own OOM score. `OOMScoreAdjust` also covers containerd; pods get their own scores. */
export function systemdUnit(settings: UnitSettings): string {
  const { binaryInfo, role, binary, environmentFile, run: runDirectory } = settings
  const otherRole = role === 'server' ? 'agent' : 'server'
  return `${fileHeader(binaryInfo)}
[Unit]
Description=${binaryInfo.description} (${role}), managed by muster
Documentation=${binaryInfo.documentation}
Wants=network-online.target
After=network-online.target muster.service
Conflicts=${binaryInfo.services[otherRole]}.service

[Service]
Type=${binaryInfo.unitType[role]}
EnvironmentFile=-${environmentFile}
EnvironmentFile=-${startPath(runDirectory)}
KillMode=process
Delegate=yes
LimitNOFILE=1048576
LimitNPROC=infinity
LimitCORE=infinity
TasksMax=infinity
MemoryMin=${MEMORY_MIN_MIB[role]}M
OOMScoreAdjust=-999
TimeoutStartSec=0
Restart=always
RestartSec=5s
ExecStartPre=/bin/sh -c 'until [ -e ${permitPath(runDirectory)} ]; do sleep 1; done'
ExecStartPre=-/sbin/modprobe br_netfilter
ExecStartPre=-/sbin/modprobe overlay
ExecStartPre=/bin/sh -c '. ${permitPath(runDirectory)}' ${quoteSystemdArg(binary)}
${execStart(settings)}

[Install]
WantedBy=multi-user.target
`
}

export function openrcScript(settings: UnitSettings): string {
  const { binaryInfo, role, binary, args, environmentFile, run: runDirectory, log } = settings
  // supervise-daemon runs no hook before a restart, so the command itself checks the permit.
  const shellArgs = ['-c', `. ${permitPath(runDirectory)} && exec "$0" "$@"`, binary, ...args]
  return `#!/sbin/openrc-run
${fileHeader(binaryInfo)}
description="${binaryInfo.description} (${role}), managed by muster"
supervisor=supervise-daemon
command=/bin/sh
output_log=${shellQuotedIfNeeded(log)}
error_log=${shellQuotedIfNeeded(log)}
pidfile="/run/${binaryInfo.services[role]}.pid"
respawn_delay=5
respawn_max=0
openrc_path=$PATH
set -o allexport
[ -r ${shellQuotedIfNeeded(environmentFile)} ] && . ${shellQuotedIfNeeded(environmentFile)}
[ -r ${shellQuotedIfNeeded(startPath(runDirectory))} ] && . ${shellQuotedIfNeeded(startPath(runDirectory))}
set +o allexport
export PATH="$openrc_path:$PATH"
unset ${reservedVariables(settings)}
command_args="${shellArgs.map(shellQuotedIfNeeded).map(escapeForDoubleQuotes).join(' ')} \${${startVariable(binaryInfo)}}"

depend() {
    need net
    use dns muster
    want cgroups
}

start_pre() {
    until [ -e ${shellQuotedIfNeeded(permitPath(runDirectory))} ]; do sleep 1; done
}
`
}

/** Formats an environment file. Both systemd and OpenRC accept double-quoted values with shell escapes. */
export const environmentText = (
  binaryInfo: BinaryInfo,
  environment: Readonly<Record<string, string>>,
): string =>
  `${fileHeader(binaryInfo)}\n${Object.entries(environment)
    .map(([name, value]) => `${name}="${value.replace(/[\\"`$]/g, '\\$&').replace(/\n/g, ' ')}"\n`)
    .join('')}`

/** Quotes one ExecStart argument, in which `%` and `$` have a special meaning (systemd.service(5)). */
function quoteSystemdArg(arg: string): string {
  const escaped = arg
    .replace(/\\/g, '\\\\')
    .replace(/"/g, '\\"')
    .replace(/%/g, '%%')
    .replace(/\$/g, '$$$$')
    .replace(/\n/g, '\\n')
  return /^[\w@%+=:,./-]+$/.test(arg) ? escaped : `"${escaped}"`
}

const escapeForDoubleQuotes = (text: string): string => text.replace(/[\\"`$]/g, '\\$&')
