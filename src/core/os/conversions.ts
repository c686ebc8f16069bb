/**
 * Finds an earlier conversion of a container image to a file system image, so that an upgrade can reuse it. Converting
 * the same container image again gives a different digest. Without the earlier result, muster could not recognise that
 * an upgrade repeats a previous one.
 */
import * as z from 'zod'
import { countSchema } from '../base/record.ts'
import type { OsRelease } from '../plan/os.ts'
import { OS_VERSION_LENGTH_MAX } from '../plan/os-schema.ts'
import type { FailedImage } from './repeated-upgrade.ts'

export const CONVERSIONS_MAX = 256

const sha256Schema = z.string().regex(/^[0-9a-f]{64}$/)

export const conversionSchema = z.object({
  /** The `id` of the container image. */
  container: sha256Schema,
  /** The SHA-256 of the file system image. */
  digest: sha256Schema,
  size: countSchema,
  version: z.string().max(OS_VERSION_LENGTH_MAX).nullable(),
})
export type Conversion = z.infer<typeof conversionSchema>

export interface ContainerIdentity {
  /** A hash of the architecture, version label and uncompressed layers. Tags and archive formats do not affect it. */
  readonly id: string
  /** The SHA-256 of the top-level index or manifest, to which references are pinned. */
  readonly rootDigest: string
  readonly architecture: string
}

export interface ClusterImages {
  /** The release of the latest OS rollout. */
  readonly target: OsRelease | null
  /** This machine's architecture, which an image without an architecture in `target` is meant for. */
  readonly localArchitecture: string
  /** The digests of the images that the members report as booted. */
  readonly booted: readonly string[]
  readonly failed: readonly FailedImage[]
}

/** Appends the conversions that are not known yet, and drops the oldest ones beyond the limit. */
export function withConversions(
  knownConversions: readonly Conversion[],
  addedConversions: readonly Conversion[],
): Conversion[] {
  const byDigest = new Map(
    [...knownConversions, ...addedConversions].map((conversion) => [conversion.digest, conversion]),
  )
  return [...byDigest.values()].slice(-CONVERSIONS_MAX)
}

/** Lists the conversions of a container image in this order: the latest rollout's, booted ones, failed ones, others. */
export function listConversions(
  container: ContainerIdentity,
  knownConversions: readonly Conversion[],
  cluster: ClusterImages,
): Conversion[] {
  const { target, booted, failed } = cluster

  const rankOf = ({ digest }: Conversion): number => {
    if (target?.images.some((image) => image.digest === digest)) return 0
    if (booted.includes(digest)) return 1
    return failed.some((image) => image.digest === digest) ? 2 : 3
  }

  const recordedConversions = knownConversions.filter((conversion) => conversion.container === container.id)
  return withConversions(conversionsInTarget(cluster, container), recordedConversions).sort(
    (a, b) => rankOf(a) - rankOf(b),
  )
}

/** Finds a conversion by its pinned reference. Servers have no record if an agent or a release before 0.7.0 made it. */
function conversionsInTarget(
  { target, localArchitecture }: ClusterImages,
  { id, rootDigest, architecture }: ContainerIdentity,
): Conversion[] {
  if (target === null) return []
  return target.images.flatMap(({ digest, size, arch, source }) => {
    const isSameSource = source?.endsWith(`@sha256:${rootDigest}`) === true
    const imageArchitecture = arch ?? localArchitecture
    if (!isSameSource || size === null || imageArchitecture !== architecture) return []
    return [{ container: id, digest, size, version: target.version }]
  })
}
