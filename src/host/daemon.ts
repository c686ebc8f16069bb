/**
 * How a node is put together. Parts report to the core and carry out its decisions; nothing is decided here.
 *
 *     configuration ─▶ disk, keys ─▶ mesh, files, datastore, system ─▶ core ─▶ features ─▶ API ─▶ network
 */

import { type ConfigInputs, isKairos, readConfig } from '../config.ts'
import { startFeatures } from '../features/daemon.ts'
import { createLog, logOptions } from './base/log/log.ts'
import { openApi, viewOf } from './daemon/api.ts'
import { type DaemonOptions, openContext } from './daemon/context.ts'
import { runFirstChecks, startCore } from './daemon/core.ts'
import { closeWithin, type Daemon, type DaemonExit, runUntilEnded, STOP_MS } from './daemon/ending.ts'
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
import { createMetrics } from './observe/metrics/metrics.ts'
import { growPersistent } from './os/kairos/grow-persistent.ts'

/** @returns the exit code: 0 after a requested stop. The caller ends the process, whatever still runs. */
export async function runDaemon(inputs: ConfigInputs, version: string): Promise<number> {
  nameProcess()
  const config = readConfig({ ...inputs, mayBeMember: true })
  const log = createLog(logOptions(inputs.env.MUSTER_LOG, process.stderr.isTTY === true))
  const ended = Promise.withResolvers<DaemonExit>()
  const metrics = createMetrics()
  handleSignals(log, metrics, ended.resolve)
  const tellReady = takeNotifySocket(process.env, log)
  const starting = startDaemon({ config, version, log, metrics, end: ended.resolve })
  return await runUntilEnded(starting, ended.promise, log, tellReady)
}

async function startDaemon(given: DaemonOptions): Promise<Daemon> {
  // Before anything is stored there, or measures its free space.
  const ungrown = process.getuid?.() === 0 && isKairos('/') ? await growPersistent(given.log.write) : []
  const base = await openContext(given)
  base.problems.push(() => ungrown)
  const { opened, keep, log, identity } = base
  try {
    const mesh = startMeshParts(base)
    const checks = await runFirstChecks(base)
    const files = await startFileParts(base)
    // Nothing is awaited from here until the features run, so no part can act before their vetoes are in place.
    const distribution = startDatastore(base, files)
    const serving = startServingPart(base, distribution)
    const system = startSystemParts(base, files, distribution, serving)
    const failover = startFailoverPart(base, distribution)
    const ordered = { ...mesh, ...files, ...system, distribution, failover }

    const core = startCore(base, ordered, checks)
    const parts = { ...ordered, driver: core.driver }
    startControllers(base, parts)
    const peers = startPeerCalls(base, parts)
    const view = viewOf(base, parts, peers.ask)
    runFeatures(base, parts, view, peers, startFeatures)

    const api = await openApi(base, view)
    try {
      // Without its state a node only reports what is wrong.
      if (base.damaged === null) await openNetwork(base, mesh, core)
      // Before the network, by which the others hear of it.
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
        keep.isOn = keep.isOn && ending !== 'interrupted'
        await opened.disposeAsync().finally(api.close)
      },
    }
  } catch (error) {
    await closeWithin(STOP_MS, log, () => opened.disposeAsync())
    throw error
  }
}
