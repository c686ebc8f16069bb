/** Serves the peer calls of the base and of all features. */

import * as z from 'zod'
import { machineOutline, settingsAsFiles } from '../../config.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { artefactSchema } from '../../core/file-sources.ts'
import { isServer } from '../../core/plan/plan.ts'
import { programRequestSchema } from '../distribution/kubernetes/program/from-servers.ts'
import { holdingRequestSchema } from '../distribution/kubernetes/program/holdings.ts'
import { type Peers, startPeers } from '../net/rpc/peers.ts'
import type { PeerCallHandler } from '../net/rpc/protocol.ts'
import { peerCall } from '../net/rpc/protocol.ts'
import { localHealth } from '../observe/health/local-health.ts'
import { LOG_LINES_MAX, startJournal } from '../observe/journal/journal.ts'
import { ownSystemdUnit } from '../observe/journal/journald.ts'
import { secretsIn } from '../observe/journal/known-secrets.ts'
import { ownSecrets, passwordsInFiles } from '../observe/journal/own-secrets.ts'
import { programLogOf, secretPathsOf } from '../observe/journal/program-logs.ts'
import { Redactor } from '../observe/journal/redactor.ts'
import { CHECKS_BESIDE_MESH, runCheck } from '../observe/preflight/checks.ts'
import { type CheckResult, checkEnvironment } from '../observe/preflight/environment.ts'
import { supportFiles } from '../observe/support/support-files.ts'
import { guardedCommandDirectory, readGuardedCommandOutput } from '../os/guarded-commands/output.ts'
import type { DaemonContext } from './context.ts'
import { replicatedVolumesOf } from './feature.ts'
import type { Parts } from './parts.ts'
import { controlPlaneOf } from './parts.ts'

export function startPeerCalls(base: DaemonContext, parts: Parts): Peers {
  const { driver, content, distribution } = parts
  const isServerInPlan = (id: NodeId): boolean => {
    const plan = driver.plan()
    return plan !== null && isServer(plan, id)
  }
  const { name, sha256 } = artefactSchema.shape
  const own = [
    ...diagnosticCalls(base, parts),
    ...parts.serving.peerCalls,
    // Machines ask which k3s or k0s binaries their peers have before they download one.
    peerCall('program', programRequestSchema.shape, {}, async (request) =>
      [(await distribution.offerProgram(request)) ?? []].flat(),
    ),
    peerCall('holding', holdingRequestSchema.shape, { isRoutine: true }, async (request) => [
      await distribution.holding(request),
    ]),
    // A server asks another server to fetch and store a manifest. One item confirms that it did.
    peerCall('store', { name, sha256 }, {}, async (file, signal, from) => {
      if (!isServerInPlan(from)) return []
      await content.adoptFromPeer(file, signal)
      return [file.sha256]
    }),
    peerCall('file', { sha256 }, {}, async (file) =>
      (await content.isShared(file.sha256)) ? [file.sha256] : [],
    ),
  ]
  const peers = startPeers({
    status: driver.status,
    isMember: driver.isMember,
    isServer: isServerInPlan,
    handlers: () => [...own, ...base.features.flatMap(({ peerCalls = [] }) => peerCalls)],
    log: base.log.write,
  })
  base.opened.defer(peers.stop)
  base.members.ask = peers.ask
  base.network.onOpen(peers.join)
  return peers
}

/** The calls for logs, health and support archives. Secrets are removed from the responses. */
function diagnosticCalls(base: DaemonContext, { driver, distribution, mesh }: Parts): PeerCallHandler[] {
  const { config, core, features } = base
  const secrets = async (): Promise<string[]> => [
    ...ownSecrets(base.identity, base.token.all(), config),
    ...passwordsInFiles(config),
    ...(await secretsIn(secretPathsOf(config))),
  ]
  const journal = startJournal({
    log: base.log,
    unit: ownSystemdUnit(process.env),
    program: () => core.planned() && programLogOf(core.settings().distribution, config),
    secrets,
  })
  base.opened.defer(() => journal.stop())
  const health = localHealth({
    ...controlPlaneOf(base, distribution),
    directory: config.stateDirectory,
    newestBackup: () => features.flatMap((each) => each.newestBackup?.() ?? [])[0] ?? null,
    volumeAges: () => features.flatMap((each) => each.volumeAges?.() ?? []),
    replicatedVolumes: replicatedVolumesOf(features),
    settings: () => core.planned()?.settings.k3s ?? null,
  })
  const checks = async (): Promise<CheckResult[]> => {
    const { cluster } = config.settings
    const names = CHECKS_BESIDE_MESH.map(async (name) => {
      const problems = await runCheck(name, { ...config, cluster, mayServe: true })
      return { name, about: '', problems }
    })
    return [...(await Promise.all(names)), ...(await checkEnvironment({ cluster, peers: [] }))]
  }
  const logQuery = {
    of: z.enum(['muster', 'program', 'all']),
    ageMs: z.number().int().min(0).nullable(),
    lines: z.number().int().min(0).max(LOG_LINES_MAX),
    follow: z.boolean(),
  }
  return [
    peerCall('logs', logQuery, {}, (query, signal) => journal.read(query, signal)),
    peerCall('health', {}, { isRoutine: true }, async () => [await health.machine()]),
    peerCall('apps', { brief: z.boolean().default(false) }, { isRoutine: true }, async ({ brief }) =>
      new Redactor(await secrets()).redactAll(await health.apps(brief)),
    ),
    peerCall('app-remarks', {}, { isRoutine: true }, async () => [await health.remarks()]),
    peerCall('volumes', {}, {}, () => health.volumes()),
    peerCall('machine-file', {}, { isForServers: true }, () => machineOutline('/')),
    peerCall('errand-output', {}, { isForServers: true }, async () => {
      const redactor = new Redactor(await secrets())
      const directory = guardedCommandDirectory(config.stateDirectory)
      return await readGuardedCommandOutput(directory, (line) => redactor.redactLine('output', line))
    }),
    peerCall('support', {}, {}, async function* (_, signal) {
      const sources = {
        version: base.version,
        censor: new Redactor(await secrets()),
        status: driver.status(),
        history: driver.history(),
        events: features.flatMap((each) => each.recentEvents?.() ?? []),
        paths: () => Object.fromEntries(mesh.routes()),
        settings: () => settingsAsFiles(config, core.planned()?.settings ?? null),
      }
      yield* supportFiles({ ...sources, checks, journal }, signal)
    }),
  ]
}
