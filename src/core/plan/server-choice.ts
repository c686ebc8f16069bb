/** Decides how many servers a cluster has, and which machines are best suited. */
import type { NodeId } from '../base/ids.ts'
import type { Claim } from '../base/record.ts'
import { type ClusterSettings, isKubernetes, type ServerTarget } from '../base/settings.ts'

const SERVER_COUNTS = [7, 5, 3, 1] as const

export function targetServerCount(target: ServerTarget, nodeCount: number): number {
  if (target !== 'auto') return target
  if (nodeCount < 3) return 1
  return nodeCount <= 6 ? 3 : 5
}

const PREFERENCE_ORDER = { prefer: 0, neutral: 1, avoid: 2, never: 3 } as const

/** Scores a machine's CPUs and memory coarsely, so that a difference of a few MiB does not affect the choice. */
const sizeClass = (claim: Claim): number =>
  Math.min(claim.cpus, 4) + binaryMagnitude(Math.min(claim.memoryMiB, 4096))

/** Returns floor(log2(value)), or -1 for 0. Math.log2 may round differently on another JavaScript engine. */
const binaryMagnitude = (value: number): number => 31 - Math.clz32(value)

/** A machine with 2 GB reports less, because the firmware and the kernel reserve up to about 350 MiB. */
const SERVER_MEMORY_MIN_MIB = 1_600
const SERVER_CORES_MIN = 2

export const lacksMemory = ({ memoryMiB }: Claim): boolean => memoryMiB < SERVER_MEMORY_MIN_MIB
export const lacksCores = ({ cpus }: Claim): boolean => cpus < SERVER_CORES_MIN

/**
 * Scores how far a machine is below the minimum for a Kubernetes server. Missing memory is worse than a missing core.
 */
const shortfall = (claim: Claim): number => 2 * Number(lacksMemory(claim)) + Number(lacksCores(claim))

/** With `minimum-first`, a machine below the minimum for a Kubernetes server ranks last within its preference. */
export type ServerRanking = 'minimum-first' | 'size'

export const serverRankingFor = ({ distribution }: ClusterSettings): ServerRanking =>
  isKubernetes(distribution) ? 'minimum-first' : 'size'

/** Chooses the servers of a new cluster. The result is never empty, because the proposing node is always eligible. */
export function chooseServers(
  candidates: readonly { readonly node: NodeId; readonly claim: Claim }[],
  target: ServerTarget,
  ranking: ServerRanking,
): NodeId[] {
  const eligible = candidates.filter(({ claim }) => claim.serverPreference !== 'never')
  const desiredCount = Math.min(targetServerCount(target, candidates.length), eligible.length)
  const count = SERVER_COUNTS.find((size) => size <= desiredCount) ?? 1

  return sortByServerFitness(eligible, ranking)
    .slice(0, count)
    .map((candidate) => candidate.node)
}

export const sortByServerFitness = <T extends { readonly claim: Claim }>(
  candidates: readonly T[],
  ranking: ServerRanking,
): T[] =>
  [...candidates].sort(
    (a, b) =>
      PREFERENCE_ORDER[a.claim.serverPreference] - PREFERENCE_ORDER[b.claim.serverPreference] ||
      (ranking === 'minimum-first' ? shortfall(a.claim) - shortfall(b.claim) : 0) ||
      sizeClass(b.claim) - sizeClass(a.claim),
  )
