/** Manages the k3s or k0s service under OpenRC, whose supervise-daemon restarts the process when it exits. */
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import { OutputLog } from '../../base/log/output-log.ts'
import { runProgram } from '../../base/run-program.ts'
import type { NodeRole } from '../kubernetes/binary/binary-info.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { serviceFailed } from '../kubernetes/problems/kubernetes-problems.ts'
import { pidByOutput } from './detached-service.ts'
import { environmentFilePath, type InitSystem } from './managed-service.ts'
import { openrcScript, unitSettings } from './unit.ts'

export function openrc(paths: KubernetesPaths, root: string): InitSystem {
  const { binaryInfo } = paths
  const { kind, services } = binaryInfo
  const log = new OutputLog(paths.log)

  const environmentPath = (role: NodeRole): string =>
    environmentFilePath(dirname(paths.config), services[role], '.env')

  /** supervise-daemon does not report restarts, so each new PID counts as one restart. */
  let restarts = 0
  let lastPid: number | null = null
  /** The offset in the log file at which the output of the service's latest start begins. */
  let logOffset = log.size()
  /** The last log output, captured between the service's exit and its restart by OpenRC. Null if not captured. */
  let outputBeforeRestart: string | null = null

  return {
    binaryInfo,
    unitPath: (role) => join(root, 'etc/init.d', services[role]),
    environmentPath,
    unitMode: 0o755,
    dropIns: () => [],
    unitText: (launch) => openrcScript(unitSettings(paths, launch, environmentPath(launch.role))),
    reload: async () => undefined,
    async status(role) {
      const exitCode = await serviceStatusCode(kind, services[role])
      const isStarted = exitCode === 0 && (await serviceExists(kind, services[role]))
      const pid = isStarted ? await pidByOutput(log) : null

      if (pid !== null) {
        if (lastPid !== null && lastPid !== pid) restarts += 1
        lastPid = pid
      } else if (lastPid !== null) {
        outputBeforeRestart = log.tail(logOffset)
      }
      return { pid, isActive: isStarted, restarts }
    },
    async start(role) {
      lastPid = null
      logOffset = log.size()
      outputBeforeRestart = null

      await mkdir(dirname(paths.log), { recursive: true, mode: 0o700 })
      // After a boot, the OpenRC service stays in the state "starting" until muster permits k3s or k0s to run. It then
      // continues by itself, so it needs no second start command.
      if ((await serviceStatusCode(kind, services[role])) === STARTING_EXIT_CODE) return
      await runOrThrow(kind, 'rc-service', services[role], 'start')
    },
    async stop(role) {
      lastPid = null
      if (await serviceExists(kind, services[role])) {
        await runOrThrow(kind, 'rc-service', services[role], 'stop')
      }
    },
    enable: (role) => runOrThrow(kind, 'rc-update', 'add', services[role], 'default'),
    async disable(role) {
      if (await serviceExists(kind, services[role])) {
        await runProgram('rc-update', ['del', services[role], 'default'], { timeoutMs: COMMAND_TIMEOUT_MS })
      }
    },
    output: async () => log.tail(logOffset),
    async endedRun() {
      const output = outputBeforeRestart ?? log.tail(logOffset)
      outputBeforeRestart = null
      // The exit code is unknown (`exitStatus: null`), because OpenRC's supervise-daemon reports it only to syslog.
      return { exitStatus: null, output }
    },
    maintain: async () => log.rotate(),
  }
}

const COMMAND_TIMEOUT_MS = 120_000
/** openrc-run's exit code for a service that is starting. */
const STARTING_EXIT_CODE = 8

const serviceStatusCode = (kind: KubernetesKind, name: string): Promise<number> =>
  rcServiceExitCode(kind, '--ifexists', name, 'status')

const serviceExists = async (kind: KubernetesKind, name: string): Promise<boolean> =>
  (await rcServiceExitCode(kind, '--exists', name)) === 0

/** Returns the exit code of `rc-service`. Throws if there is none, because the service may still be running. */
async function rcServiceExitCode(kind: KubernetesKind, ...args: string[]): Promise<number> {
  const { exitCode, why: reason } = await runProgram('rc-service', args, { timeoutMs: COMMAND_TIMEOUT_MS })
  if (exitCode === null) throw serviceFailed(kind, ['rc-service', ...args].join(' '), reason)
  return exitCode
}

async function runOrThrow(kind: KubernetesKind, command: string, ...args: string[]): Promise<void> {
  const result = await runProgram(command, args, { timeoutMs: COMMAND_TIMEOUT_MS })
  if (!result.ok) throw serviceFailed(kind, [command, ...args].join(' '), result.why)
}
