/** The files of `muster app apply --image`. They are no settings: no file of a person lists them, and they need no turns. */
import * as z from 'zod'
import { countSchema } from '../base/record.ts'
import { manifestFileSchema, manifestNameSchema } from './settings.ts'

/** Plans are sent whole. */
export const ARCHIVES_CHARACTERS_MAX = 32_768
export const ARCHIVE_IMAGES_MAX = 64

export const archiveSchema = z.strictObject({
  sha256: manifestFileSchema.shape.sha256,
  size: countSchema,
  /** As containerd writes them: `docker.io/library/shop:1.5`. */
  images: z
    .array(z.string().regex(/^\w[\w./:@-]{0,383}$/))
    .min(1)
    .max(ARCHIVE_IMAGES_MAX),
  /** Machines of others do not get it. */
  architectures: z.array(z.string().max(32)).min(1).max(16),
})
export type Archive = z.infer<typeof archiveSchema>

export const appArchiveSchema = archiveSchema.extend({ app: manifestNameSchema })
export type AppArchive = z.infer<typeof appArchiveSchema>

/** The oldest comes first. */
export const appArchivesSchema = z
  .array(appArchiveSchema)
  .refine((all) => JSON.stringify(all).length <= ARCHIVES_CHARACTERS_MAX)

/** Which archive gives each image to a machine of this architecture: the newest that has it. */
export const sourcesOfImages = <T extends Archive>(all: readonly T[], architecture: string): Map<string, T> =>
  new Map(
    all
      .filter(({ architectures }) => architectures.includes(architecture))
      .flatMap((archive) => archive.images.map((name) => [name, archive] as const)),
  )

/** Those that still give one of these images to some machine. */
export const archivesInUse = <T extends Archive>(all: readonly T[], used: ReadonlySet<string>): T[] =>
  all.filter((archive) =>
    archive.architectures.some((architecture) =>
      [...sourcesOfImages(all, architecture)].some(([name, source]) => source === archive && used.has(name)),
    ),
  )
