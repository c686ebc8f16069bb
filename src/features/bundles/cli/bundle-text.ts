/** Formats the contents of an offline bundle, and the commands that install them. */

import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { formatTable } from '../../../cli/terminal/table.ts'
import { shellQuotedIfNeeded } from '../../../core/base/shell-quoted.ts'
import { type BundledFile, type BundleManifest, listBundledFiles } from '../manifest.ts'

const KIND_LABELS: Readonly<Record<BundledFile['what'], string>> = {
  program: 'program',
  images: 'container images',
  manifest: 'manifests',
  os: 'operating system',
  container: 'operating system',
  muster: 'muster itself',
}

export const bundleBytes = (bundle: BundleManifest): number =>
  listBundledFiles(bundle).reduce((sum, { size }) => sum + size, 0)

export function bundleTable(bundle: BundleManifest): string[] {
  const rows = listBundledFiles(bundle).map(({ what, name, arch, size }) =>
    [
      KIND_LABELS[what],
      arch === null || name.startsWith(`${arch}-`) ? name : `${name} for ${arch}`,
      sizeText(size),
    ].map(sanitizeText),
  )
  return formatTable(['what', 'name', 'size'], rows)
}

export function upgradeCommands({ files }: BundleManifest): string[] {
  const osImages = files.filter(({ what }) => what === 'os' || what === 'container')
  return groupIntoReleases(osImages).map(
    (images) => `  muster upgrade ${upgradeArgs(images).map(quoteArg).join(' ')}`,
  )
}

/** Returns the commands to run on each machine to update muster from the bundle (docs/updating-muster.md). */
export const updateCommands = ({ muster = [] }: BundleManifest): string[] =>
  muster.map(({ name, sha256 }) => {
    const file = quoteArg(name)
    const install = name.endsWith('.deb')
      ? `apt install ./${file}`
      : `tar -C /usr/local --strip-components=1 -xzf ${file} && systemctl restart muster`
    return `  muster bundle fetch ${file}@sha256:${sha256} && ${install}`
  })

const quoteArg = (arg: string): string => shellQuotedIfNeeded(sanitizeText(arg))

/** Groups a bundle's OS images into sets for one upgrade each, with at most one image per CPU architecture. */
function groupIntoReleases(osImages: readonly BundledFile[]): BundledFile[][] {
  const releases: BundledFile[][] = []
  for (const file of osImages) {
    const release = releases.find(
      (group) =>
        isArchSpecificDownload(file) &&
        group.every((other) => isArchSpecificDownload(other) && other.arch !== file.arch),
    )
    if (release === undefined) releases.push([file])
    else release.push(file)
  }
  return releases
}

const isArchSpecificDownload = ({ arch, source }: BundledFile): boolean => arch !== null && source !== null

/**
 * Returns the `muster upgrade` arguments that install an offline bundle's OS images. Several images are given by URL
 * and checksum. That works offline too, because machines look for the checksum in the bundle before downloading.
 */
function upgradeArgs(images: readonly BundledFile[]): string[] {
  const [first, ...remaining] = images
  if (first === undefined) return []
  if (remaining.length > 0) {
    return images.map(({ arch, source, sha256 }) => `${arch}=${source}@sha256:${sha256}`)
  }
  const { name, architectures = [] } = first
  return [`bundle:${name}`, ...(architectures.length > 0 ? ['--arch', ...architectures] : [])]
}
