/** Defines the cluster settings that a Kubernetes backup includes. Later releases may add fields. */
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import * as z from 'zod'
import { BOOTSTRAP_FLAGS, bootstrapValue } from '../../core/kubernetes/bootstrap-flags.ts'
import { type KubernetesSettings, MANIFESTS_MAX, manifestListSchema } from '../../core/kubernetes/settings.ts'

export const savedSettingsSchema = z.object({
  manifests: z
    .array(
      z.object({
        ...manifestListSchema.element.shape,
        /** The gzipped manifest. Null if the server that saved the backup had not received the file yet. */
        packed: z.base64().nullable(),
      }),
    )
    .max(MANIFESTS_MAX),
  /** The values of the k3s flags that cannot change after bootstrap, by flag name. A missing entry means "unknown". */
  fixed: z.record(z.string().max(64), z.string().max(1_024)),
  /** The servers' arguments; null if they are not known. */
  args: z.array(z.string()).nullable(),
})
export type SavedSettings = z.infer<typeof savedSettingsSchema>

export const fixedFlagsOf = (args: readonly string[]): SavedSettings['fixed'] =>
  Object.fromEntries(BOOTSTRAP_FLAGS.map((flag) => [flag, bootstrapValue(args, flag)]))

/** @param find gives the path of a file by its checksum */
export async function settingsToSave(
  kind: string,
  { manifests = [], server: { args } }: KubernetesSettings,
  find: (sha256: string) => Promise<string | null>,
): Promise<SavedSettings> {
  const saved: SavedSettings['manifests'] = []
  for (const manifest of manifests) {
    const path = await find(manifest.sha256)
    const packed = path === null ? null : await promisify(gzip)(await readFile(path))
    saved.push({ ...manifest, packed: packed?.toString('base64') ?? null })
  }
  return { manifests: saved, fixed: kind === 'k3s' ? fixedFlagsOf(args) : {}, args }
}
