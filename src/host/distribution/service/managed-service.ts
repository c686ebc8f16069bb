/** Runs k3s or k0s under systemd or OpenRC, so that it survives muster. muster writes, starts and monitors the unit. */
import { existsSync } from 'node:fs'
import { mkdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { type BinaryInfo, fileHeader, type NodeRole } from '../kubernetes/binary/binary-info.ts'
import {
  readIfExists,
  removeManagedFile,
  sealIfUnedited,
  writeManagedFile,
} from '../kubernetes/managed-files.ts'
import { existingInstallation } from '../kubernetes/problems/kubernetes-problems.ts'
import { type ExitReason, reasonWhileRunning } from './exit-reason.ts'
import type { Launch, Service, ServiceOwner } from './service.ts'
import {
  environmentText,
  isFormerUnitLine,
  permitPath,
  permitText,
  startPath,
  startVariable,
} from './unit.ts'

export interface ServiceStatus {
  readonly pid: number | null
  readonly isActive: boolean
  readonly restarts: number
}

export interface EndedRun {
  /** The exit status, such as `code 1`, or null if the init system does not report it. */
  readonly exitStatus: string | null
  readonly output: string
}

/** The operations of systemd or OpenRC. The server and agent roles have separate units, and only one may run. */
export interface InitSystem {
  readonly binaryInfo: BinaryInfo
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
  /** Does periodic work: log rotation under OpenRC, and adjusting the memory limits under systemd. */
  maintain(role: NodeRole): Promise<void>
}

const ROLES: readonly NodeRole[] = ['server', 'agent']

export function managedService(manager: InitSystem, runDirectory: string, owner: ServiceOwner): Service {
  return new ManagedService(manager, runDirectory, owner)
}

class ManagedService implements Service {
  /** muster adds no restart delay, because systemd or OpenRC applies its own backoff. */
  readonly restartAt = 0
  readonly #manager: InitSystem
  readonly #runDirectory: string
  readonly #owner: ServiceOwner
  readonly #binaryInfo: BinaryInfo
  /** The role whose unit muster has started or adopted, or null if there is none. */
  #role: NodeRole | null = null
  #lastStatus: ServiceStatus | null = null
  /** The number of consecutive exits. */
  #failures = 0
  #failure: HostProblem | null = null
  #wasRemoved = false

  constructor(manager: InitSystem, runDirectory: string, owner: ServiceOwner) {
    this.#manager = manager
    this.#runDirectory = runDirectory
    this.#owner = owner
    this.#binaryInfo = manager.binaryInfo
  }

  get isRunning(): boolean {
    return this.#lastStatus?.isActive ?? false
  }

  get pid(): number | null {
    return this.#lastStatus?.pid ?? null
  }

  get failure(): HostProblem | null {
    return this.#failure
  }

  get wasRemoved(): boolean {
    return this.#wasRemoved
  }

  /** Takes over a unit of muster's that is already running, and returns whether there was one. */
  async adopt(): Promise<boolean> {
    for (const role of ROLES) {
      if (!(await this.#isManagedUnit(role))) continue

      // After a boot, the unit is active but waits for muster to create the `may-run` file before it starts k3s or k0s.
      // A unit that is still waiting does not count as running.
      const status = await this.#manager.status(role)
      const isRunning = status.pid !== null || (status.isActive && existsSync(permitPath(this.#runDirectory)))
      if (!isRunning) continue

      this.#role = role
      this.#lastStatus = status
      this.#owner.log('info', 'datastore.adopted', { unit: this.#unitName(role), pid: status.pid ?? 0 })
      return true
    }
    return false
  }

  async checkExit(): Promise<boolean> {
    if (this.#role === null || this.#lastStatus === null) return false

    const previousStatus = this.#lastStatus
    this.#lastStatus = await this.#manager.status(this.#role)

    // The unit withdraws its permit if the binary was replaced. Stop it, so that muster checks the binary and starts anew.
    if (this.#lastStatus.pid === null && !existsSync(permitPath(this.#runDirectory))) {
      await this.#manager.stop(this.#role)
      this.#lastStatus = null
      return true
    }

    const wasRestarted = this.#lastStatus.restarts > previousStatus.restarts
    const hasStopped = !this.#lastStatus.isActive && previousStatus.isActive
    const endedRun = wasRestarted || hasStopped ? await this.#manager.endedRun(this.#role) : null

    await this.#manager.maintain(this.#role)
    if (endedRun === null) return false

    this.#failures += Math.max(1, this.#lastStatus.restarts - previousStatus.restarts)
    this.#reportExit(endedRun)
    return true
  }

  async start(launch: Launch): Promise<void> {
    const manager = this.#manager
    await this.#checkNoUnmanagedService()

    const otherRole = launch.role === 'server' ? 'agent' : 'server'
    if (await this.#isManagedUnit(otherRole)) {
      await manager.stop(otherRole)
      await this.#removeUnit(otherRole)
    }

    await writeManagedFile(
      manager.environmentPath(launch.role),
      environmentText(this.#binaryInfo, launch.environment),
    )
    await this.#writeUnit(launch)
    await this.#permitStart(launch)

    await manager.start(launch.role)
    this.#role = launch.role
    this.#lastStatus = await manager.status(this.#role)
    this.#owner.log('info', 'datastore.started', {
      unit: this.#unitName(this.#role),
      failures: this.#failures,
    })
  }

  async currentReason(): Promise<ExitReason> {
    const output = this.#role === null ? '' : await this.#manager.output(this.#role)
    return reasonWhileRunning(this.#binaryInfo, output)
  }

  /** Stops and removes the units of both roles, if muster wrote them. */
  async end(reason: string): Promise<void> {
    await rm(permitPath(this.#runDirectory), { force: true })

    for (const role of ROLES) {
      if (!(await this.#isManagedUnit(role))) continue

      const status = await this.#manager.status(role)
      if (status.isActive || status.pid !== null) {
        this.#owner.log('info', 'datastore.ending', { unit: this.#unitName(role), why: reason })
        await this.#manager.stop(role)
      }
      await this.#removeUnit(role)
    }

    this.#role = null
    this.#lastStatus = null
    this.forgetFailures()
  }

  async enable(launch: Launch): Promise<void> {
    await rm(startPath(this.#runDirectory), { force: true })
    const environment = environmentText(this.#binaryInfo, launch.environment)
    await sealIfUnedited(this.#manager.environmentPath(launch.role), environment)
    await this.#writeUnit(launch)
    await this.#manager.enable(launch.role)
  }

  forgetFailures(): void {
    this.#failures = 0
    this.#failure = null
    this.#wasRemoved = false
  }

  #reportExit(endedRun: EndedRun): void {
    const reason = this.#binaryInfo.exitReason(endedRun.output)
    const exitStatus = endedRun.exitStatus ?? 'code unknown'

    this.#wasRemoved = reason.cause === 'removed'
    this.#failure = this.#owner.exitProblem(reason, exitStatus, this.#failures)
    this.#owner.log('warn', 'datastore.exited', {
      how: exitStatus,
      said: reason.text,
      failures: this.#failures,
    })
  }

  /**
   * Throws if a k3s or k0s service that muster did not install is running. muster uses the same service name, so the
   * init system would consider muster's service already started and keep the other process.
   */
  async #checkNoUnmanagedService(): Promise<void> {
    for (const role of ROLES) {
      const isUnmanaged = existsSync(this.#manager.unitPath(role)) && !(await this.#isManagedUnit(role))
      if (isUnmanaged && (await this.#manager.status(role)).pid !== null) {
        throw existingInstallation(this.#binaryInfo.kind, [this.#unitName(role)], null)
      }
    }
  }

  /** Writes the arguments for this start only, and then the `may-run` file that the unit waits for. */
  async #permitStart(launch: Launch): Promise<void> {
    await mkdir(this.#runDirectory, { recursive: true, mode: 0o700 })

    const startVariables = { [startVariable(this.#binaryInfo)]: launch.oneTimeArgs.join(' ') }
    await writeDurably(startPath(this.#runDirectory), environmentText(this.#binaryInfo, startVariables))
    await this.#writePermit(launch)
  }

  async #writePermit({ binary, precondition = '' }: Launch): Promise<void> {
    const text = permitText(this.#runDirectory, await stat(binary, { bigint: true }))
    await writeDurably(permitPath(this.#runDirectory), precondition + text)
  }

  /** Writes the unit and its drop-ins, and reloads the init system if any of them has changed. */
  async #writeUnit(launch: Launch): Promise<void> {
    const manager = this.#manager
    const unit = { path: manager.unitPath(launch.role), text: manager.unitText(launch) }

    let isChanged = false
    for (const { path, text } of [...manager.dropIns(launch), unit]) {
      const isFormerLine = (line: string): boolean => isFormerUnitLine(line, text)
      if (await writeManagedFile(path, text, { mode: manager.unitMode, isFormerLine })) isChanged = true
    }
    if (isChanged) await manager.reload()
  }

  /** Disables and deletes a unit and its environment file, which contains secrets. The next start rewrites both. */
  async #removeUnit(role: NodeRole): Promise<void> {
    const manager = this.#manager
    await manager.disable(role)
    for (const path of [manager.unitPath(role), manager.environmentPath(role)]) {
      await removeManagedFile(path)
    }
    await manager.reload()
  }

  /** Whether muster wrote the unit file. muster never starts or stops another unit with the same name. */
  async #isManagedUnit(role: NodeRole): Promise<boolean> {
    return this.#hasMusterHeader((await readIfExists(this.#manager.unitPath(role))) ?? '')
  }

  #hasMusterHeader(text: string): boolean {
    return text.includes(fileHeader(this.#binaryInfo))
  }

  #unitName(role: NodeRole): string {
    return this.#binaryInfo.services[role]
  }
}

export const environmentFilePath = (directory: string, service: string, suffix: string): string =>
  join(directory, `${service}${suffix}`)
