/** Manages the k3s or k0s service under systemd, using `systemctl` and `journalctl`. */

import { totalmem } from 'node:os'
import { join } from 'node:path'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { ResidentShell } from '../../base/resident-shell.ts'
import { type ProgramOutcome, runProgram } from '../../base/run-program.ts'
import type { NodeRole } from '../kubernetes/binary/binary-info.ts'
import { removeManagedFile } from '../kubernetes/managed-files.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { serviceFailed } from '../kubernetes/problems/kubernetes-problems.ts'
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
export function parseMemorySettings(showOutput: string, unit: string): MemorySettings {
  const units = showOutput.split('\n\n').map(parseProperties)
  const properties = units.find((unitProperties) => unitProperties.get('Id') === unit)

  const parseBytes = (value = ''): number => Number.parseFloat(value.replace('infinity', 'Infinity'))
  const cgroupV1Limit = parseBytes(properties?.get('MemoryLimit') ?? 'infinity')
  return {
    min: parseBytes(properties?.get('MemoryMin')),
    max: Math.min(parseBytes(properties?.get('MemoryMax')), cgroupV1Limit),
  }
}

export function systemd(paths: KubernetesPaths, root: string): InitSystem {
  return new Systemd(paths, root)
}

/** The methods are documented in {@link InitSystem}. */
class Systemd implements InitSystem {
  readonly binaryInfo: InitSystem['binaryInfo']
  readonly unitMode = 0o644
  readonly #paths: KubernetesPaths
  readonly #root: string
  readonly #unitDirectory: string
  readonly #sliceDropInPath: string
  /**
   * Journal entries before this Unix time (in seconds) are ignored, so that errors from earlier runs of the service are
   * not reported as current.
   */
  #sinceSeconds = nowSeconds()
  #memoryCache: { readonly showOutput: string; readonly expiresAt: number } | null = null

  constructor(paths: KubernetesPaths, root: string) {
    this.binaryInfo = paths.binaryInfo
    this.#paths = paths
    this.#root = root
    this.#unitDirectory = join(root, 'etc/systemd/system')
    this.#sliceDropInPath = join(root, DROP_IN_DIRECTORY, SLICE_DROP_IN)
  }

  unitPath(role: NodeRole): string {
    return join(this.#unitDirectory, this.#unitName(role))
  }

  environmentPath(role: NodeRole): string {
    return environmentFilePath(this.#unitDirectory, this.binaryInfo.services[role], '.service.env')
  }

  unitText(launch: Launch): string {
    return systemdUnit(this.#settingsFor(launch))
  }

  dropIns(launch: Launch): ReturnType<InitSystem['dropIns']> {
    const settings = this.#settingsFor(launch)
    return [
      { path: this.#commandDropInPath(launch.role), text: systemdCommand(settings) },
      { path: this.#sliceDropInPath, text: systemdSlice(settings, totalmem()) },
    ]
  }

  reload(): Promise<void> {
    return systemctl(this.binaryInfo.kind, 'daemon-reload')
  }

  async status(role: NodeRole): Promise<ServiceStatus> {
    const unit = this.#unitName(role)
    const result = await systemctlShow([unit], STATUS_PROPERTIES.join())

    // Without an answer, the unit must not count as stopped, or its data could be moved while it runs.
    if (!result.ok) throw serviceFailed(this.binaryInfo.kind, `systemctl show ${unit}`, result.why)
    return parseShow(result.stdout)
  }

  start(role: NodeRole): Promise<void> {
    this.#sinceSeconds = nowSeconds()
    this.#memoryCache = null

    // Use --no-block, because systemd would otherwise wait until the server is ready.
    return systemctl(this.binaryInfo.kind, 'start', '--no-block', this.#unitName(role))
  }

  stop(role: NodeRole): Promise<void> {
    return systemctl(this.binaryInfo.kind, 'stop', this.#unitName(role))
  }

  enable(role: NodeRole): Promise<void> {
    return systemctl(this.binaryInfo.kind, 'enable', this.#unitName(role))
  }

  async disable(role: NodeRole): Promise<void> {
    for (const path of [this.#commandDropInPath(role), this.#sliceDropInPath]) await removeManagedFile(path)
    await systemctl(this.binaryInfo.kind, 'disable', this.#unitName(role))
  }

  output(role: NodeRole): Promise<string> {
    return this.#readJournal(role, OUTPUT_LINES)
  }

  async endedRun(role: NodeRole): Promise<EndedRun> {
    return parseEndedRun(await this.#readJournal(role, SEARCHED_LINES), this.#unitName(role))
  }

  /** Adjusts the memory protection of the services and the memory limit of the pods. */
  async maintain(role: NodeRole): Promise<void> {
    const services = ['muster.service', this.#unitName(role)]
    const showOutput = await this.#showMemorySettings(services)
    const settingsOf = (unit: string): MemorySettings => parseMemorySettings(showOutput, unit)

    await adjustMemoryProtection(this.#root, services, (unit) => settingsOf(unit).min)
    await limitPodMemory(this.#root, settingsOf('system.slice').min, settingsOf('kubepods.slice').max)
  }

  #unitName(role: NodeRole): string {
    return `${this.binaryInfo.services[role]}.service`
  }

  #commandDropInPath(role: NodeRole): string {
    return join(this.#root, DROP_IN_DIRECTORY, `${this.#unitName(role)}.d`, COMMAND_DROP_IN)
  }

  #settingsFor(launch: Launch): UnitSettings {
    return unitSettings(this.#paths, launch, this.environmentPath(launch.role))
  }

  async #readJournal(role: NodeRole, lines: number): Promise<string> {
    const filterFlags = [
      '--unit',
      this.#unitName(role),
      '--since',
      `@${this.#sinceSeconds}`,
      '--lines',
      `${lines}`,
    ]
    // Read the journal in reverse. With --since, journalctl 252 otherwise returns the oldest lines, not the newest.
    const formatFlags = ['--reverse', '--output', 'cat', '--no-pager', '--quiet']

    const { stdout } = await runProgram('journalctl', [...filterFlags, ...formatFlags], {
      timeoutMs: COMMAND_TIMEOUT_MS,
    })
    return stdout.split('\n').reverse().join('\n')
  }

  /** Returns the output of `systemctl show` for the memory settings of the services and slices. It is cached. */
  async #showMemorySettings(services: readonly string[]): Promise<string> {
    const cached = this.#memoryCache
    if (cached !== null && performance.now() < cached.expiresAt) return cached.showOutput

    const units = [...services, 'system.slice', 'kubepods.slice']
    const { stdout: showOutput } = await systemctlShow(units, MEMORY_PROPERTIES)
    if (showOutput !== '') {
      this.#memoryCache = { showOutput, expiresAt: performance.now() + MEMORY_SETTINGS_TTL_MS }
    }
    return showOutput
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
export function parseEndedRun(journal: string, unit: string): EndedRun {
  const runs = journal.split(new RegExp(`^${unit}: Scheduled restart job.*`, 'm'))
  const exitPattern = new RegExp(
    `^${unit}: (?:Main process exited|Failed with result|Deactivated successfully|Succeeded).*`,
    'm',
  )

  const run = runs.findLast((runOutput) => exitPattern.test(runOutput)) ?? journal
  const exitStatus = parseExitStatus(exitPattern.exec(run)?.[0] ?? '')

  // Drop systemd's own lines, except for "Failed at step", which explains why the binary could not be executed.
  const systemdLinePattern = new RegExp(
    `^${unit}: (?!Failed at step)|^(?:Start|Stopp|Failed to start).* managed by muster`,
  )
  const serviceLines = run.split('\n').filter((outputLine) => !systemdLinePattern.test(outputLine))
  return { exitStatus, output: serviceLines.slice(-OUTPUT_LINES).join('\n') }
}

/** Converts systemd's journal line about an exit into `code N` or `signal SIGNAME`, or null if it has neither. */
function parseExitStatus(line: string): string | null {
  const [, code, status, signalName] = /code=(\w+), status=(\d+)\/(\S+)/.exec(line) ?? []
  if (code !== undefined) return code === 'exited' ? `code ${status}` : `signal SIG${signalName}`

  // systemd logs no exit status if it is 0, so infer that case from the wording of the journal line. "Failed with
  // result 'protocol'" means that the process exited with 0 before it signalled readiness.
  return /successfully|Succeeded|'protocol'/.test(line) ? 'code 0' : null
}

const nowSeconds = (): number => Math.floor(Date.now() / 1_000)

const STATUS_PROPERTIES = ['LoadState', 'ActiveState', 'MainPID', 'NRestarts']
const COMMAND_TIMEOUT_MS = 120_000

/** Runs `systemctl`, and throws if it fails. Stopping or disabling a unit that does not exist is not a failure. */
async function systemctl(kind: KubernetesKind, action: string, ...args: string[]): Promise<void> {
  const result = await runProgram('systemctl', [action, ...args], { timeoutMs: COMMAND_TIMEOUT_MS })
  const isMissing = /not loaded|does not exist|No such file/.test(result.stderr)
  if (!result.ok && !((action === 'stop' || action === 'disable') && isMissing)) {
    throw serviceFailed(kind, `systemctl ${action} ${args.join(' ')}`, result.why)
  }
}

function parseProperties(text: string): Map<string, string> {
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
  const values = parseProperties(text)
  const numberOf = (name: string): number => Number(values.get(name) ?? '0') || 0
  const pid = numberOf('MainPID')
  return {
    pid: pid === 0 ? null : pid,
    isActive: ['active', 'activating', 'reloading', 'refreshing'].includes(values.get('ActiveState') ?? ''),
    restarts: numberOf('NRestarts'),
  }
}
