/** Runs k3s or k0s under systemd or OpenRC, so that it survives muster. muster writes, starts and monitors the unit. */
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { moveForeignAside, readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { existingInstallation } from '../kubernetes/problems/kubernetes-problems.ts'
import { fileHeader, type NodeRole, type ProgramInfo } from '../kubernetes/program/program-info.ts'
import { reasonWhileRunning } from './exit-reason.ts'
import type { Launch, Service, ServiceOwner } from './service.ts'
import { environmentText, permitPath, startPath, startVariable } from './unit.ts'

export interface ServiceStatus {
  readonly pid: number | null
  readonly isActive: boolean
  readonly restarts: number
}

export interface EndedRun {
  /** The exit status, such as `code 1`, or null if the init system does not report it. */
  readonly how: string | null
  readonly output: string
}

/** The operations of systemd or OpenRC. The server and agent roles have separate units, and only one may run. */
export interface InitSystem {
  readonly program: ProgramInfo
  unitPath(role: NodeRole): string
  environmentPath(role: NodeRole): string
  unitText(launch: Launch): string
  /** Returns the drop-ins that are written with the unit. */
  dropIns(launch: Launch): readonly { readonly path: string; readonly text: string }[]
  readonly unitMode: number
  reload(): Promise<void>
  status(role: NodeRole): Promise<ServiceStatus>
  start(role: NodeRole): Promise<void>
  stop(role: NodeRole): Promise<void>
  enable(role: NodeRole): Promise<void>
  disable(role: NodeRole): Promise<void>
  /** Returns the unit's recent output, since muster last started the unit or since the daemon started. */
  output(role: NodeRole): Promise<string>
  /** Returns the exit status and output of the unit's last finished run, even if the unit has been restarted since. */
  endedRun(role: NodeRole): Promise<EndedRun>
  /** Does the periodic work that the init system lacks, such as log rotation. */
  maintain(role: NodeRole): Promise<void>
}

const ROLES: readonly NodeRole[] = ['server', 'agent']

export function managedService(manager: InitSystem, runDirectory: string, owner: ServiceOwner): Service {
  const { program } = manager
  let role: NodeRole | null = null
  let lastStatus: ServiceStatus | null = null
  let failures = 0
  let failure: HostProblem | null = null
  let wasRemoved = false

  const isManaged = (text: string): boolean => text.includes(fileHeader(program))

  /** Whether muster wrote the unit file. muster never starts or stops another unit with the same name. */
  const isManagedUnit = async (unitRole: NodeRole): Promise<boolean> =>
    isManaged((await readIfExists(manager.unitPath(unitRole))) ?? '')

  const forgetFailures = (): void => {
    failures = 0
    failure = null
    wasRemoved = false
  }

  const writeUnit = async (launch: Launch): Promise<void> => {
    const unit = { path: manager.unitPath(launch.role), text: manager.unitText(launch) }
    let isChanged = false
    for (const { path, text } of [...manager.dropIns(launch), unit]) {
      if (await writeIfChanged(path, text, manager.unitMode)) isChanged = true
    }
    if (isChanged) await manager.reload()
  }

  /** Disables and deletes a unit and its environment file, which contains secrets. The next start rewrites both. */
  const removeUnit = async (unitRole: NodeRole): Promise<void> => {
    await manager.disable(unitRole)
    for (const path of [manager.unitPath(unitRole), manager.environmentPath(unitRole)]) {
      await rm(path, { force: true })
    }
    await manager.reload()
  }

  const stopAllUnits = async (reason: string): Promise<void> => {
    await rm(permitPath(runDirectory), { force: true })
    for (const unitRole of ROLES) {
      if (!(await isManagedUnit(unitRole))) continue
      const status = await manager.status(unitRole)
      if (status.isActive || status.pid !== null) {
        owner.note('info', 'datastore.ending', { unit: program.services[unitRole], why: reason })
        await manager.stop(unitRole)
      }
      await removeUnit(unitRole)
    }

    role = null
    lastStatus = null
    forgetFailures()
  }

  return {
    get isRunning() {
      return lastStatus?.isActive ?? false
    },
    get failure() {
      return failure
    },
    get wasRemoved() {
      return wasRemoved
    },
    // muster adds no restart delay, because systemd or OpenRC applies its own backoff.
    restartAt: 0,
    async adopt() {
      for (const unitRole of ROLES) {
        if (!(await isManagedUnit(unitRole))) continue
        const status = await manager.status(unitRole)
        // After a boot, the unit is active but waits for muster to create the `may-run` file before it starts k3s or
        // k0s. A unit that is still waiting does not count as running.
        if (status.pid === null && !(status.isActive && existsSync(permitPath(runDirectory)))) continue
        role = unitRole
        lastStatus = status
        owner.note('info', 'datastore.adopted', { unit: program.services[unitRole], pid: status.pid ?? 0 })
        return true
      }
      return false
    },
    async checkExit() {
      if (role === null || lastStatus === null) return false

      const previousStatus = lastStatus
      lastStatus = await manager.status(role)
      const hasEnded =
        lastStatus.restarts > previousStatus.restarts || (!lastStatus.isActive && previousStatus.isActive)
      const endedRun = hasEnded ? await manager.endedRun(role) : null
      await manager.maintain(role)
      if (endedRun === null) return false

      failures += Math.max(1, lastStatus.restarts - previousStatus.restarts)
      const reason = program.exitReason(endedRun.output)
      const exitStatus = endedRun.how ?? 'code unknown'
      wasRemoved = reason.cause === 'removed'
      failure = owner.exitProblem(reason, exitStatus, failures)
      owner.note('warn', 'datastore.exited', { how: exitStatus, said: reason.text, failures })
      return true
    },
    async start(launch) {
      // Fail if a k3s or k0s service that muster did not install is running. muster uses the same service name, so the
      // init system would consider muster's service already started and keep the other process.
      for (const unitRole of ROLES) {
        const isForeign = existsSync(manager.unitPath(unitRole)) && !(await isManagedUnit(unitRole))
        if (isForeign && (await manager.status(unitRole)).pid !== null) {
          throw existingInstallation(program.kind, [program.services[unitRole]], null)
        }
      }

      const otherRole = launch.role === 'server' ? 'agent' : 'server'
      if (await isManagedUnit(otherRole)) {
        await manager.stop(otherRole)
        await removeUnit(otherRole)
      }

      await moveForeignAside(manager.unitPath(launch.role), isManaged)
      await writeIfChanged(manager.environmentPath(launch.role), environmentText(program, launch.environment))
      await writeUnit(launch)

      await mkdir(runDirectory, { recursive: true, mode: 0o700 })
      await writeDurably(
        startPath(runDirectory),
        environmentText(program, { [startVariable(program)]: launch.extra.join(' ') }),
      )
      await writeDurably(permitPath(runDirectory), '')

      await manager.start(launch.role)
      role = launch.role
      lastStatus = await manager.status(role)
      owner.note('info', 'datastore.started', { unit: program.services[role], failures })
    },
    currentReason: async () => reasonWhileRunning(program, role === null ? '' : await manager.output(role)),
    end: stopAllUnits,
    async enable(launch) {
      await rm(startPath(runDirectory), { force: true })
      await writeUnit(launch)
      await manager.enable(launch.role)
    },
    forgetFailures,
  }
}

export const environmentFilePath = (directory: string, service: string, suffix: string): string =>
  join(directory, `${service}${suffix}`)
