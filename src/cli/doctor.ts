/** Implements `muster doctor`, which checks this machine and its connections. */

import { existsSync, statSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { Command } from 'commander'
import { formatLocation } from '../config/config-error.ts'
import {
  buildOriginOptions,
  ConfigError,
  configuredHosts,
  type NodeConfig,
  readConfig,
  refuseWeakToken,
} from '../config.ts'
import { type HostProblem, isError, type ReportedProblem, withSeverity } from '../core/base/problem.ts'
import { fillingDiskProblems } from '../core/status/filling-disks.ts'
import { placeholderNameProblems } from '../core/status/name-problems.ts'
import type { StatusDocument } from '../core/status/status.ts'
import { NoDaemonError } from '../host/api/errors.ts'
import { pathText, stageText } from '../host/api/status-text.ts'
import { CHECK_NAMES, CHECKS_WHILE_RUNNING, reportCheck } from '../host/observe/preflight/checks.ts'
import {
  type CheckResult,
  checkEnvironment,
  checkRendezvous,
  notChecked,
} from '../host/observe/preflight/environment.ts'
import { checkFirewalls } from '../host/observe/preflight/firewall/firewall.ts'
import { checkKubernetesBinary } from '../host/observe/preflight/kubernetes-binary.ts'
import { checkDuplicateAddresses, checkRoutes } from '../host/observe/preflight/lan.ts'
import { checkListenAddresses } from '../host/observe/preflight/listen-addresses.ts'
import { meshTrafficProblems } from '../host/observe/preflight/mesh-traffic.ts'
import { missingDiskProblem } from '../host/observe/preflight/state-disks.ts'
import { noexecProblems, readOnlyEtcProblems, usedDisks } from '../host/observe/preflight/storage.ts'
import { nodeName } from '../host/state/identity/claim.ts'
import {
  type ConfigOption,
  type Context,
  type JsonOption,
  type SocketOption,
  withConfig,
  withJson,
  withSocket,
} from './framework/context.ts'
import { EXIT } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { sanitizeDeep } from './terminal/sanitize.ts'
import { type Terminal, wrapText } from './terminal/terminal.ts'

const HELP = `
The checks cover the configuration, token, required programs, kernel, clock, watchdog, address ranges, ports, disks,
IP addresses, routes, firewalls, and whether the hosts in \`discovery.peers\` and \`discovery.rendezvous\` are reachable. If the
daemon is running, they also cover the cluster, the other machines' clocks, and the network path to and from each machine.
\`??\` marks a check that could not be made.

Exit codes: 0 no errors, 1 there are errors, 2 usage error. JSON output: {"ok", "checks": [{"name", "about",
"problems": [{"code", "severity", "message", "hint"}]}]}.

Examples:
  muster doctor
  muster doctor --config new.yaml && muster up --config new.yaml`

/** Whether muster's WireGuard interface exists. It keeps its UDP port open even while the daemon is stopped. */
const hasMeshInterface = ({ interfaceName }: NodeConfig): boolean =>
  existsSync(join('/sys/class/net', interfaceName))

export function addDoctor(program: Command, context: Context): void {
  withSocket(withConfig(withJson(program.command('doctor'))))
    .helpGroup(HELP_GROUPS.repair)
    .summary('check this machine and suggest fixes')
    .description('Checks this machine for problems, and suggests a fix for each.')
    .addHelpText('after', HELP)
    .action((options: ConfigOption & JsonOption & SocketOption) => doctor(options, context))
}

async function doctor(options: ConfigOption & JsonOption & SocketOption, context: Context): Promise<void> {
  const { io, terminal, print, printJson, setExitCode } = context
  const status = await context
    .connect(options)
    .status()
    .catch((error: unknown) => {
      // An unreachable daemon is an error only if the user named it with --socket.
      if (error instanceof NoDaemonError && options.socket === undefined) return null
      throw error
    })

  const { config, checked: configChecks } = checkConfiguration(options.config ?? [], status !== null, io.env)
  const hostChecks = config === null ? [] : await machineChecks(config, status !== null)
  const isLocalDaemon = status !== null && options.socket === undefined
  const unreadFileChecks = isLocalDaemon && config !== null ? changedFilesCheck(config) : []
  const clusterResults = status === null ? [stoppedDaemonCheck(config)] : await clusterChecks(status)
  const checks = [...configChecks, ...unreadFileChecks, ...hostChecks, ...clusterResults]

  const isOk = !checks.some(({ problems }) => problems.some(isError))
  if (options.json) {
    printJson({
      ok: isOk,
      checks: checks.map((check) => ({ ...check, problems: check.problems.map(withSeverity) })),
    })
  } else {
    print(
      sanitizeDeep(checks)
        .flatMap((check) => formatCheck(check, terminal))
        .join('\n'),
    )
  }

  if (!isOk) setExitCode(EXIT.failed)
}

function checkConfiguration(
  files: readonly string[],
  mayBeMember: boolean,
  env: Readonly<Record<string, string | undefined>>,
): { readonly config: NodeConfig | null; readonly checked: readonly CheckResult[] } {
  const name = 'configuration'
  try {
    const config = readConfig({ files, env, flags: {}, mayBeMember })
    if (!mayBeMember) refuseWeakToken(config)
    const problems = config.warnings.filter(({ code }) => !isTokenProblem(code))
    if (mayBeMember) problems.push(...config.optionalFiles.problems())
    return { config, checked: [{ name, about: config.sources.join(', '), problems }] }
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const problems = error.faults.map((issue): HostProblem => {
      const message = [formatLocation(issue), issue.message].filter((part) => part !== '').join(': ')
      return { code: 'config.fault', message, hint: issue.hint }
    })
    return { config: null, checked: [{ name, about: '', problems }] }
  }
}

/** Reports configuration files that changed after the daemon started. The socket's mtime gives the start time. */
function changedFilesCheck({ sources, socketPath }: NodeConfig): CheckResult[] {
  const readModifiedTime = (path: string): number => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
  const startedAt = readModifiedTime(socketPath)
  const changedFiles = sources.filter((file) => startedAt > 0 && readModifiedTime(file) > startedAt)
  if (changedFiles.length === 0) return []

  const problem: HostProblem = {
    code: 'config.unread',
    message: `${changedFiles.join(', ')} changed after the daemon started, and the daemon has not read the changes yet`,
    hint: 'to apply per-machine settings, run `systemctl restart muster` (Kubernetes keeps running). To apply cluster-wide settings, run `muster config apply FILE`',
  }
  return [{ name: 'daemon', about: '', problems: [problem] }]
}

async function mountCheck(config: NodeConfig): Promise<CheckResult> {
  const machine = { ...config, cluster: config.settings.cluster }
  const disks = await usedDisks(machine)
  const problems = [
    missingDiskProblem(config) ?? [],
    noexecProblems(machine),
    readOnlyEtcProblems(machine),
    fillingDiskProblems(disks, machine.cluster.distribution),
  ].flat()

  if (disks.length === 0) return { ...notChecked('mounts', 'muster finds no writable disk'), problems }
  return { name: 'mounts', about: '', problems }
}

const hostNameCheck = (): CheckResult => ({
  name: 'host name',
  about: hostname(),
  problems: placeholderNameProblems(nodeName(hostname())),
})

const isTokenProblem = (code: string): boolean => code.includes('token')

/** Describes the token without revealing its secret. */
function tokenCheck({ token, settings, warnings }: NodeConfig): CheckResult {
  const { network, expect } = settings
  const pin = token.pin === null ? '' : `, pinned to cluster ${token.pin.slice(0, 12)}`
  return {
    name: 'token',
    about: `network ${network}, ${expect} machine${expect === 1 ? '' : 's'} expected${pin}`,
    problems: warnings.filter(({ code }) => isTokenProblem(code)),
  }
}

async function machineChecks(config: NodeConfig, isRunning: boolean): Promise<CheckResult[]> {
  const { cluster, serverPreference } = config.settings
  const machine = {
    ...config,
    cluster,
    mayServe: serverPreference !== 'never',
    hosts: configuredHosts(config),
  }

  const checkNames = isRunning || hasMeshInterface(config) ? CHECKS_WHILE_RUNNING : CHECK_NAMES
  const checks = [tokenCheck(config), await mountCheck(config)]
  checks.push(...(await Promise.all(checkNames.map((name) => reportCheck(name, machine)))))
  if (!isRunning) {
    // A k3s on a noexec mount would be reported as a broken binary.
    const canRun = !noexecProblems(machine).some(isError)
    if (canRun) checks.push(...(await checkKubernetesBinary(config)))
    const otherListeners = [
      { ...config.dashboard, key: 'page.port' },
      { ...config.remote, key: 'remote.port' },
    ]
    checks.push(await checkListenAddresses(config.listen, otherListeners), hostNameCheck())
  }

  return checks.concat(
    await checkDuplicateAddresses(config.listen),
    await checkRoutes(config.listen),
    await checkFirewalls(machine),
    // A running daemon already reports whether the configured peers are reachable.
    await checkEnvironment({ cluster, peers: isRunning ? [] : config.discovery.peers }),
    await checkRendezvous({ ...config.discovery, ...buildOriginOptions(config) }),
  )
}

function stoppedDaemonCheck(config: NodeConfig | null): CheckResult {
  const check = notChecked('cluster', 'muster is not running')
  if (config === null || !existsSync(join(config.stateDirectory, 'state'))) return check

  const problem: HostProblem = {
    code: `node.no-daemon.${nodeName(hostname())}`,
    message: 'muster has run on this machine, but is stopped now',
    hint: 'run `systemctl start muster`',
  }
  return { ...check, problems: [problem] }
}

/** Converts the cluster's problems to check results: one for the connection to each machine, and one for the rest. */
async function clusterChecks(status: StatusDocument): Promise<CheckResult[]> {
  const { nodes, cluster } = status
  const problems: ReportedProblem[] = [...(await meshTrafficProblems(status)), ...status.problems]

  const peers = nodes.filter(({ path, role }) => path !== 'self' && role !== 'pending')
  const pathChecks = peers.map((node): CheckResult => {
    const { name, path, alive } = node

    const concernsNode = ({ code, machines = [] }: ReportedProblem): boolean =>
      code.endsWith(`.${name}`) || machines.includes(name)

    const route = node.relay === undefined ? PATH_DESCRIPTIONS[path] : pathText(node)
    const about = alive ? route : stageText(node) || 'unreachable'
    return {
      name: `way to ${name}`,
      about,
      problems: problems.filter(concernsNode),
      ...(alive ? {} : { untested: true }),
    }
  })

  const otherProblems = problems.filter(
    (problem) => !pathChecks.some((check) => check.problems.includes(problem)),
  )
  return [...pathChecks, { name: 'cluster', about: cluster.state, problems: otherProblems }]
}

const PATH_DESCRIPTIONS: Readonly<Record<StatusDocument['nodes'][number]['path'], string>> = {
  self: '',
  direct: 'direct, by UDP in both directions',
  relayed: 'through another machine, because UDP does not pass directly',
  none: 'only TCP, no path in the mesh',
}

/** Prints a chain of commands one per line, because wrapped commands cannot be pasted. */
function hintLines({ hint, commands }: ReportedProblem, { width }: Terminal): string[] {
  if (commands === undefined) return hint === '' ? [] : wrapText('      hint: ', hint, width)
  return ['      hint: run these commands as root:', ...commands.map((command) => `        ${command}`)]
}

function formatCheck({ name, about, problems, untested }: CheckResult, terminal: Terminal): string[] {
  const isOk = !problems.some(isError)
  const passMarker = untested ? terminal.warn('??') : terminal.good('ok')
  const heading = `${isOk ? passMarker : terminal.bad('no')}  ${name}`

  return [
    about === '' ? heading : `${heading}: ${about}`,
    ...problems.flatMap((problem) => {
      const { severity, message } = withSeverity(problem)
      const paint = { error: terminal.bad, warning: terminal.warn, info: terminal.strong }[severity]
      return [
        ...wrapText(`    ${paint(`${severity}:`)} `, message, terminal.width),
        ...hintLines(problem, terminal),
      ]
    }),
  ]
}
