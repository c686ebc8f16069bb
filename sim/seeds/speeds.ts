/** Generates a schedule's network latency, loss and bandwidth. */

import type { Random } from '../engine/random.ts'
import type { NetworkPlan } from '../network/network.ts'

export const THOUSAND = 1_000

const DELAYS: readonly (readonly number[])[] = [
  [1],
  [0, 1, 1, 2, 5],
  [10, 20, 20, 30, 60, 200],
  [1, 1, 1, 1, 800],
  [80, 120, 150, 400],
]

export const drawNetwork = (random: Random, count: number): NetworkPlan => ({
  ...cappedForSize(drawSpeeds(random), count),
  ...drawNoise(random),
  ...drawBandwidth(random),
})

/**
 * Limits message loss in large clusters. With 20 % loss and fifty machines, or 5 % and a thousand, some machine has
 * always just missed two heartbeats, so they are never all ready at once.
 */
function cappedForSize(network: NetworkPlan, count: number): NetworkPlan {
  if (count < 20) return network
  return { ...network, lossPerMille: Math.min(network.lossPerMille, count < THOUSAND ? 50 : 0) }
}

function drawSpeeds(random: Random): NetworkPlan {
  const isUnordered = random.perMille(350)
  return {
    ordered: !isUnordered,
    delaysMs: random.pick(DELAYS),
    lossPerMille: isUnordered ? random.pick([0, 10, 50, 200]) : 0,
    duplicatePerMille: isUnordered ? random.pick([0, 10, 50, 200]) : 0,
    discoverMs: random.pick([
      [5, 20, 50],
      [100, 500, 1_000],
      [50, 2_000, 9_000],
    ]),
    redialMs: random.pick([
      [20, 50],
      [200, 500, 1_000],
      [1_000, 5_000],
    ]),
    noticeMs: random.pick([
      [1, 5],
      [50, 500],
      [3_000, 15_000],
    ]),
  }
}

/** Adds bit flips. The transport encryption detects each one and closes the connection. */
const drawNoise = (random: Random): Partial<NetworkPlan> =>
  random.perMille(100) ? { corruptPerMille: random.pick([1, 5, 30]) } : {}

/** Adds a bandwidth limit, which applies only if messages are encoded. */
const drawBandwidth = (random: Random): Partial<NetworkPlan> =>
  random.perMille(350) ? { bytesPerSecond: random.pick([4_000, 20_000, 100_000]) } : {}
