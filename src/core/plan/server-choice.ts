/** Decides how many servers a cluster has, and which machines are best suited. */
import type { NodeId } from '../base/ids.ts'
import type { Claim } from '../base/record.ts'
import type { ServerTarget } from '../base/settings.ts'

const SIZES = [7, 5, 3, 1] as const

export function serverTarget(target: ServerTarget, nodes: number): number {
  if (target !== 'auto') return target
  return nodes < 3 ? 1 : nodes <= 6 ? 3 : 5
}

const preferenceOrder = { prefer: 0, neutral: 1, avoid: 2, never: 3 } as const
/** Scores a machine's CPUs and memory coarsely, so that a difference of a few MiB does not affect the choice. */
const sizeClass = (claim: Claim): number =>
  Math.min(claim.cpus, 4) + binaryMagnitude(Math.min(claim.memoryMiB, 4096))

/** Returns floor(log2(value)), or -1 for 0. Math.log2 may round differently on another JavaScript engine. */
const binaryMagnitude = (value: number): number => 31 - Math.clz32(value)

/** Chooses the servers of a new cluster. The result is never empty, because the proposing node is always eligible. */
export function chooseServers(
  ranked: readonly { readonly node: NodeId; readonly claim: Claim }[],
  target: ServerTarget,
): NodeId[] {
  const able = ranked.filter(({ claim }) => claim.serverPreference !== 'never')
  const wanted = Math.min(serverTarget(target, ranked.length), able.length)
  const count = SIZES.find((size) => size <= wanted) ?? 1
  return byFitness(able)
    .slice(0, count)
    .map((founder) => founder.node)
}

export const byFitness = <T extends { readonly claim: Claim }>(ranked: readonly T[]): T[] =>
  [...ranked].sort(
    (a, b) =>
      preferenceOrder[a.claim.serverPreference] - preferenceOrder[b.claim.serverPreference] ||
      sizeClass(b.claim) - sizeClass(a.claim),
  )
