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
const DROP_INS = 'run/systemd/system'
const LAST_NAME = 'zz-muster.conf'
/** This name sorts first, so that the user's drop-ins override it. */
const SLICE_DROP_IN = 'system.slice.d/00-muster.conf'

const shell = new ResidentShell()

function show(units: readonly string[], properties: string): Promise<ProgramOutcome> {
  const args = ['show', ...units, `--property=${properties}`]
  return shell.run('systemctl', args, { ...process.env }, TOOL_MS)
}

/** A unit's memory protection and limit in bytes. They are NaN if systemd did not report them. */
export interface MemorySettings {
  readonly min: number
  readonly max: number
}

/** `MemoryLimit` is the name of `MemoryMax` on cgroup v1. */
const MEMORY_PROPERTIES = 'Id,MemoryMin,MemoryMax,MemoryLimit'
/** How long systemd's memory settings are cached. They rarely change, and asking for them costs more than applying them. */
const MEMORY_SETTINGS_MS = 60_000

/** Finds a unit in the output of `systemctl show`, which has one paragraph for each unit. */
export function memorySettingsIn(shown: string, unit: string): MemorySettings {
  const units = shown.split('\n\n').map(propertiesIn)
  const properties = units.find((each) => each.get('Id') === unit)
  const bytes = (value = ''): number => Number.parseFloat(value.replace('infinity', 'Infinity'))
  const oldLimit = bytes(properties?.get('MemoryLimit') ?? 'infinity')
  return {
    min: bytes(properties?.get('MemoryMin')),
    max: Math.min(bytes(properties?.get('MemoryMax')), oldLimit),
  }
}

export function systemd(paths: KubernetesPaths, root: string): InitSystem {
  const { program } = paths
  const { kind } = program
  const directory = join(root, 'etc/systemd/system')

  const environmentPath = (role: NodeRole): string =>
    environmentFilePath(directory, program.services[role], '.service.env')

  const unit = (role: NodeRole): string => `${program.services[role]}.service`
  // Journal entries before this Unix time (in seconds) are ignored, so that errors from earlier runs of the service are
  // not reported as current.
  let sinceS = nowS()
  const dropIn = (role: NodeRole): string => join(root, DROP_INS, `${unit(role)}.d`, LAST_NAME)
  const sliceDropIn = join(root, DROP_INS, SLICE_DROP_IN)
  const placed = (launch: Launch): UnitSettings => unitSettings(paths, launch, environmentPath(launch.role))

  const journal = async (role: NodeRole, lines: number): Promise<string> => {
    const which = ['--unit', unit(role), '--since', `@${sinceS}`, '--lines', `${lines}`]
    // Read the journal in reverse. With --since, journalctl 252 otherwise returns the oldest lines, not the newest.
    const form = ['--reverse', '--output', 'cat', '--no-pager', '--quiet']
    const { stdout } = await runProgram('journalctl', [...which, ...form], { timeoutMs: TOOL_MS })
    return stdout.split('\n').reverse().join('\n')
  }

  let memory: { readonly shown: string; readonly expiresAt: number } | null = null

  const showMemory = async (services: readonly string[]): Promise<string> => {
    if (memory !== null && performance.now() < memory.expiresAt) return memory.shown
    const { stdout: shown } = await show([...services, 'system.slice', 'kubepods.slice'], MEMORY_PROPERTIES)
    if (shown !== '') memory = { shown, expiresAt: performance.now() + MEMORY_SETTINGS_MS }
    return shown
  }

  return {
    program,
    unitPath: (role) => join(directory, unit(role)),
    environmentPath,
    unitMode: 0o644,
    unitText: (launch) => systemdUnit(placed(launch)),
    dropIns: (launch) => [
      { path: dropIn(launch.role), text: systemdCommand(placed(launch)) },
      { path: sliceDropIn, text: systemdSlice(placed(launch), totalmem()) },
    ],
    reload: () => systemctl(kind, 'daemon-reload'),
    async status(role) {
      const result = await show([unit(role)], PROPERTIES.join())
      // Without an answer, the unit must not count as stopped, or its data could be moved while it runs.
      if (!result.ok) throw serviceFailed(kind, `systemctl show ${unit(role)}`, result.why)
      return parseShow(result.stdout)
    },
    // Use --no-block, because systemd would otherwise wait until the server is ready.
    start(role) {
      sinceS = nowS()
      memory = null
      return systemctl(kind, 'start', '--no-block', unit(role))
    },
    stop: (role) => systemctl(kind, 'stop', unit(role)),
    enable: (role) => systemctl(kind, 'enable', unit(role)),
    async disable(role) {
      for (const path of [dropIn(role), sliceDropIn]) await rm(path, { force: true })
      await systemctl(kind, 'disable', unit(role))
    },
    output: (role) => journal(role, LINES),
    endedRun: async (role) => endedRunIn(await journal(role, LINES_SEARCHED), unit(role)),
    async maintain(role) {
      const services = ['muster.service', unit(role)]
      const shown = await showMemory(services)
      const settings = (name: string): MemorySettings => memorySettingsIn(shown, name)
      await adjustMemoryProtection(root, services, (name) => settings(name).min)
      await limitPodMemory(root, settings('system.slice').min, settings('kubepods.slice').max)
    },
  }
}

/** The maximum number of journal lines that are analysed for one run of the service. */
const LINES = 200
/**
 * How many journal lines are searched for the service's last exit. The limit is high, because a restarted k3s logs a
 * thousand lines within seconds.
 */
const LINES_SEARCHED = 3_000

/** Extracts the last exit status and its output from the journal, because `systemctl show` loses it on a restart. */
export function endedRunIn(journal: string, unit: string): EndedRun {
  const runs = journal.split(new RegExp(`^${unit}: Scheduled restart job.*`, 'm'))
  const end = new RegExp(
    `^${unit}: (?:Main process exited|Failed with result|Deactivated successfully|Succeeded).*`,
    'm',
  )
  const run = runs.findLast((each) => end.test(each)) ?? journal
  const line = end.exec(run)?.[0] ?? ''
  const [, code, status, name] = /code=(\w+), status=(\d+)\/(\S+)/.exec(line) ?? []
  // systemd logs no exit status if it is 0, so infer that case from the wording of the journal line. "Failed with
  // result 'protocol'" means that the process exited with 0 before it signalled readiness.
  const clean = /successfully|Succeeded|'protocol'/.test(line) ? 'code 0' : null
  const how = code === undefined ? clean : code === 'exited' ? `code ${status}` : `signal SIG${name}`
  // Drop systemd's own lines, except for "Failed at step", which explains why the binary could not be executed.
  const ofSystemd = new RegExp(
    `^${unit}: (?!Failed at step)|^(?:Start|Stopp|Failed to start).* managed by muster`,
  )
  const own = run.split('\n').filter((each) => !ofSystemd.test(each))
  return { how, output: own.slice(-LINES).join('\n') }
}

const nowS = (): number => Math.floor(Date.now() / 1_000)

const PROPERTIES = ['LoadState', 'ActiveState', 'MainPID', 'NRestarts']
const TOOL_MS = 120_000

async function systemctl(kind: KubernetesKind, action: string, ...args: string[]): Promise<void> {
  const result = await runProgram('systemctl', [action, ...args], { timeoutMs: TOOL_MS })
  const isMissing = /not loaded|does not exist|No such file/.test(result.stderr)
  if (!result.ok && !((action === 'stop' || action === 'disable') && isMissing)) {
    throw serviceFailed(kind, `systemctl ${action} ${args.join(' ')}`, result.why)
  }
}

function propertiesIn(text: string): Map<string, string> {
  return new Map(
    text.split('\n').flatMap((line) => {
      const at = line.indexOf('=')
      return at < 1 ? [] : [[line.slice(0, at), line.slice(at + 1)] as const]
    }),
  )
}

export function parseShow(text: string): ServiceStatus {
  const values = propertiesIn(text)
  const number = (name: string): number => Number(values.get(name) ?? '0') || 0
  const pid = number('MainPID')
  return {
    pid: pid === 0 ? null : pid,
    isActive: ['active', 'activating', 'reloading', 'refreshing'].includes(values.get('ActiveState') ?? ''),
    restarts: number('NRestarts'),
  }
}
