/** Manages the k3s or k0s service under systemd, using `systemctl` and `journalctl`. */
import { rm } from 'node:fs/promises'
import { totalmem } from 'node:os'
import { join } from 'node:path'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { ResidentShell } from '../../base/resident-shell.ts'
import { type ProgramOutcome, runProgram } from '../../base/run-program.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { serviceFailed } from '../kubernetes/problems/kubernetes-problems.ts'
import type { NodeRole } from '../kubernetes/program/program-info.ts'
import { type EndedRun, environmentFilePath, type InitSystem, type ServiceStatus } from './managed-service.ts'
import { adjustMemoryProtection } from './memory-protection.ts'
import { limitPodMemory } from './pod-memory-limit.ts'
import type { Launch } from './service.ts'
import { systemdCommand, systemdSlice, systemdUnit, type UnitSettings, unitSettings } from './unit.ts'

/**
 * The directory for the systemd drop-in that enforces muster's command line for k3s or k0s. It is under /run, so that a
 * reboot removes the drop-in. The drop-in's name sorts last, so that it takes precedence over the override.conf in
 * which Kairos' own provider sets different k3s arguments.
 */
const DROP_IN_DIRECTORY = 'run/systemd/system'
const COMMAND_DROP_IN = 'zz-muster.conf'
/** This name sorts first, so that the user's drop-ins override it. */
const SLICE_DROP_IN = 'system.slice.d/00-muster.conf'

const shell = new ResidentShell()

function systemctlShow(units: readonly string[], properties: string): Promise<ProgramOutcome> {
  const args = ['show', ...units, `--property=${properties}`]
  return shell.run('systemctl', args, { ...process.env }, COMMAND_TIMEOUT_MS)
}

/** A unit's memory protection and limit in bytes. They are NaN if systemd did not report them. */
export interface MemorySettings {
  readonly min: number
  readonly max: number
}

/** `MemoryLimit` is the name of `MemoryMax` on cgroup v1. */
const MEMORY_PROPERTIES = 'Id,MemoryMin,MemoryMax,MemoryLimit'
/** How long systemd's memory settings are cached. They rarely change, and querying costs more than applying them. */
const MEMORY_SETTINGS_TTL_MS = 60_000

/** Finds a unit in the output of `systemctl show`, which has one paragraph for each unit. */
export function memorySettingsIn(showOutput: string, unit: string): MemorySettings {
  const units = showOutput.split('\n\n').map(propertiesIn)
  const properties = units.find((unitProperties) => unitProperties.get('Id') === unit)

  const parseBytes = (value = ''): number => Number.parseFloat(value.replace('infinity', 'Infinity'))
  const cgroupV1Limit = parseBytes(properties?.get('MemoryLimit') ?? 'infinity')
  return {
    min: parseBytes(properties?.get('MemoryMin')),
    max: Math.min(parseBytes(properties?.get('MemoryMax')), cgroupV1Limit),
  }
}

export function systemd(paths: KubernetesPaths, root: string): InitSystem {
  const { program } = paths
  const { kind } = program
  const directory = join(root, 'etc/systemd/system')

  const environmentPath = (role: NodeRole): string =>
    environmentFilePath(directory, program.services[role], '.service.env')

  const unitName = (role: NodeRole): string => `${program.services[role]}.service`
  // Journal entries before this Unix time (in seconds) are ignored, so that errors from earlier runs of the service are
  // not reported as current.
  let sinceSeconds = nowSeconds()

  const dropInPath = (role: NodeRole): string =>
    join(root, DROP_IN_DIRECTORY, `${unitName(role)}.d`, COMMAND_DROP_IN)
  const sliceDropIn = join(root, DROP_IN_DIRECTORY, SLICE_DROP_IN)
  const settingsFor = (launch: Launch): UnitSettings =>
    unitSettings(paths, launch, environmentPath(launch.role))

  const readJournal = async (role: NodeRole, lines: number): Promise<string> => {
    const filterFlags = ['--unit', unitName(role), '--since', `@${sinceSeconds}`, '--lines', `${lines}`]
    // Read the journal in reverse. With --since, journalctl 252 otherwise returns the oldest lines, not the newest.
    const formatFlags = ['--reverse', '--output', 'cat', '--no-pager', '--quiet']
    const { stdout } = await runProgram('journalctl', [...filterFlags, ...formatFlags], {
      timeoutMs: COMMAND_TIMEOUT_MS,
    })
    return stdout.split('\n').reverse().join('\n')
  }

  let memoryCache: { readonly shown: string; readonly expiresAt: number } | null = null

  const showMemory = async (services: readonly string[]): Promise<string> => {
    if (memoryCache !== null && performance.now() < memoryCache.expiresAt) return memoryCache.shown
    const { stdout: showOutput } = await systemctlShow(
      [...services, 'system.slice', 'kubepods.slice'],
      MEMORY_PROPERTIES,
    )
    if (showOutput !== '')
      memoryCache = { shown: showOutput, expiresAt: performance.now() + MEMORY_SETTINGS_TTL_MS }
    return showOutput
  }

  return {
    program,
    unitPath: (role) => join(directory, unitName(role)),
    environmentPath,
    unitMode: 0o644,
    unitText: (launch) => systemdUnit(settingsFor(launch)),
    dropIns: (launch) => [
      { path: dropInPath(launch.role), text: systemdCommand(settingsFor(launch)) },
      { path: sliceDropIn, text: systemdSlice(settingsFor(launch), totalmem()) },
    ],
    reload: () => systemctl(kind, 'daemon-reload'),
    async status(role) {
      const result = await systemctlShow([unitName(role)], STATUS_PROPERTIES.join())
      // Without an answer, the unit must not count as stopped, or its data could be moved while it runs.
      if (!result.ok) throw serviceFailed(kind, `systemctl show ${unitName(role)}`, result.why)
      return parseShow(result.stdout)
    },
    // Use --no-block, because systemd would otherwise wait until the server is ready.
    start(role) {
      sinceSeconds = nowSeconds()
      memoryCache = null
      return systemctl(kind, 'start', '--no-block', unitName(role))
    },
    stop: (role) => systemctl(kind, 'stop', unitName(role)),
    enable: (role) => systemctl(kind, 'enable', unitName(role)),
    async disable(role) {
      for (const path of [dropInPath(role), sliceDropIn]) await rm(path, { force: true })
      await systemctl(kind, 'disable', unitName(role))
    },
    output: (role) => readJournal(role, OUTPUT_LINES),
    endedRun: async (role) => endedRunIn(await readJournal(role, SEARCHED_LINES), unitName(role)),
    async maintain(role) {
      const services = ['muster.service', unitName(role)]
      const showOutput = await showMemory(services)
      const settings = (name: string): MemorySettings => memorySettingsIn(showOutput, name)
      await adjustMemoryProtection(root, services, (name) => settings(name).min)
      await limitPodMemory(root, settings('system.slice').min, settings('kubepods.slice').max)
    },
  }
}

/** The maximum number of journal lines that are analysed for one run of the service. */
const OUTPUT_LINES = 200
/**
 * How many journal lines are searched for the service's last exit. The limit is high, because a restarted k3s logs a
 * thousand lines within seconds.
 */
const SEARCHED_LINES = 3_000

/** Extracts the last exit status and its output from the journal, because `systemctl show` loses it on a restart. */
export function endedRunIn(journal: string, unit: string): EndedRun {
  const runs = journal.split(new RegExp(`^${unit}: Scheduled restart job.*`, 'm'))
  const exitPattern = new RegExp(
    `^${unit}: (?:Main process exited|Failed with result|Deactivated successfully|Succeeded).*`,
    'm',
  )

  const run = runs.findLast((runOutput) => exitPattern.test(runOutput)) ?? journal
  const line = exitPattern.exec(run)?.[0] ?? ''
  const [, code, status, name] = /code=(\w+), status=(\d+)\/(\S+)/.exec(line) ?? []

  // systemd logs no exit status if it is 0, so infer that case from the wording of the journal line. "Failed with
  // result 'protocol'" means that the process exited with 0 before it signalled readiness.
  const cleanExitStatus = /successfully|Succeeded|'protocol'/.test(line) ? 'code 0' : null
  const exitStatus =
    code === undefined ? cleanExitStatus : code === 'exited' ? `code ${status}` : `signal SIG${name}`

  // Drop systemd's own lines, except for "Failed at step", which explains why the binary could not be executed.
  const systemdLinePattern = new RegExp(
    `^${unit}: (?!Failed at step)|^(?:Start|Stopp|Failed to start).* managed by muster`,
  )
  const serviceLines = run.split('\n').filter((outputLine) => !systemdLinePattern.test(outputLine))
  return { how: exitStatus, output: serviceLines.slice(-OUTPUT_LINES).join('\n') }
}

const nowSeconds = (): number => Math.floor(Date.now() / 1_000)

const STATUS_PROPERTIES = ['LoadState', 'ActiveState', 'MainPID', 'NRestarts']
const COMMAND_TIMEOUT_MS = 120_000

async function systemctl(kind: KubernetesKind, action: string, ...args: string[]): Promise<void> {
  const result = await runProgram('systemctl', [action, ...args], { timeoutMs: COMMAND_TIMEOUT_MS })
  const isMissing = /not loaded|does not exist|No such file/.test(result.stderr)
  if (!result.ok && !((action === 'stop' || action === 'disable') && isMissing)) {
    throw serviceFailed(kind, `systemctl ${action} ${args.join(' ')}`, result.why)
  }
}

function propertiesIn(text: string): Map<string, string> {
  return new Map(
    text.split('\n').flatMap((line) => {
      const separatorIndex = line.indexOf('=')
      return separatorIndex < 1
        ? []
        : [[line.slice(0, separatorIndex), line.slice(separatorIndex + 1)] as const]
    }),
  )
}

export function parseShow(text: string): ServiceStatus {
  const values = propertiesIn(text)
  const numberOf = (name: string): number => Number(values.get(name) ?? '0') || 0
  const pid = numberOf('MainPID')
  return {
    pid: pid === 0 ? null : pid,
    isActive: ['active', 'activating', 'reloading', 'refreshing'].includes(values.get('ActiveState') ?? ''),
    restarts: numberOf('NRestarts'),
  }
}
