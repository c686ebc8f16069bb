/** Combines all oracles. Each checks a rule of docs/protocol.md by observing disk writes and messages. */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Durable } from '../../src/core/state.ts'
import type { World } from '../engine/world.ts'
import { createAbsentAgentOracle } from './absent-agents.ts'
import { createAddressOracle } from './addresses.ts'
import { createBootstrapOracle } from './bootstrap.ts'
import { createBounds } from './bounds.ts'
import { createCopies } from './copies.ts'
import { createDatastoreOracle } from './datastores.ts'
import { createDepartureOracle } from './departures.ts'
import { createFailoverOracle } from './failover.ts'
import { createGenerationOracle } from './generations.ts'
import { createInitialLevelOracle } from './initial-level.ts'
import { createLevelOracle } from './levels.ts'
import { createManifestOracle } from './manifests.ts'
import { createCommandLog } from './operator-commands.ts'
import { createOsOracle } from './os.ts'
import { createPlanOracle } from './plans.ts'
import { createQuorums } from './quorums.ts'
import { createRecordOracle } from './records.ts'
import { createReplicationOracle } from './replication.ts'
import { createRestoreOracle } from './restores.ts'
import { createRevokedKeyOracle } from './revoked-keys.ts'
import { createStepOracle } from './rollout-steps.ts'
import { createRolloutOracle } from './rollouts.ts'
import { createSealedSettingOracle } from './sealed-settings.ts'
import { createShutdownOracle } from './shutdowns.ts'
import { createStatusOracle } from './status.ts'
import type { Oracles } from './types.ts'
import type { Oracle, Violate } from './watch.ts'

export function createOracles(
  report: Violate,
  byzantineIds: ReadonlySet<NodeId>,
  leastExpect: number,
  world: () => World,
): Oracles {
  const copies = createCopies(report, world)
  const { violate } = copies
  const bootstrap = createBootstrapOracle(violate, byzantineIds, leastExpect, world, copies)
  const replication = createReplicationOracle(violate)
  const commands = createCommandLog(violate, world)
  const generations = createGenerationOracle(violate)
  const plans = createPlanOracle(violate, replication, byzantineIds, copies, commands, generations)
  const datastores = createDatastoreOracle(violate, plans, world, copies)
  const records = createRecordOracle(violate)
  const rolloutSteps = createStepOracle(violate, world, copies)
  const rollouts = createRolloutOracle(violate, world, copies, plans, rolloutSteps)
  const quorums = createQuorums(world, plans)
  const os = createOsOracle(violate, world, copies, byzantineIds, rolloutSteps, quorums)
  const restores = createRestoreOracle(violate)
  const levels = createLevelOracle(violate, world)
  const initialLevel = createInitialLevelOracle(world, copies, byzantineIds)
  const all: readonly Oracle[] = [
    levels,
    initialLevel,
    bootstrap,
    replication,
    generations,
    commands,
    plans,
    datastores,
    records,
    rolloutSteps,
    rollouts,
    os,
    createSealedSettingOracle(violate, world),
    createRevokedKeyOracle(violate, world),
    createDepartureOracle(violate),
    createAbsentAgentOracle(violate, world, copies),
  ]
  const manifests = createManifestOracle(violate, world, copies, byzantineIds)
  const shutdowns = createShutdownOracle(violate, world, copies)
  const failover = createFailoverOracle(violate, world, copies, byzantineIds)
  const disks = new Map<NodeId, Durable>()
  const status = createStatusOracle(violate, world, plans, replication, byzantineIds)
  const bounds = createBounds(violate, world, byzantineIds.size > 0)
  return {
    violate,
    byzantineIds,
    copies,
    bounds,
    levels,
    initialLevel,
    copied: (id, how, durable) => {
      copies.copied(id, how, durable, how === 'restored' ? (disks.get(id) ?? null) : null)
      if (durable === null) disks.delete(id)
      else disks.set(id, durable)
    },
    plans,
    commands,
    replication,
    bootstrap,
    generations,
    addresses: createAddressOracle(violate, world, copies, byzantineIds),
    manifests,
    shutdowns,
    failover,
    settled: (machine) => {
      status.settled(machine)
      datastores.settled(machine)
      replication.settled(machine)
    },
    watch: () => {
      status.watch()
      quorums.watch()
    },
    persisted: (id, durable) => {
      const before = copies.isCloned(id) ? null : (disks.get(id) ?? null)
      disks.set(id, durable)
      copies.persisted(id, durable)
      manifests.persisted(id, durable)
      for (const oracle of all) oracle.persisted?.(id, durable, before)
    },
    sent: (machine, to, message) => {
      copies.sent(machine, to, message)
      bounds.sent(machine)
      failover.sent(machine, to, message)
      for (const oracle of all) oracle.sent?.(machine, to, message)
    },
    ordered: (machine, order) => {
      for (const oracle of all) oracle.ordered?.(machine, order)
    },
    logged: (machine, event, fields) => {
      for (const oracle of all) oracle.logged?.(machine, event, fields)
      shutdowns.logged(machine, event)
    },
    datastoreJoined: (machine, datastore) => datastores.datastoreJoined?.(machine, datastore),
    datastoreServed: (machine, datastore) => restores.datastoreServed?.(machine, datastore),
    datastoreLeft: (machine, target) => datastores.datastoreLeft?.(machine, target),
    k3sChanged: (machine, order, before, wasRunning) => {
      for (const oracle of all) oracle.k3sChanged?.(machine, order, before, wasRunning)
    },
    snapshotTaken: (machine, name) => rollouts.snapshotTaken?.(machine, name),
    rebooted: (machine, attempt) => os.rebooted?.(machine, attempt),
    trialBooted: (machine, attempt, awakeMs) => os.trialBooted?.(machine, attempt, awakeMs),
    commandStarted: (machine, attempt) => {
      for (const oracle of all) oracle.commandStarted?.(machine, attempt)
    },
  }
}
