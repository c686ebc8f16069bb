/** Defines the container image archives that `muster app apply --image` uploads. Changing them needs no rollout. */
import * as z from 'zod'
import { countSchema } from '../base/record.ts'
import { manifestFileSchema, manifestNameSchema } from './settings.ts'

/** Limits the JSON size of the archive list, because every cluster state update contains the whole list. */
export const ARCHIVES_CHARACTERS_MAX = 32_768
export const ARCHIVE_IMAGES_MAX = 64

export const archiveSchema = z.strictObject({
  sha256: manifestFileSchema.shape.sha256,
  size: countSchema,
  /** The image names in containerd's form, such as `docker.io/library/shop:1.5`. */
  images: z
    .array(z.string().regex(/^\w[\w./:@-]{0,383}$/))
    .min(1)
    .max(ARCHIVE_IMAGES_MAX),
  /** Only machines with one of these CPU architectures get the archive. */
  architectures: z.array(z.string().max(32)).min(1).max(16),
})
export type Archive = z.infer<typeof archiveSchema>

export const appArchiveSchema = archiveSchema.extend({ app: manifestNameSchema })
export type AppArchive = z.infer<typeof appArchiveSchema>

/** The image archives of all apps, oldest first. */
export const appArchivesSchema = z
  .array(appArchiveSchema)
  .refine((archives) => JSON.stringify(archives).length <= ARCHIVES_CHARACTERS_MAX)

/** Maps each image name to the newest archive that contains the image for this architecture. */
export const newestArchiveByImage = <T extends Archive>(
  archives: readonly T[],
  architecture: string,
): Map<string, T> =>
  new Map(
    archives
      .filter(({ architectures }) => architectures.includes(architecture))
      .flatMap((archive) => archive.images.map((name) => [name, archive] as const)),
  )

/** Returns the archives to keep. For each image in `usedImages`, the newest archive per CPU architecture is kept. */
export const archivesInUse = <T extends Archive>(
  archives: readonly T[],
  usedImages: ReadonlySet<string>,
): T[] =>
  archives.filter((archive) =>
    archive.architectures.some((architecture) =>
      [...newestArchiveByImage(archives, architecture)].some(
        ([name, source]) => source === archive && usedImages.has(name),
      ),
    ),
  )
