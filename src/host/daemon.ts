/**
 * Starts the daemon's components in dependency order. They report what they observe to the core state machine, which
 * makes all decisions.
 *
 *     configuration ─▶ disk, keys ─▶ mesh, files, datastore, system ─▶ core ─▶ features ─▶ API ─▶ network
 */

import { type ConfigInputs, isKairos, originOptionsOf, readConfig } from '../config.ts'
import { startFeatures } from '../features/daemon.ts'
import { machineEnvironment } from './base/environment/machine-environment.ts'
import { createLog, logOptions } from './base/log/log.ts'
import { maintainCaBundle } from './base/outbound/ca-bundle.ts'
import { openApi, viewOf } from './daemon/api.ts'
import { type DaemonOptions, openContext } from './daemon/context.ts'
import { runFirstChecks, startCore } from './daemon/core.ts'
import {
  closeWithin,
  type Daemon,
  type DaemonExit,
  runUntilEnded,
  STOP_MS,
  stopsServices,
} from './daemon/ending.ts'
import { openNetwork } from './daemon/network.ts'
import {
  startControllers,
  startDatastore,
  startFailoverPart,
  startFileParts,
  startMeshParts,
  startServingPart,
  startSystemParts,
} from './daemon/parts.ts'
import { startPeerCalls } from './daemon/peer-calls.ts'
import { runFeatures } from './daemon/run-features.ts'
import { nameProcess, takeNotifySocket } from './daemon/service-manager.ts'
import { handleSignals } from './daemon/signals.ts'
import { startWatches } from './daemon/watches.ts'
import { createMetrics } from './observe/metrics/metrics.ts'
import { growPersistent } from './os/kairos/grow-persistent.ts'

/** Runs the daemon and returns its exit code. The caller must exit the process, because some work may still run. */
export async function runDaemon(inputs: ConfigInputs, version: string): Promise<number> {
  nameProcess()
  const config = readConfig({ ...inputs, mayBeMember: true })
  const { MUSTER_LOG } = machineEnvironment(inputs.env).service
  const log = createLog(logOptions(MUSTER_LOG, process.stderr.isTTY === true))
  const ended = Promise.withResolvers<DaemonExit>()
  const metrics = createMetrics()
  handleSignals(log, metrics, ended.resolve)
  const notifyReady = takeNotifySocket(process.env, log)
  const starting = startDaemon({ config, version, log, metrics, end: ended.resolve })
  return await runUntilEnded(starting, ended.promise, log, notifyReady)
}

async function startDaemon(given: DaemonOptions): Promise<Daemon> {
  // Grow the data partition before any component writes to it or measures its free space.
  const resizeProblems =
    process.getuid?.() === 0 && isKairos('/') ? await growPersistent(given.log.write) : []
  const base = await openContext(given)
  base.problems.push(() => resizeProblems)
  const { opened, keep, log, identity } = base
  try {
    opened.defer(maintainCaBundle(originOptionsOf(base.config).env, log.write))
    const mesh = startMeshParts(base)
    const checks = await runFirstChecks(base)
    const files = await startFileParts(base)
    // Do not add an `await` between here and the start of the features. Otherwise a component could take an action,
    // such as a reboot, before the features are running and can veto that action.
    const distribution = startDatastore(base, files)
    const serving = startServingPart(base, distribution)
    const system = startSystemParts(base, files, distribution, serving)
    const failover = startFailoverPart(base, distribution)
    const ordered = { ...mesh, ...files, ...system, distribution, failover }

    const core = startCore(base, ordered, checks)
    const parts = { ...ordered, driver: core.driver }
    startControllers(base, parts)
    startWatches(base)
    const peers = startPeerCalls(base, parts)
    const view = viewOf(base, parts, peers.ask)
    runFeatures(base, parts, view, peers, startFeatures)

    const api = await openApi(base, view)
    try {
      // Do not connect to peers if this machine's saved state is corrupt. The daemon then runs only to report that
      // error.
      if (base.damaged === null) await openNetwork(base, mesh, core)
      // At shutdown, hand the cluster's virtual IP to another server. The handover needs the peer network, so register
      // it last: deferred cleanup steps run in reverse order.
      opened.defer(() => mesh.sharedAddress.handOver(() => core.driver.handle({ kind: 'address.leave' })))
    } catch (error) {
      await api.close()
      throw error
    }
    const { stateDirectory, socketPath } = base.config
    const tookMs = Math.round(performance.now())
    log.write('info', 'daemon.started', { id: identity.id, stateDirectory, socket: socketPath, tookMs })
    return {
      async stop(ending) {
        keep.isOn = keep.isOn && !stopsServices(ending)
        await opened.disposeAsync().finally(api.close)
      },
    }
  } catch (error) {
    await closeWithin(STOP_MS, log, () => opened.disposeAsync())
    throw error
  }
}
