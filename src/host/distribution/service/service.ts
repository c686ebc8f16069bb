/** What keeps k3s or k0s running: systemd, OpenRC, or muster itself. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { NodeRole } from '../kubernetes/paths.ts'
import type { ExitReason } from './exit-reason.ts'

export interface Launch {
  readonly role: NodeRole
  readonly binary: string
  /** The same at every start. */
  readonly args: readonly string[]
  /** For this start alone: they must not survive a reboot. */
  readonly extra: readonly string[]
  readonly environment: Readonly<Record<string, string>>
}

export interface Service {
  /** Runs, or is about to, as of the last `adopt`, `start` or `checkExit`. */
  readonly isRunning: boolean
  /** Why it does not stay up, once worth showing. */
  readonly failure: HostProblem | null
  /** It last exited because the cluster removed this member. */
  readonly wasRemoved: boolean
  /** End of the back-off, monotonic milliseconds. */
  readonly restartAt: number
  adopt(): Promise<boolean>
  /** Also rotates the log. @returns whether the program exited since the last check */
  checkExit(now: number): Promise<boolean>
  start(launch: Launch): Promise<void>
  currentReason(): Promise<ExitReason>
  /** Also keeps its service manager from restarting it. */
  end(why: string): Promise<void>
  /** At each boot, with these arguments: this machine is a member now. */
  enable(launch: Launch): Promise<void>
  forgetFailures(): void
}

export interface ServiceOwner {
  /** The program exited, or may have. */
  onExit(): void
  readonly note: WriteLog
  /** Null where it is not worth showing yet. */
  exitProblem(reason: ExitReason, how: string, failures: number): HostProblem | null
}

export type ServiceManager = 'systemd' | 'openrc' | 'own'

/** As sd_booted(3) and OpenRC's own scripts do it. */
export function serviceManager(root = '/'): ServiceManager {
  if (existsSync(join(root, 'run/systemd/system'))) return 'systemd'
  if (existsSync(join(root, 'run/openrc'))) return 'openrc'
  return 'own'
}
