/**
 * Defines the format of bundles, which bring files to sites without internet access. A bundle is a plain tar archive
 * whose first entry, the manifest, lists the size and checksum of all other entries.
 *
 *     muster-bundle.json
 *     program/k3s-amd64
 *     images/k3s-airgap-images-amd64.tar.zst
 *     os/os-v2.img
 *     muster/muster-0.10.0-linux-x64.tar.gz
 */
import * as z from 'zod'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'
import { buildOutcomeSchema } from '../../host/base/outcome.ts'

export const BUNDLE_MANIFEST_FILE = 'muster-bundle.json'
/**
 * The maximum number of files in a bundle: enough for 3 binaries, 16 image archives, 32 manifests and some OS images.
 */
export const BUNDLE_FILES_MAX = 96
/** The maximum number of muster packages in a bundle: enough for a tarball and a Debian package per architecture. */
const PACKAGES_MAX = 8

const commonFileFields = {
  name: z.string().min(1).max(200),
  /** The GOARCH name, or null if the file suits all architectures or its architecture is unknown. */
  arch: z.string().max(32).nullable(),
  /** The architectures that a container image includes. */
  architectures: z.array(z.string().min(1).max(32)).max(8).optional(),
  /** The URL from which the bundled file was downloaded, with secrets removed. Null if it was a local file. */
  source: z.string().max(1_024).nullable(),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
  size: z.number().int().min(0).max(ARTEFACT_BYTES_MAX),
}

const fileSchema = z.object({
  path: z.string().regex(/^(?:program|images|manifest|os)\/[A-Za-z0-9][A-Za-z0-9._+-]{0,199}$/),
  /** The type of the bundled file. `container` means an OCI archive from which an OS image is built. */
  what: z.enum(['program', 'images', 'manifest', 'os', 'container']),
  ...commonFileFields,
})

const packageSchema = z.object({
  path: z.string().regex(/^muster\/[A-Za-z0-9][A-Za-z0-9._+~-]{0,199}$/),
  what: z.literal('muster'),
  ...commonFileFields,
})
export type BundledFile = Readonly<z.infer<typeof fileSchema> | z.infer<typeof packageSchema>>

export const manifestSchema = z.object({
  apiVersion: z.literal('muster/v1'),
  at: z.iso.datetime(),
  network: z.string().max(200),
  distribution: z.object({ kind: z.string().max(32), version: z.string().max(64).nullable() }),
  files: z.array(fileSchema).max(BUNDLE_FILES_MAX),
  /** The packages with which muster itself is installed or updated. */
  muster: z.array(packageSchema).max(PACKAGES_MAX).optional(),
})
export type BundleManifest = Readonly<z.infer<typeof manifestSchema>>

export const listBundledFiles = ({ files, muster = [] }: BundleManifest): readonly BundledFile[] => [
  ...files,
  ...muster,
]

export const bundleAnswerSchema = buildOutcomeSchema(z.object({ bundle: manifestSchema }))
export type BundleAnswer = z.infer<typeof bundleAnswerSchema>

export const bundleFileRequestSchema = z.strictObject({
  name: z.string().min(1).max(200),
  /** The requested file's SHA-256. If null, the file is taken from the newest local bundle that has its name. */
  sha256: z
    .string()
    .regex(/^[0-9a-f]{64}$/)
    .nullable(),
})
export type BundleFileRequest = z.infer<typeof bundleFileRequestSchema>

export const bundleFileAnswerSchema = buildOutcomeSchema(z.object({ path: z.string() }))
export type BundleFileAnswer = z.infer<typeof bundleFileAnswerSchema>
