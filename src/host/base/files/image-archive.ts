/** Reads the files and manifests of an OCI or `docker save` archive. */
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import type { ParsedTarEntry } from 'modern-tar'
import * as z from 'zod'
import { fullImageName } from '../../../core/status/apps/images.ts'
import { tarEntries } from './tar.ts'

/**
 * Maps the normalized path of each file to the result of `readFile`. A link gets the result of its target, because
 * Docker stores repeated layers as links. Links are resolved only within the archive.
 */
export async function readImageArchive<T>(
  bytes: Readable,
  readFile: (file: ParsedTarEntry) => Promise<T>,
): Promise<Map<string, T>> {
  const files = new Map<string, T>()
  const links: [from: string, to: string][] = []

  for await (const entry of tarEntries(bytes)) {
    const { name, type = 'file', linkname = '' } = entry.header
    const path = posix.normalize(name)
    if (type === 'symlink') links.push([path, posix.join(posix.dirname(path), linkname)])
    if (type === 'link') links.push([path, posix.normalize(linkname)])
    if (type === 'file') files.set(path, await readFile(entry))
  }

  for (const [linkPath, targetPath] of links) {
    const target = files.get(targetPath)
    if (target !== undefined) files.set(linkPath, target)
  }
  return files
}

/** The annotations that name an image in an OCI index. */
export const OCI_REF_NAME_ANNOTATION = 'org.opencontainers.image.ref.name'
export const CONTAINERD_NAME_ANNOTATION = 'io.containerd.image.name'

/** Parses Docker's manifest.json. Its paths become keys for the result of {@link readImageArchive}. */
export const dockerManifestSchema = z.array(
  z.object({
    Config: z.string().transform((path) => posix.normalize(path)),
    Layers: z.array(z.string().transform((path) => posix.normalize(path))).nullish(),
    RepoTags: z.array(z.string()).nullish(),
  }),
)

/** Returns the schemas of an OCI index and manifest. The caller decides how strictly their descriptors are checked. */
export const ociSchemas = <Entry extends z.ZodType>(descriptors: z.ZodArray<Entry>) => ({
  indexSchema: z.object({ manifests: descriptors }),
  manifestSchema: z.object({ config: descriptors.element, layers: descriptors }),
})

const descriptorSchema = z.object({
  digest: z.string(),
  annotations: z.record(z.string(), z.string()).default({}),
})
type Descriptor = z.infer<typeof descriptorSchema>
const { indexSchema, manifestSchema } = ociSchemas(z.array(descriptorSchema))
const INDEX_DEPTH_MAX = 3

/**
 * Lists the container images in an archive, each with one image config per platform. If the archive has both an OCI
 * index.json and a Docker manifest.json, index.json is used, as in containerd.
 */
export function listArchiveImages(
  files: ReadonlyMap<string, unknown>,
): { image: string; configs: unknown[] }[] {
  if (!files.has('index.json')) {
    return dockerManifestSchema.parse(files.get('manifest.json') ?? []).flatMap(({ Config, RepoTags }) =>
      (RepoTags?.length ? RepoTags.map(fullImageName) : ['']).map((image) => ({
        image,
        configs: [files.get(Config)],
      })),
    )
  }

  const blobOf = ({ digest }: Descriptor): unknown => files.get(`blobs/${digest.replace(':', '/')}`)

  // Collect the image config of each platform that an OCI descriptor refers to. Skip platforms whose layers are
  // missing, because a multi-platform index also lists platforms that were not saved to the archive.
  const configsOf = (descriptor: Descriptor, depth: number): unknown[] => {
    const manifest = manifestSchema.safeParse(blobOf(descriptor)).data
    if (manifest?.layers.every((layer) => blobOf(layer) !== undefined)) return [blobOf(manifest.config)]

    const nestedIndex = depth < INDEX_DEPTH_MAX ? indexSchema.safeParse(blobOf(descriptor)).data : undefined
    return nestedIndex?.manifests.flatMap((child) => configsOf(child, depth + 1)) ?? []
  }

  return indexSchema.parse(files.get('index.json')).manifests.map((entry) => ({
    image: entry.annotations[CONTAINERD_NAME_ANNOTATION] ?? entry.annotations[OCI_REF_NAME_ANNOTATION] ?? '',
    configs: configsOf(entry, 1),
  }))
}
