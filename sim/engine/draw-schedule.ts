/**
 * Generates a seed's schedule: machines, network, and timed faults. Everything is generated before the run, so that
 * removing one fault does not affect the others. Changing this code changes every seed's schedule.
 */
import type { ServerTarget } from '../../src/core/base/settings.ts'
import type { ByzantinePlan } from '../actors/byzantine-node.ts'
import { withAbsentAgents } from '../seeds/absent-agents.ts'
import { withApps } from '../seeds/apps.ts'
import { withCommandsForAll } from '../seeds/commands-for-all.ts'
import { withDifferingFiles } from '../seeds/differing-files.ts'
import { withFailoverSetting } from '../seeds/failovers.ts'
import { drawFaults } from '../seeds/faults.ts'
import { withGuardedCommands } from '../seeds/guarded-commands.ts'
import { withMembership } from '../seeds/membership.ts'
import { withNewImages } from '../seeds/new-images.ts'
import { withNewManifests } from '../seeds/new-manifests.ts'
import { withNewSettings } from '../seeds/new-settings.ts'
import { withNewTokens } from '../seeds/new-tokens.ts'
import { withQuorumLoss } from '../seeds/quorum-losses.ts'
import { withRestores } from '../seeds/restores.ts'
import { withSealedSettings } from '../seeds/sealed-settings.ts'
import { withSharedAddress } from '../seeds/shared-addresses.ts'
import { withShutdowns } from '../seeds/shutdowns.ts'
import { drawNetwork, THOUSAND } from '../seeds/speeds.ts'
import { withStolenKey } from '../seeds/stolen-key.ts'
import { drawTargetedFaults, type Focus } from '../seeds/targeted-faults.ts'
import { CLUSTER } from './defaults.ts'
import { type Random, randomFrom } from './random.ts'
import type { MachinePlan, Schedule, ScheduleExtension } from './schedule.ts'

const DISKS: readonly (readonly number[])[] = [[0], [0], [1], [0, 1, 2, 8, 40], [5, 5, 5, 300]]

/** The order matters: for example, a token rotation builds on an earlier revocation. */
const EXTENSIONS: readonly ScheduleExtension[] = [
  withMembership,
  withNewSettings,
  withNewImages,
  withRestores,
  withNewTokens,
  withGuardedCommands,
  withQuorumLoss,
  withCommandsForAll,
  withSharedAddress,
  withDifferingFiles,
  withFailoverSetting,
  withNewManifests,
  withShutdowns,
  withSealedSettings,
  withApps,
  withStolenKey,
  withAbsentAgents,
]

export function drawSchedule(seed: number): Schedule {
  const random = randomFrom(seed, 'schedule')
  const plain = drawMachinesAndFaults(seed, random)
  const { faults, ...drawn } = EXTENSIONS.reduce((schedule, subject) => subject(schedule, random), plain)
  return { ...drawn, faults: faults.toSorted((a, b) => a.at - b.at) }
}

function drawMachinesAndFaults(seed: number, random: Random): Schedule {
  const focus = random.pick(['founding', 'leader', 'datastore', 'mixed', 'mixed'] as const)
  const count = drawCount(random, focus)
  const isThousand = count >= THOUSAND
  const size = drawSize(random, isThousand ? 9 : count)
  const { expect } = size
  const calmAt = Math.min(random.pick(CALMS[focus]), isThousand ? THOUSAND_CALM_MS : Number.POSITIVE_INFINITY)
  const spreadMs = random.pick([0, 0, 50, 3_000, 60_000])
  const differing = random.perMille(120) && !isThousand
  const machines = Array.from(
    { length: count },
    (_, i): MachinePlan => ({
      startAt: Math.min(random.below(spreadMs + 1) + (i < size.early ? 0 : random.below(calmAt)), calmAt),
      expect: differing && i >= size.early ? Math.max(2, count - size.early) : expect,
      hostName: random.perMille(300) ? 'node' : `host-${i}`,
      preference: random.perMille(800) ? 'neutral' : random.pick(['prefer', 'avoid']),
      cpus: random.pick([1, 2, 4, 4, 64]),
      memoryMiB: random.pick([512, 2_048, 2_048, 262_144]),
      driftPpm: random.pick([0, 0, 50, -50, 500, 20_000, -20_000]),
      wallOffsetMs: random.pick([0, 0, 3_600_000, -3_600_000, 40_000]),
      diskMs: random.pick(DISKS),
    }),
  )
  return {
    seed,
    machines,
    cluster: {
      ...CLUSTER,
      servers: random.pick<ServerTarget>(['auto', 'auto', 'auto', 1, 3, 5]),
      distribution: focus === 'datastore' || random.perMille(700) ? 'etcd' : 'none',
      replaceAfterMs: 0,
      ...(isThousand ? { maxNodes: 2 * THOUSAND } : {}),
    },
    settleMs: random.pick([2_000, 5_000, 15_000]),
    network: drawNetwork(random, count),
    faults: [...drawTargetedFaults(random, focus, calmAt), ...drawFaults(random, count, calmAt)],
    byzantine: random.perMille(150) ? drawByzantine(random) : null,
    crypto: random.perMille(15) && count <= 5 ? 'real' : 'symbolic',
    encoded: random.perMille(60) && !isThousand,
    calmAt,
    boundMs: 900_000,
    endAt: null,
  }
}

const CALMS: Readonly<Record<Focus, readonly number[]>> = {
  founding: [10_000, 30_000],
  leader: [30_000, 90_000],
  datastore: [150_000, 400_000],
  mixed: [5_000, 15_000, 30_000, 60_000, 120_000],
}

/** Runs with a thousand machines are expensive, so their fault phase is short. */
const THOUSAND_CALM_MS = 30_000

/** A run with a thousand machines takes as long as hundreds of normal seeds, so such runs are rare. */
const THOUSAND_ONE_IN = 200_000

function drawCount(random: Random, focus: Focus): number {
  if (random.below(THOUSAND_ONE_IN) === 0) return THOUSAND
  if (random.perMille(2)) return 50
  return random.pick(focus === 'founding' ? [3, 4, 4, 5, 6, 7] : [1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7, 8, 9])
}

/** Picks the expected cluster size. In rare seeds, more machines start at once than rule 1 covers. */
function drawSize(random: Random, count: number): { readonly expect: number; readonly early: number } {
  const roll = random.below(100)
  if (roll < 65 || count === 1) return { expect: count, early: count }
  if (roll < 90) {
    const expect = random.between(Math.min(2, count - 1), count - 1)
    return { expect, early: expect + random.below(2) }
  }
  if (roll < 96) return { expect: count + 1, early: count }
  return { expect: random.between(1, count), early: count }
}

function drawByzantine(random: Random): ByzantinePlan {
  return {
    everyMs: random.pick([20, 100, 500, 2_000]),
    startAt: random.pick([0, 0, 3_000, 20_000]),
    bootstraps: random.perMille(200),
    replays: random.perMille(700),
    floods: random.perMille(200),
    advertises: random.perMille(400),
  }
}
