/**
 * Starts the core state machine, and connects its effects to the components that execute them. The core makes all
 * decisions but does no I/O, so this file also reads the machine's state for it, and runs the preflight checks.
 */

import { randomBytes } from 'node:crypto'
import { configuredHosts } from '../../config.ts'
import { withDefaults } from '../../core/base/setting-keys.ts'
import type { NodeStart } from '../../core/events.ts'
import { meshNames } from '../../core/mesh-spec.ts'
import { shutdownHoldOf } from '../../core/shutdown/request.ts'
import { guarded } from '../../core/status/guard.ts'
import { stackOf } from '../base/as-error.ts'
import type { Failover } from '../distribution/failover/failover.ts'
import { isKubeletUnreachable } from '../distribution/failover/kubelet-probe.ts'
import type { Distribution } from '../distribution/reconciler/reconciler.ts'
import { observeKubernetes } from '../observe/health/read-workloads.ts'
import { findUnderReplicatedApps } from '../observe/health/under-replicated-apps.ts'
import { daemonSecrets } from '../observe/journal/daemon-secrets.ts'
import { runPreflightChecks } from '../observe/preflight/checks.ts'
import { type Preflight, startPreflight } from '../observe/preflight/preflight.ts'
import { platformArchitecture } from '../os/images/oci.ts'
import { DOWNTIME_FILE, HARDWARE_IDS_FILE, REACHED_MEMBERS_FILE } from '../state/auxiliary-files.ts'
import { type CoreDriver, type CoreHost, startCoreDriver, startReadOnlyDriver } from '../state/core-driver.ts'
import { ephemeralReason } from '../state/ephemeral.ts'
import { machineClaim } from '../state/identity/claim.ts'
import { bootId, machineFingerprint, machineHardwareIds } from '../state/identity/fingerprint.ts'
import type { DaemonContext } from './context.ts'
import { createReplicatedVolumesReader } from './feature.ts'
import {
  createControlPlane,
  type FileComponents,
  type MeshComponents,
  type SystemComponents,
} from './parts.ts'

interface Components extends MeshComponents, FileComponents, SystemComponents {
  readonly distribution: Distribution
  readonly failover: Failover
}

/** The running state machine, and the preflight checks that keep reporting to it. */
export interface Core {
  readonly driver: CoreDriver
  readonly preflight: Preflight
}

type StartupChecks = Pick<Parameters<typeof startPreflight>[0], 'config' | 'initialResult'>

/**
 * Runs the preflight checks at startup. Skips them if this machine is already in a cluster, so that it restarts
 * quickly.
 */
export async function runStartupChecks({
  config,
  cluster,
  durable,
  identity,
}: DaemonContext): Promise<StartupChecks> {
  // The claim is this machine's description of itself for its peers. `mayServe` is whether it may become a server.
  const mayServe = machineClaim(identity, config.settings).serverPreference !== 'never'
  const preflightConfig = { ...config, cluster, mayServe, hosts: configuredHosts(config) }
  return {
    config: preflightConfig,
    // `durable` is the state on disk, and `certified` its latest committed plan, which only a cluster member has.
    initialResult: durable?.certified
      ? { problems: [], routes: '' }
      : await runPreflightChecks(preflightConfig),
  }
}

/** Starts the state machine from the saved state, and then the preflight checks that repeat while the daemon runs. */
export function startCore(
  context: DaemonContext,
  parts: Components,
  { config: preflightConfig, initialResult }: StartupChecks,
): Core {
  const { config, core, crypto, durable, identity, log, network, cleanup, redactor } = context
  const { stateDirectory, settings } = config

  // From format level 15 on, the hardware IDs are in a file of their own instead of the state file.
  const knownHardwareIds = durable?.hardware ?? HARDWARE_IDS_FILE.read(stateDirectory)
  const start: NodeStart = {
    id: identity.id,
    settings: { ...settings, cluster: withDefaults(settings.cluster), omittedKeys: config.omittedKeys },
    claim: machineClaim(identity, settings),
    version: context.version,
    architecture: platformArchitecture(),
    fingerprint: machineFingerprint(),
    hardwareIds: machineHardwareIds('/', knownHardwareIds?.board),
    storedHardwareIds: knownHardwareIds,
    downtime: DOWNTIME_FILE.read(stateDirectory),
    reachedMembers: REACHED_MEMBERS_FILE.read(stateDirectory),
    boot: bootId(),
    shutdown: shutdownHoldOf(context.shutdown),
    ephemeral: ephemeralReason(stateDirectory),
    fallbackBoot: context.fallbackBoot,
    damaged: context.damaged,
    entropy: randomBytes(32),
    wallMs: Date.now(),
    durable,
    distribution: redactor.observedState(parts.distribution.observedState()),
    hasServingChecks: true,
    preflight: initialResult.problems.map(({ code }) => code),
  }

  // If the state file is unreadable (`damaged`), the daemon only reports that error, and takes no part in the cluster.
  const driver =
    start.damaged === null
      ? startCoreDriver(crypto, createCoreHost(context, parts), start)
      : startReadOnlyDriver(crypto, context.bugs, start)
  cleanup.defer(() => driver.stop())
  core.start(driver)

  const preflight = startPreflight({
    config: preflightConfig,
    initialResult,
    status: driver.status,
    plannedSettings: () => driver.settings()?.settings ?? null,
    memberAddresses: () => driver.status().nodes.flatMap(({ address }) => address ?? []),
    traffic: () => parts.mesh.traffic(),
    onProblems: (codes) => driver.handle({ kind: 'preflight', codes }),
    log: log.write,
  })
  cleanup.defer(preflight.stop)
  context.problemSources.push(preflight.problems)
  network.onOpen(preflight.join)
  return { driver, preflight }
}

/**
 * Returns the functions that execute the core's effects. Each `apply…Spec` passes a desired state to the component that
 * brings it about.
 */
function createCoreHost(context: DaemonContext, parts: Components): CoreHost {
  const { bugs, config, identity, log, network, report, redactor, token } = context
  const { stateDirectory } = config
  const { mesh, names, sharedAddress, distribution, slots, commandWatch, guardedCommandRunner } = parts
  const { send, dial, publish, lookup, setRevoked } = network

  const readProblemsSafely = (problems: CoreHost['problems']) =>
    guarded(bugs.report, 'status.problems.machine', problems, [])

  return {
    ...report,
    send,
    dial,
    publish,
    lookup,
    blockPeers: setRevoked,
    save: context.store.save,
    applyMeshSpec: (spec) => {
      mesh.apply(spec)
      names.update(config.writesHostNames ? meshNames(spec) : [])
    },
    applyDistributionSpec: (spec) => distribution.apply(spec),
    applyManifestsSpec: (spec) => parts.manifests.apply(spec),
    applyAddressSpec: sharedAddress.apply,
    applyFailoverSpec: parts.failover.apply,
    isKubeletUnreachable,
    appsMissingReplicas: () =>
      observeKubernetes(createControlPlane(context, distribution), ({ api }) =>
        findUnderReplicatedApps(
          api,
          context.core.driver.status().nodes,
          createReplicatedVolumesReader(context.features),
        ),
      ),
    applyOsSpec: (spec) => void slots.then((osUpdater) => osUpdater.apply(spec)),
    // The serving checks verify, around an upgrade, that this machine can run pods and serve traffic.
    applyServingSpec: parts.serving.apply,
    applyGuardedCommandSpec: guardedCommandRunner.apply,
    watchGuardedCommand: commandWatch.watch,
    // Switches to a rotated network token.
    renewNetwork: (rotation) => {
      token.rotate(rotation)
      if (rotation.secret !== null) redactor.setSecrets(daemonSecrets(identity, token.all(), config))
    },
    // Ignore errors when saving these auxiliary files. A failing disk is reported when the main state file is saved.
    saveHardwareIds: (hardwareIds) =>
      void HARDWARE_IDS_FILE.save(stateDirectory, hardwareIds).catch(() => undefined),
    saveReachedMembers: (reachedMembers) =>
      void REACHED_MEMBERS_FILE.save(stateDirectory, reachedMembers).catch(() => undefined),
    saveDowntime: (downtime) => void DOWNTIME_FILE.save(stateDirectory, downtime).catch(() => undefined),
    problems: () => [
      // After a rotation, a weak token in the configuration admits nobody, and `token.problems` asks to replace it.
      ...config.warnings.filter(
        ({ code }) => code !== 'config.weak-token' || token.newest() === config.token,
      ),
      ...redactor.problems(context.problemSources.flatMap(readProblemsSafely)),
      ...readProblemsSafely(() => token.problems()),
    ],
    bugs,
    onFatalError: (error) => {
      log.write('error', 'core.failed', { message: stackOf(error) })
      context.requestExit('failed')
    },
  }
}
