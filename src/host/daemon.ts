/**
 * Starts the daemon's components in dependency order. They report what they observe to the core state machine, which
 * makes all decisions.
 *
 *     configuration ─▶ disk, keys ─▶ mesh, files, datastore, system ─▶ core ─▶ features ─▶ API ─▶ network
 */

import { buildOriginOptions, type ConfigInputs, isKairos, readConfig } from '../config.ts'
import type { HostProblem } from '../core/base/problem.ts'
import { startFeatures } from '../features/daemon.ts'
import { readMachineEnvironment } from './base/environment/machine-environment.ts'
import { createLog, parseLogOptions } from './base/log/log.ts'
import { maintainCaBundle } from './base/outbound/ca-bundle.ts'
import { createDaemonView, startApiServers } from './daemon/api.ts'
import { type DaemonContext, type DaemonOptions, openDaemonContext } from './daemon/context.ts'
import { runStartupChecks, startCore } from './daemon/core.ts'
import {
  closeWithTimeout,
  DAEMON_STOP_TIMEOUT_MS,
  type Daemon,
  type DaemonExit,
  runUntilExit,
  stopsServices,
} from './daemon/exit.ts'
import { openNetwork } from './daemon/network.ts'
import {
  startControllers,
  startDatastore,
  startFailoverComponent,
  startFileComponents,
  startMeshComponents,
  startServingComponent,
  startSystemComponents,
} from './daemon/parts.ts'
import { startPeerCalls } from './daemon/peer-calls.ts'
import { runFeatures } from './daemon/run-features.ts'
import { setProcessName, takeNotifySocket } from './daemon/service-manager.ts'
import { handleSignals } from './daemon/signals.ts'
import { startWatches } from './daemon/watches.ts'
import { watchDownloadActivity } from './downloads/download-activity.ts'
import { createMetrics } from './observe/metrics/metrics.ts'
import { growPersistent } from './os/kairos/grow-persistent.ts'

/** Runs the daemon and returns its exit code. The caller must exit the process, because some work may still run. */
export async function runDaemon(inputs: ConfigInputs, version: string): Promise<number> {
  setProcessName()
  const config = readConfig({ ...inputs, mayBeMember: true })
  const { MUSTER_LOG } = readMachineEnvironment(inputs.env).service
  const log = createLog(parseLogOptions(MUSTER_LOG, process.stderr.isTTY === true))

  const exitRequest = Promise.withResolvers<DaemonExit>()
  const metrics = createMetrics()
  handleSignals(log, metrics, exitRequest.resolve)
  const notifyReady = takeNotifySocket(process.env, log)

  const starting = startDaemon({ config, version, log, metrics, requestExit: exitRequest.resolve })
  return await runUntilExit(starting, exitRequest.promise, log, notifyReady)
}

async function startDaemon(options: DaemonOptions): Promise<Daemon> {
  // Grow the data partition before any component writes to it or measures its free space.
  const resizeProblems =
    process.getuid?.() === 0 && isKairos('/') ? await growPersistent(options.log.write) : []
  const context = await openDaemonContext(options)
  context.problemSources.push(() => resizeProblems)

  const { cleanup, keepServices, log, identity } = context
  try {
    startCaBundle(context)
    const meshParts = startMeshComponents(context)
    const startupChecks = await runStartupChecks(context)
    const fileParts = await startFileComponents(context)
    // Do not add an `await` between here and the start of the features. Otherwise a component could take an action,
    // such as a reboot, before the features are running and can veto that action.
    const distribution = startDatastore(context, fileParts)
    const serving = startServingComponent(context, distribution)
    const systemParts = startSystemComponents(context, fileParts, distribution, serving)
    const failover = startFailoverComponent(context, distribution)
    const components = { ...meshParts, ...fileParts, ...systemParts, distribution, failover }

    const core = startCore(context, components, startupChecks)
    const parts = { ...components, driver: core.driver }
    startControllers(context, parts)
    startWatches(context)
    cleanup.defer(
      watchDownloadActivity(parts.content, (isAdvancing) =>
        core.driver.handle({ kind: 'downloads', isAdvancing }),
      ),
    )
    const peers = startPeerCalls(context, parts)
    const view = createDaemonView(context, parts, peers.ask)
    runFeatures(context, parts, view, peers, startFeatures)

    const api = await startApiServers(context, view)
    try {
      // Do not connect to peers if this machine's saved state is corrupt. The daemon then runs only to report that
      // error.
      if (context.damaged === null) await openNetwork(context, meshParts, core)
      // At shutdown, hand the cluster's virtual IP to another server. The handover needs the peer network, so register
      // it last: deferred cleanup steps run in reverse order.
      cleanup.defer(() =>
        meshParts.sharedAddress.handOver(() => core.driver.handle({ kind: 'address.leave' })),
      )
    } catch (error) {
      await api.close()
      throw error
    }

    const { stateDirectory, socketPath } = context.config
    const tookMs = Math.round(performance.now())
    log.write('info', 'daemon.started', { id: identity.id, stateDirectory, socket: socketPath, tookMs })
    return {
      async prepareStop() {
        await Promise.all(context.features.map((feature) => feature.beforeStop?.()))
      },
      async stop(exit) {
        keepServices.isOn = keepServices.isOn && !stopsServices(exit)
        await cleanup.disposeAsync().finally(api.close)
      },
    }
  } catch (error) {
    await closeWithTimeout(DAEMON_STOP_TIMEOUT_MS, log, () => cleanup.disposeAsync())
    throw error
  }
}

function startCaBundle({ config, log, cleanup, problemSources }: DaemonContext): void {
  let problems: HostProblem[] = []
  const stop = maintainCaBundle(buildOriginOptions(config).env, log.write, (current) => {
    problems = current
  })
  cleanup.defer(stop)
  problemSources.push(() => problems)
}
