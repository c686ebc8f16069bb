import type { NodeId } from '../base/ids.ts'
import type { Claim } from '../base/record.ts'
import type { ServerTarget } from '../base/settings.ts'

const SIZES = [7, 5, 3, 1] as const

export function serverTarget(target: ServerTarget, nodes: number): number {
  if (target !== 'auto') return target
  return nodes < 3 ? 1 : nodes <= 6 ? 3 : 5
}

const preferenceOrder = { prefer: 0, neutral: 1, avoid: 2, never: 3 } as const
/** Roughly, so that a few MiB do not decide. */
const sizeClass = (claim: Claim): number =>
  Math.min(claim.cpus, 4) + binaryMagnitude(Math.min(claim.memoryMiB, 4096))

/** Floor; -1 for 0. Math.log2 may round differently on another engine. */
const binaryMagnitude = (value: number): number => 31 - Math.clz32(value)

/**
 * The candidate always may serve (founding.ts), so there is at least one.
 * @param ranked founders in rank order
 */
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
