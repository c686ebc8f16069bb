/** Lists the parts of a bundle: the files in the configuration, and the OS images that the user names. */
import { posix } from 'node:path'
import type { LocalManifest } from '../../../config/cluster/manifests.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { parseImageReference } from '../../../core/plan/os.ts'
import { percentDecoded } from '../../../host/base/percent-decoded.ts'
import type { EtcdArchives } from '../../../host/distribution/etcd/release.ts'
import { redactedUrl } from '../../../host/downloads/origin.ts'
import { platformArchitecture } from '../../../host/os/images/oci.ts'
import { type ImageReference, parseReference } from '../../../host/os/images/registry/reference.ts'
import type { BundledFile } from '../manifest.ts'

export interface BundlePart extends Pick<BundledFile, 'what' | 'name' | 'arch' | 'architectures' | 'source'> {
  /** The file's name in the bundle. */
  readonly file: string
  readonly from: PartSource
}

export type PartSource =
  /** A file with a known checksum. `names` lists the file names to look for locally. */
  | {
      readonly kind: 'known'
      readonly sha256: string
      readonly url: string | null
      readonly names: readonly string[]
    }
  | { readonly kind: 'path'; readonly path: string }
  | { readonly kind: 'installed'; readonly prefix: string }
  | {
      readonly kind: 'registry'
      readonly reference: ImageReference
      readonly architectures: readonly string[]
    }

export interface PlannedBundle {
  readonly parts: readonly BundlePart[]
  /** Warnings about files that the bundle will lack, because the configuration does not name them. */
  readonly warnings: readonly string[]
}

/** @param architectures the architectures to include; empty means all those in the configuration */
export function planBundleParts(
  { distribution: kind, k3s }: ClusterSettings,
  etcd: EtcdArchives,
  architectures: readonly string[],
): PlannedBundle {
  if (kind === 'etcd') return etcdParts(etcd, architectures)
  if (k3s === null) return { parts: [], warnings: [] }

  const { version, images, kubevip, manifests = [] } = k3s
  const binaries = selectBinaries(k3s.artefacts, architectures)
  const warnings = [
    ...missingArchitectureWarnings(kind, k3s.artefacts, architectures),
    ...(k3s.artefacts.length > 0
      ? []
      : [
          `${kind} itself is missing: ${kind === 'k3s' ? 'add --k3s, ' : ''}set distribution.version and distribution.download, or install it on each machine`,
        ]),
    ...(images.length > 0
      ? []
      : [
          `container images are missing: without a registry, pods start only if distribution.images names the image archive of the ${kind} release`,
        ]),
    ...(kubevip === null || images.length === 0
      ? []
      : [
          `one of the archives must contain ${kubevip.image}:${kubevip.version}, which provides the virtual IP ${kubevip.eip}`,
        ]),
  ]

  const parts = [
    ...binaries.map(({ arch, sha256, url }): BundlePart => {
      const names = [...(url === null ? [] : [fileNameFromUrl(url)]), kind, `${kind}-${arch}`]
      return {
        what: 'program',
        name: `${kind} ${version ?? ''}`.trim(),
        arch,
        source: redactedSource(url),
        file: `${kind}-${arch}`,
        from: { kind: 'known', sha256, url, names },
      }
    }),
    ...images.map(
      ({ name, sha256, url }): BundlePart => ({
        what: 'images',
        name,
        arch: null,
        source: redactedSource(url),
        file: name,
        from: { kind: 'known', sha256, url, names: [name, ...(url === null ? [] : [fileNameFromUrl(url)])] },
      }),
    ),
    // Manifests without a URL are not bundled, because they are distributed with the configuration.
    ...manifests.flatMap(({ name, sha256, url }) => (url === null ? [] : appPart(name, 'yaml', url, sha256))),
  ]
  return { parts, warnings }
}

const appPart = (name: string, extension: string, url: string, sha256: string): BundlePart => ({
  what: 'manifest',
  name,
  arch: null,
  source: redactedSource(url),
  file: `${name}.${extension}`,
  from: { kind: 'known', sha256, url, names: [fileNameFromUrl(url)] },
})

/** Lists the archives of Helm charts that have a URL. Their values may be secret, and stay in the configuration. */
export const chartParts = (manifests: readonly LocalManifest[]): PlannedBundle => ({
  parts: manifests.flatMap(({ name, chart }) =>
    chart?.download ? appPart(name, 'tgz', chart.download.url, chart.download.sha256) : [],
  ),
  warnings: manifests
    .filter(({ chart }) => chart?.isRemote)
    .map(
      ({ name }) =>
        `the chart ${name} is missing: list its .tgz archive with url and checksum, or download it with \`helm pull\` and list it with file`,
    ),
})

function etcdParts(etcd: EtcdArchives, architectures: readonly string[]): PlannedBundle {
  const warnings = [
    ...missingArchitectureWarnings('etcd', etcd, architectures),
    ...(etcd.length > 0
      ? []
      : ['etcd itself is missing: set distribution.download, or install it on each machine']),
  ]

  const parts = selectBinaries(etcd, architectures).map(({ arch, sha256, url }): BundlePart => {
    // Put the architecture into the file name, because a mirror may use the same name for all architectures.
    const file = `etcd-${arch}.tar.gz`
    const downloadName = url === null ? file : fileNameFromUrl(url)
    const version = /v\d+\.\d+\.\d+/.exec(downloadName)?.[0] ?? ''
    return {
      what: 'program',
      name: `etcd ${version}`.trim(),
      arch,
      source: redactedSource(url),
      file,
      from: { kind: 'known', sha256, url, names: [downloadName] },
    }
  })
  return { parts, warnings }
}

/** Returns the default architectures for container images: those in the configuration, or else this computer's. */
export function listArchitectures({ k3s }: ClusterSettings, etcd: EtcdArchives): readonly string[] {
  const configured = (k3s?.artefacts ?? etcd).map(({ arch }) => arch)
  return configured.length > 0 ? configured : [platformArchitecture()]
}

type Artefacts = KubernetesSettings['artefacts']

const selectBinaries = (artefacts: Artefacts, architectures: readonly string[]): Artefacts =>
  artefacts.filter(({ arch }) => architectures.length === 0 || architectures.includes(arch))

const missingArchitectureWarnings = (
  kind: string,
  artefacts: Artefacts,
  architectures: readonly string[],
): string[] =>
  architectures
    .filter((arch) => artefacts.length > 0 && !artefacts.some((artefact) => artefact.arch === arch))
    .map((arch) => `${kind} for ${arch} is missing: distribution.download has no entry for that architecture`)

/** Parses an OS image argument, which is a local path or any form that `muster upgrade` accepts. */
export function parseOsImagePart(arg: string, architectures: readonly string[]): BundlePart | null {
  const image = parseImageReference(arg, null)
  if (image !== null && image.source !== null) {
    const { arch, digest: sha256, source } = image
    if (source.startsWith('file:')) return null
    const name = `${arch === null ? '' : `${arch}-`}${safeFileName(fileNameFromUrl(source))}`
    return {
      what: 'os',
      name,
      arch,
      source: redactedSource(source),
      file: name,
      from: { kind: 'known', sha256, url: source, names: [fileNameFromUrl(source)] },
    }
  }

  const [, text] = /^(?:docker|oci):(?:\/\/)?(.+)$/.exec(arg) ?? []
  const reference = text === undefined ? null : parseReference(text)
  if (reference !== null) {
    const { repository, target, digest } = reference
    // Name the file after the tag, or after the first 12 hex digits of `sha256:DIGEST`.
    const name = safeFileName(
      `${posix.basename(repository)}-${digest === null ? target : digest.slice(7, 19)}.tar`,
    )
    return {
      what: 'container',
      name,
      arch: null,
      architectures: [...architectures],
      source: arg,
      file: name,
      from: { kind: 'registry', reference, architectures },
    }
  }

  const [, kind, path = ''] = /^(?:(ocifile|file):)?([^:]+)$/.exec(arg) ?? []
  if (path === '') return null
  const name = safeFileName(posix.basename(path))
  const what = kind === 'ocifile' ? 'container' : 'os'
  return { what, name, arch: null, source: null, file: name, from: { kind: 'path', path } }
}

/** Removes credentials and signatures from a URL before it is stored in the bundle, which is not encrypted. */
const redactedSource = (url: string | null): string | null => (url === null ? null : redactedUrl(url))

const fileNameFromUrl = (url: string): string => percentDecoded(posix.basename(new URL(url).pathname))

/** Converts a name into a file name that is valid on any file system. */
const safeFileName = (name: string): string =>
  name.replaceAll(/[^A-Za-z0-9._+-]/g, '_').replace(/^[^A-Za-z0-9]+/, '') || 'os'
