/** Detects missing kernel modules. */
import { existsSync } from 'node:fs'
import { release } from 'node:os'
import type { HostProblem } from '../../../core/base/problem.ts'
import { runProgram } from '../../base/run-program.ts'
import { iptablesBackEnds, isKernelModuleMissing } from '../../base/system/kernel-modules.ts'
import { distributionIds } from '../../base/system/packages.ts'
import { legacyIptables } from '../../distribution/kubernetes/problems/kubernetes-problems.ts'
import { TOOL_TIMEOUT_MS } from '../../net/mesh/mesh-timing.ts'
import { toolEnvironment } from '../../net/mesh/network-tools.ts'

/**
 * Tests for kernel WireGuard by creating an interface in a temporary network namespace. Module lists are not enough,
 * because containers and small virtual machines often have none.
 */
export async function isKernelWireguardMissing(): Promise<boolean> {
  if (existsSync('/sys/module/wireguard')) return false

  const rootMappingArgs = process.getuid?.() === 0 ? [] : ['--map-root-user']
  const addInterfaceArgs = ['ip', 'link', 'add', 'dev', 'probe', 'type', 'wireguard']
  const options = {
    env: toolEnvironment(),
    isEnvWhole: true,
    timeoutMs: TOOL_TIMEOUT_MS,
  } as const
  const { ok, stderr } = await runProgram(
    'unshare',
    [...rootMappingArgs, '--net', ...addInterfaceArgs],
    options,
  )
  if (ok) return false

  const isUnknownDeviceType = /Unknown device type|RTNETLINK answers: (?:Operation n|N)ot supported/.test(
    stderr,
  )
  return isUnknownDeviceType || isKernelModuleMissing('wireguard')
}

/** The modules for containers, the pod network, and the iptables rules of Services and network policies. */
const KUBERNETES_MODULES =
  'overlay veth bridge br_netfilter nf_conntrack nf_nat xt_addrtype xt_comment xt_conntrack xt_mark xt_multiport xt_nat xt_statistic ip_set'.split(
    ' ',
  )

export async function kubernetesModuleProblems(root: string): Promise<HostProblem[]> {
  const missing = KUBERNETES_MODULES.filter((name) => isKernelModuleMissing(name, root))
  const backEnds = iptablesBackEnds(root)
  if (backEnds.length === 0) missing.push('nft_compat')
  if (missing.length === 0) return backEnds.includes('legacy') ? [] : await legacyIptablesProblems(root)

  const message = `this kernel lacks modules that Kubernetes needs: ${missing.join(', ')}`
  // If only ip_set is missing, k3s runs but enforces no network policies.
  const severity = missing.join() === 'ip_set' ? 'warning' : 'error'
  return [{ code: 'kernel.modules-missing', severity, message, hint: modulesHint(root) }]
}

/** k3s prefers the machine's iptables to its own. */
async function legacyIptablesProblems(root: string): Promise<HostProblem[]> {
  const { stdout } = await runProgram('iptables', ['--version'], { timeoutMs: TOOL_TIMEOUT_MS })
  return stdout.includes('(legacy)') ? [legacyIptables(stdout, root)] : []
}

/** Names the package that has the running kernel's optional modules. */
export function modulesHint(root = '/'): string {
  const ids = distributionIds(root)
  if (/rhel|fedora|centos/.test(ids)) return `run \`dnf install kernel-modules-extra-${release()}\``
  if (ids.includes('ubuntu')) return `run \`apt-get install linux-modules-extra-${release()}\``
  if (ids.includes('debian')) return `run \`apt-get install --reinstall linux-image-${release()}\``
  if (ids.includes('suse')) return 'replace the package kernel-default-base with kernel-default, and reboot'
  return `install the package with all modules of kernel ${release()}`
}
