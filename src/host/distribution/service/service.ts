/** Defines the interface to the supervisor that keeps etcd, k3s or k0s running: systemd, OpenRC or muster itself. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { NodeRole } from '../kubernetes/binary/binary-info.ts'
import type { ExitReason } from './exit-reason.ts'

export interface Launch {
  readonly role: NodeRole
  readonly binary: string
  /** The arguments that are passed at every start. */
  readonly args: readonly string[]
  /**
   * Arguments for this start only. Repeating one such as `--cluster-init` after a reboot could create a second cluster.
   */
  readonly oneTimeArgs: readonly string[]
  /** A shell script that systemd or OpenRC runs before every start, including the restarts that muster does not see. */
  readonly precondition?: string
  readonly environment: Readonly<Record<string, string>>
}

export interface Service {
  /** Whether the process was running or starting when muster last checked. */
  readonly isRunning: boolean
  readonly pid: number | null
  /** The problem that explains why the process keeps exiting, or null if there is nothing to report yet. */
  readonly failure: HostProblem | null
  /** Whether the process last exited because the etcd cluster removed this member. */
  readonly wasRemoved: boolean
  /** When the restart backoff ends, in monotonic milliseconds. */
  readonly restartAt: number
  /** Takes over a process that an earlier daemon left running, and returns whether there was one. */
  adopt(): Promise<boolean>
  /** Returns whether the process has exited since the last check, and rotates its log. */
  checkExit(now: number): Promise<boolean>
  start(launch: Launch): Promise<void>
  /** Finds in the log of the running process why it does not work. */
  currentReason(): Promise<ExitReason>
  /** Stops the process, and prevents the service manager from restarting it. */
  end(reason: string): Promise<void>
  /** Enables the service at boot with these arguments. It is called once the machine has joined the cluster. */
  enable(launch: Launch): Promise<void>
  forgetFailures(): void
}

export interface ServiceOwner {
  /** Called when the process has exited or may have exited. */
  onExit(): void
  readonly log: WriteLog
  /** Converts an exit into a problem for the status, or returns null if the exit is not worth reporting yet. */
  exitProblem(reason: ExitReason, exitStatus: string, failures: number): HostProblem | null
}

export type ServiceManager = 'systemd' | 'openrc' | 'own'

/** Detects the init system in the same way as sd_booted(3) and OpenRC's own scripts. */
export function serviceManager(root = '/'): ServiceManager {
  if (existsSync(join(root, 'run/systemd/system'))) return 'systemd'
  if (existsSync(join(root, 'run/openrc'))) return 'openrc'
  return 'own'
}
