/** Defines the checks that only `muster doctor` runs. They never delay cluster bootstrap. */

import { existsSync, globSync } from 'node:fs'
import { release } from 'node:os'
import { join } from 'node:path'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { HostProblem, ReportedProblem } from '../../../core/base/problem.ts'
import { type ClusterSettings, isKubernetes } from '../../../core/base/settings.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import { isBusyBox } from '../../base/system/busybox.ts'
import { installHint } from '../../base/system/packages.ts'
import type { EtcdArchives } from '../../distribution/etcd/release.ts'
import { ownerK3sSettings } from '../../distribution/k3s/drop-ins.ts'
import { K3S_CONFIG_PATH } from '../../distribution/k3s/paths.ts'
import { noCgroups } from '../../distribution/kubernetes/problems/kubernetes-problems.ts'
import { parseAddress } from '../../net/p2p/addresses/addresses.ts'
import type { KnownHost } from '../../net/ranges/known-hosts.ts'
import { probeTcp } from '../../net/reachability.ts'
import { kubernetesModuleProblems } from './kernel-module.ts'

export interface CheckResult<Problem = ReportedProblem> {
  readonly name: string
  /** What the check found or looked at, such as the kernel release, or why it could not run. It may be empty. */
  readonly about: string
  /** Set if the check could not run, so that having no problems proves nothing. */
  readonly untested?: true
  readonly problems: readonly Problem[]
}

export const notChecked = (name: string, reason: string): CheckResult<never> => ({
  name,
  about: `not checked, because ${reason}`,
  untested: true,
  problems: [],
})

export interface EnvironmentOptions extends Pick<PreflightConfig, 'cluster'> {
  readonly peers: readonly string[]
}

export interface KernelFiles {
  readonly root: string
  readonly now: () => number
}

const HOST_KERNEL_FILES: KernelFiles = { root: '/', now: Date.now }

export async function checkEnvironment(
  { cluster, peers }: EnvironmentOptions,
  { root, now }: KernelFiles = HOST_KERNEL_FILES,
): Promise<CheckResult[]> {
  const moduleProblems = isKubernetes(cluster.distribution) ? await kubernetesModuleProblems(root) : []
  const kernel = {
    name: 'kernel',
    about: release(),
    problems: [...kernelProblems(cluster, root), ...moduleProblems],
  }
  const isKernelUnknown = isKubernetes(cluster.distribution) && readCgroupControllers(root) === null

  return [
    isKernelUnknown ? { ...kernel, untested: true } : kernel,
    { name: 'clock', about: new Date(now()).toISOString(), problems: clockProblems(root, now()) },
    ...checkWatchdog(root),
    ...(isKubernetes(cluster.distribution)
      ? [...checkSelinux(cluster, root), ...(await checkBusyBox(root))]
      : []),
    ...(await Promise.all(peers.map(checkPeer))),
  ]
}

/** The cgroup controllers without which the kubelet exits at startup. */
const REQUIRED_CGROUP_CONTROLLERS = ['cpu', 'cpuset', 'memory', 'pids']

function kernelProblems({ distribution: kind }: PreflightConfig['cluster'], root: string): HostProblem[] {
  if (!isKubernetes(kind)) return []
  const enabledControllers = readCgroupControllers(root)
  const missing =
    enabledControllers === null
      ? []
      : REQUIRED_CGROUP_CONTROLLERS.filter((name) => !enabledControllers.includes(name))
  return missing.length === 0
    ? []
    : [noCgroups(kind, `the kubelet needs cgroup controllers that are not enabled: ${missing.join(', ')}`)]
}

function readCgroupControllers(root: string): readonly string[] | null {
  const unified = readTextOrNull(join(root, 'sys/fs/cgroup/cgroup.controllers'))
  if (unified !== null) return unified.trim().split(/\s+/)

  // Fall back to cgroup v1. The columns of /proc/cgroups are name, hierarchy, num_cgroups and enabled.
  const lines = readTextOrNull(join(root, 'proc/cgroups'))?.split('\n') ?? null
  return (
    lines
      ?.map((line) => line.split('\t'))
      .flatMap(([name, , , enabled]) => (enabled === '1' && name ? [name] : [])) ?? null
  )
}

/** A system clock before this date is certainly wrong, as on a machine without an RTC battery that boots in 1970. */
const EARLIEST_PLAUSIBLE_TIME = Date.UTC(2026, 0, 1)

function clockProblems(root: string, now: number): HostProblem[] {
  const hint =
    'certificates cannot be validated while the clock is wrong: run `timedatectl set-ntp true`, and allow outgoing 123/udp'
  if (now < EARLIEST_PLAUSIBLE_TIME) {
    const message = `the clock says ${new Date(now).toISOString()}, which is far in the past`
    return [{ code: 'clock.past', message, hint }]
  }

  // systemd-timesyncd creates this directory at startup, and the file `synchronized` after the first NTP sync.
  const timesync = join(root, 'run/systemd/timesync')
  if (!existsSync(timesync) || existsSync(join(timesync, 'synchronized'))) return []
  const message = 'no time server has set the clock yet'
  return [{ code: 'clock.unset', message, hint }]
}

function checkSelinux({ distribution: kind, k3s }: ClusterSettings, root: string): CheckResult[] {
  if (readTextOrNull(join(root, 'sys/fs/selinux/enforce'))?.trim() !== '1') return []

  const isEnabled = (['server', 'agent'] as const).every((role) =>
    ownerK3sSettings(k3s, role, join(root, K3S_CONFIG_PATH)).isOn('selinux'),
  )
  const problem: HostProblem = {
    code: 'selinux.unconfined',
    message: `SELinux is enforcing, but by default ${kind} does not use it to separate pods from each other and from the host`,
    hint:
      kind === 'k3s'
        ? 'if you need that separation, install k3s as /usr/local/bin/k3s with the policy k3s-selinux, and add `--selinux` to distribution.args and distribution.agent.args'
        : 'if you need that separation, follow the SELinux page of the k0s documentation',
  }
  return [{ name: 'SELinux', about: 'enforcing', problems: isEnabled ? [] : [problem] }]
}

/** The binaries of which volume backups need the full version instead of BusyBox's, by package. */
const REQUIRED_FULL_BINARIES = {
  coreutils: ['rm', 'du', 'sync'],
  findutils: ['find', 'xargs'],
  'util-linux': ['setpriv', 'ionice', 'unshare'],
}

async function checkBusyBox(root: string): Promise<CheckResult[]> {
  const packageByBinary = new Map<string, string>()
  for (const [packageName, binaries] of Object.entries(REQUIRED_FULL_BINARIES)) {
    for (const binary of binaries) if (await isBusyBox(binary)) packageByBinary.set(binary, packageName)
  }
  if (packageByBinary.size === 0) return []

  const problem: HostProblem = {
    code: 'programs.busybox',
    message: `volume backups do not work with BusyBox’s ${[...packageByBinary.keys()].join(', ')}`,
    hint: installHint([...new Set(packageByBinary.values())], root),
  }
  return [{ name: 'BusyBox', about: '', problems: [problem] }]
}

/** Matches devices that are not hardware watchdogs: softdog, and Intel AMT, which only raises an alert. */
const NON_HARDWARE_WATCHDOG = /^(Software Watchdog|iamt_wdt)$/

function checkWatchdog(root: string): CheckResult[] {
  if (!existsSync(join(root, 'sys/class'))) return []

  const watchdogs = globSync(join(root, 'sys/class/watchdog/watchdog*')).map((directory) => {
    const readAttribute = (name: string): string | null =>
      readTextOrNull(join(directory, name))?.trim() ?? null

    // Some kernels do not expose a watchdog's name and state in sysfs. Assume that such a watchdog is active.
    return { name: readAttribute('identity') ?? 'unknown', isOn: readAttribute('state') !== 'inactive' }
  })

  const hardwareWatchdogs = watchdogs.filter(({ name }) => !NON_HARDWARE_WATCHDOG.test(name))
  const activeWatchdog = [...hardwareWatchdogs, ...watchdogs].find(({ isOn }) => isOn)

  const noWatchdogProblem: HostProblem = {
    code: 'watchdog.none',
    message: `this machine has no hardware watchdog: if ${activeWatchdog === undefined ? 'it hangs' : 'its kernel freezes'}, you must power-cycle it`,
    hint: 'look for a watchdog in the firmware’s settings ("TCO", "WDAT"); on a virtual machine, add a watchdog device such as i6300esb',
  }
  const unusedWatchdogProblem: HostProblem = {
    code: 'watchdog.off',
    message: `nothing uses the watchdog ${hardwareWatchdogs[0]?.name}, so you must power-cycle this machine if it hangs`,
    hint: 'set `RuntimeWatchdogSec=2min` in /etc/systemd/system.conf, then run `systemctl daemon-reexec`',
  }

  const problem = hardwareWatchdogs.length === 0 ? noWatchdogProblem : unusedWatchdogProblem
  const problems = hardwareWatchdogs.some(({ isOn }) => isOn) ? [] : [problem]
  return [{ name: 'watchdog', about: activeWatchdog?.name ?? '', problems }]
}

/** Probes a peer's TCP port. The UDP port is not probed here, because that needs a muster daemon on both machines. */
async function checkPeer(text: string): Promise<CheckResult> {
  const { host, port } = toHostAndPort(parseAddress(text))
  const name = `way to ${text}`

  const answer = await probeTcp(host, port)
  if (answer === 'open') return { name, about: `${port}/tcp answers`, problems: [] }
  if (answer === 'refused') {
    return {
      name,
      about: `${port}/tcp refuses connections: muster is not running there yet, or a router does not forward the port`,
      problems: [],
    }
  }

  const problem: HostProblem = {
    code: 'peer.unanswered',
    message: `cannot connect to the peer ${host} on ${port}/tcp`,
    hint: `check that the peer is running; in both machines’ firewalls, open ${port}/tcp and the mesh UDP port (see \`muster --help\`)`,
  }
  return { name, about: '', problems: [problem] }
}

export async function checkRendezvous(options: {
  readonly rendezvous: readonly string[]
  readonly rendezvousProtocol: string
  readonly env: Variables
}): Promise<CheckResult[]> {
  if (options.rendezvous.length === 0) return []

  const { testRendezvous } = await import('../../net/rendezvous/dht-visit.ts')
  const statuses = await testRendezvous(options.rendezvous, options.rendezvousProtocol, options.env)
  return statuses.map(({ address, failure, observedIp }) => {
    const name = `way to ${address}`
    if (failure === null) {
      return {
        name,
        about: `the rendezvous answers, and sees this machine at ${observedIp}`,
        problems: [],
      }
    }
    const problem: HostProblem = {
      code: 'rendezvous.shut',
      severity: 'warning',
      message: `no rendezvous server responds at this address: ${failure}`,
      hint: 'correct the address under muster.discovery.rendezvous, or allow connections to the server’s port in the firewall',
    }
    return { name, about: '', problems: [problem] }
  })
}

function toHostAndPort(address: Multiaddr): { readonly host: string; readonly port: number } {
  const [host, tcp] = address.getComponents()
  return { host: host?.value ?? '', port: Number(tcp?.value) }
}

export interface PreflightConfig {
  readonly cluster: ClusterSettings
  readonly etcd: EtcdArchives
  readonly stateDirectory: string
  readonly interfaceName: string
  readonly k3s: { readonly dataDirectory: string | null }
  /** The UDP port of the WireGuard mesh. */
  readonly meshPort: number
  readonly mayServe: boolean
  readonly settings?: { readonly allowEphemeral: boolean }
  readonly backups?: { readonly folder: string | null; readonly refusesVolatileFolder?: boolean }
  /** The hosts that muster's configuration names, which the cluster's IP ranges must not contain. */
  readonly hosts?: readonly KnownHost[]
  readonly root?: string
}
