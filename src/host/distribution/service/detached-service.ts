/** Runs a program as a detached process that muster supervises itself, without a service manager. */
import { errorText } from '../../../core/base/error-text.ts'
import { OutputLog } from '../../base/log/output-log.ts'
import { findProcess, leadsSession } from '../../base/processes.ts'
import type { DatastoreError } from '../datastore-problems.ts'
import { adoptDetached, identity, startDetached } from './detached.ts'
import { type ExitReason, reasonWhileRunning } from './exit-reason.ts'
import type { Launch, Service, ServiceOwner } from './service.ts'
import { type SupervisedProgram, Supervisor } from './supervisor.ts'

export interface DetachedProgram {
  readonly log: string
  readonly graceMs: number
  /** Returns the PID of a running instance, even if a previous daemon started it. */
  find(): Promise<number | null>
  exitReason(output: string): ExitReason
  readonly withoutEtcd: RegExp | null
  /** Builds the error that explains why the binary could not be executed. */
  unusable(binary: string, output: string): Promise<DatastoreError>
}

export interface DetachedService extends Service {
  readonly args: readonly string[]
}

export function detachedService(program: DetachedProgram, owner: ServiceOwner): DetachedService {
  const log = new OutputLog(program.log)
  let launch: Launch | null = null
  const supervised: SupervisedProgram = {
    onExit: owner.onExit,
    note: owner.note,
    async find(onExit) {
      const pid = await program.find()
      return pid === null ? null : adoptDetached(pid, log, onExit)
    },
    async start(args, onExit) {
      if (launch === null) throw new Error('nothing is to be started')
      try {
        return await startDetached(launch.binary, args, launch.environment, log, onExit)
      } catch (error) {
        // Rethrow errors that do not come from spawning the binary, such as a failure to open the log file.
        if (!errorText(error).includes('spawn ')) throw error
        throw await program.unusable(launch.binary, errorText(error))
      }
    },
    explainExit(ended, failures) {
      const reason = program.exitReason(log.tail(ended.logOffset))
      return {
        said: reason.text,
        wasRemoved: reason.cause === 'removed',
        failure: owner.exitProblem(reason, ended.howItEnded(), failures),
      }
    },
  }
  const supervisor = new Supervisor(supervised, program.graceMs)
  return {
    get isRunning() {
      return supervisor.process !== null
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
      const hasEnded = supervisor.checkExit(now)
      // Rotate the log on every check, because an unhealthy program logs the most.
      log.rotate()
      return hasEnded
    },
    async start(next) {
      launch = next
      await supervisor.start([...next.args, ...next.extra])
    },
    currentReason: async () => reasonWhileRunning(program, log.tail(supervisor.process?.logOffset ?? 0)),
    end: (why) => supervisor.end(why),
    // There is nothing to enable: after a reboot, muster starts the program itself.
    enable: async () => undefined,
    forgetFailures: () => supervisor.forgetFailures(),
  }
}

/** Finds the session leader whose stderr is the log file, because k3s overwrites its command line and environment. */
export async function pidByOutput({ path }: Pick<OutputLog, 'path'>): Promise<number | null> {
  const own = await identity(path)
  if (own === null) return null
  return findProcess(async (pid) => leadsSession(pid) && (await identity(`/proc/${pid}/fd/2`)) === own)
}
