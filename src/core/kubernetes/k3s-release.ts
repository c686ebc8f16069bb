/** Defines where official k3s releases are downloaded from, and which release is the default. */
import type { KubernetesSettings } from './settings.ts'

export type ReleaseArchitecture = KubernetesSettings['artefacts'][number]['arch']

export interface ReleaseSource {
  /** The URL from which k3s releases are downloaded, as `URL/VERSION/FILE`. Null if the user has disabled downloads. */
  readonly address: string | null
  readonly tested: {
    readonly version: string
    readonly sha256: Readonly<Partial<Record<ReleaseArchitecture, string>>>
  }
}

/** The default k3s release. Its checksums come from the published `sha256sum-amd64.txt` and `sha256sum-arm64.txt`. */
export const OFFICIAL_K3S: ReleaseSource = {
  address: 'https://github.com/k3s-io/k3s/releases/download',
  tested: {
    version: 'v1.36.3+k3s1',
    sha256: {
      amd64: '2f98a9f8fe5782479ee2d54e70a1b10a7f6fd4cae8d38ed3098452dc6eed76b5',
      arm64: 'c9a209103f480f163b7c6a56f00862b4481927b284dc29a3716bb70d886691a8',
    },
  },
}

/** The file name of the k3s binary for each architecture, as used in release downloads and checksum files. */
export const K3S_FILES: Readonly<Record<ReleaseArchitecture, string>> = {
  amd64: 'k3s',
  arm64: 'k3s-arm64',
  arm: 'k3s-armhf',
}

export const releaseUrl = ({ address }: ReleaseSource, version: string, file: string): string | null =>
  address === null ? null : `${address}/${encodeURIComponent(version)}/${file}`

export const pinnedChecksum = (
  { tested }: ReleaseSource,
  version: string,
  arch: ReleaseArchitecture,
): string | null => (version === tested.version ? (tested.sha256[arch] ?? null) : null)
