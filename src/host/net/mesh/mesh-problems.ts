/** Defines the errors that the WireGuard mesh reports, each with a hint for the operator. */
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem, ProblemCode } from '../../../core/base/problem.ts'
import type { PolicyDenial } from '../../base/security-policy.ts'
import { installHint } from '../../base/system/packages.ts'
import { formatRangeConflict, type RangeConflict } from '../ranges/conflicts.ts'

export class MeshError extends Error {
  readonly code = 'MUSTER_E_MESH'
  readonly problem: HostProblem

  constructor(problem: HostProblem, options?: ErrorOptions) {
    super(`${problem.message} (${problem.hint})`, options)
    this.name = 'MeshError'
    this.problem = problem
  }
}

const meshError = (code: ProblemCode, message: string, hint: string): MeshError =>
  new MeshError({ code, message, hint })

export const rangeOverlapError = (conflict: RangeConflict): MeshError =>
  meshError(
    'mesh.range-overlap',
    `${formatRangeConflict(conflict)}, so muster does not create the mesh interface`,
    'set vpn.cidr to a free range before the cluster is formed, or change the local network',
  )

/** The error for a local network that appeared inside the mesh range after the mesh was already up. */
export const rangeTakenError = (conflict: RangeConflict): MeshError =>
  meshError(
    'mesh.range-taken',
    `${formatRangeConflict(conflict)}: this machine cannot reach members in the overlapping range, and has no mesh after a reboot`,
    'give that network another range, for example in its router’s settings; the mesh range cannot change after the cluster is formed',
  )

export const toolMissingError = (tool: string): MeshError =>
  tool === 'wg'
    ? meshError('mesh.no-wg', 'the command wg is not in PATH', installHint(['wireguard-tools']))
    : meshError('mesh.no-ip', 'the command ip of iproute2 is not in PATH', installHint(['iproute2']))

export const noWireguardError = (): MeshError =>
  meshError(
    'mesh.no-wireguard',
    'this kernel has no WireGuard and the command wireguard-go is not in PATH',
    'load the kernel module wireguard, or install wireguard-go',
  )

export const noTunError = (reason: string): MeshError =>
  meshError(
    'mesh.no-tun',
    `/dev/net/tun cannot be used (${reason}), and wireguard-go needs it`,
    'load the kernel module tun; a container needs the device: --device /dev/net/tun',
  )

export const notPermittedError = (command: string): MeshError =>
  meshError(
    'mesh.not-permitted',
    `muster is not permitted to run ${command}`,
    'run muster as root or with the capability NET_ADMIN; a container needs --cap-add NET_ADMIN',
  )

export function deniedByPolicyError(
  command: string,
  error: string,
  { module, logCommand }: PolicyDenial,
): MeshError {
  // A denied `wg show INTERFACE` gets its own hint. The likely cause is that the interface uses wireguard-go, whose
  // control socket AppArmor does not let `wg` open.
  const name = /^wg show (\S+)/.exec(command)?.[1]
  const hint =
    module === 'AppArmor' && name !== undefined
      ? `if the denied path is the socket of wireguard-go, switch to kernel WireGuard: run \`modprobe wireguard\` on the host, then \`ip link delete ${name}\``
      : `allow that access in the local ${module} policy`
  return meshError(
    'mesh.not-permitted',
    `${command} was probably denied by ${module}: ${error.trim().slice(0, 300)}`,
    `\`${logCommand}\` on the host shows the denial; ${hint}`,
  )
}

export const portTakenError = (port: number): MeshError =>
  meshError(
    'mesh.port-taken',
    `UDP port ${port} is taken by another program`,
    `stop the program that \`ss -ulpn sport = :${port}\` names, or give muster another port`,
  )

export const nameTakenError = (name: string, kind: string): MeshError =>
  meshError(
    'mesh.name-taken',
    `the interface ${name} already exists, and is not WireGuard (${kind})`,
    `remove it with \`ip link delete ${name}\`, or choose another name with --interface`,
  )

export const socketTakenError = (socket: string): MeshError =>
  meshError(
    'mesh.name-taken',
    `a WireGuard process in another network namespace already uses ${socket}`,
    'give each namespace its own /var/run/wireguard, or choose another interface name with --interface',
  )

export const userspaceFailedError = (name: string, description: string): MeshError =>
  meshError(
    'mesh.userspace-failed',
    `wireguard-go ${description}`,
    `\`LOG_LEVEL=error wireguard-go -f ${name}\` shows why; stop it with Ctrl-C afterwards`,
  )

export const toolFailedError = (command: string, output: string): MeshError =>
  meshError(
    'mesh.failed',
    `${command} failed: ${output.trim().slice(0, 300) || 'no output'}`,
    'muster keeps trying; if the problem persists, report it with the output of `ip link` and `wg show`',
  )

export const suboptimalPathsProblem = (paths: readonly { machine: string; via: string }[]): HostProblem => ({
  code: 'mesh.lesser-path',
  machines: paths.map(({ machine }) => machine),
  message: `the mesh is not using the preferred network, and may be slower: it reaches ${paths.map(({ machine, via }) => `${machine} at ${via}`).join(', ')}`,
  hint: 'check the cables, switch ports and firewalls at both ends; the mesh returns once that network is stable. If you disconnected the network on purpose, restart muster on that machine',
})

export function meshErrorToProblem(error: unknown): HostProblem {
  if (error instanceof MeshError) return error.problem
  return toolFailedError('the mesh', errorText(error)).problem
}
