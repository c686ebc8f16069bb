/** Runs etcd, k3s or k0s as a detached process that muster supervises itself, without a service manager. */
import { errorText } from '../../../core/base/error-text.ts'
import { OutputLog } from '../../base/log/output-log.ts'
import { findProcess, isSessionLeader } from '../../base/processes.ts'
import type { DatastoreError } from '../datastore-problems.ts'
import { adoptDetached, inodeIdentity, startDetached } from './detached.ts'
import { type ExitReason, reasonWhileRunning } from './exit-reason.ts'
import type { Launch, Service, ServiceOwner } from './service.ts'
import { type SupervisedProcess, Supervisor } from './supervisor.ts'

export interface DetachedServiceOptions {
  readonly log: string
  readonly graceMs: number
  /** Returns the PID of a running instance, even if a previous daemon started it. */
  find(): Promise<number | null>
  exitReason(output: string): ExitReason
  readonly withoutEtcd: RegExp | null
  /** Builds the error that explains why the binary could not be executed. */
  unusableBinaryError(binary: string, output: string): Promise<DatastoreError>
}

export interface DetachedService extends Service {
  readonly args: readonly string[]
}

export function detachedService(options: DetachedServiceOptions, owner: ServiceOwner): DetachedService {
  const log = new OutputLog(options.log)
  let launch: Launch | null = null

  const supervisedProcess: SupervisedProcess = {
    onExit: owner.onExit,
    log: owner.log,
    async find(onExit) {
      const pid = await options.find()
      return pid === null ? null : adoptDetached(pid, log, onExit)
    },
    async start(args, onExit) {
      if (launch === null) throw new Error('nothing is to be started')
      try {
        return await startDetached(launch.binary, args, launch.environment, log, onExit)
      } catch (error) {
        // Rethrow errors that do not come from spawning the binary, such as a failure to open the log file.
        if (!errorText(error).includes('spawn ')) throw error
        throw await options.unusableBinaryError(launch.binary, errorText(error))
      }
    },
    explainExit(endedProcess, failures) {
      const reason = options.exitReason(log.tail(endedProcess.logOffset))
      return {
        lastMessage: reason.text,
        wasRemoved: reason.cause === 'removed',
        failure: owner.exitProblem(reason, endedProcess.exitStatus(), failures),
      }
    },
  }

  const supervisor = new Supervisor(supervisedProcess, options.graceMs)
  return {
    get isRunning() {
      return supervisor.process !== null
    },
    get pid() {
      return supervisor.process?.pid ?? null
    },
    get args() {
      return supervisor.process?.args ?? []
    },
    get failure() {
      return supervisor.failure
    },
    get wasRemoved() {
      return supervisor.wasRemoved
    },
    get restartAt() {
      return supervisor.restartAt
    },
    adopt: () => supervisor.adopt(),
    async checkExit(now) {
      const hasExited = supervisor.checkExit(now)
      // Rotate the log on every check, because an unhealthy program logs the most.
      log.rotate()
      return hasExited
    },
    async start(nextLaunch) {
      launch = nextLaunch
      await supervisor.start([...nextLaunch.args, ...nextLaunch.oneTimeArgs])
    },
    currentReason: async () => reasonWhileRunning(options, log.tail(supervisor.process?.logOffset ?? 0)),
    end: (reason) => supervisor.end(reason),
    // There is nothing to enable: after a reboot, muster starts the program itself.
    enable: async () => undefined,
    forgetFailures: () => supervisor.forgetFailures(),
  }
}

/** Finds the session leader whose stderr is the log file, because k3s overwrites its command line and environment. */
export async function pidByOutput({ path }: Pick<OutputLog, 'path'>): Promise<number | null> {
  const logIdentity = await inodeIdentity(path)
  if (logIdentity === null) return null
  return findProcess(
    async (pid) => isSessionLeader(pid) && (await inodeIdentity(`/proc/${pid}/fd/2`)) === logIdentity,
  )
}
