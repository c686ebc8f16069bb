/** Defines where official k3s releases are downloaded from, and which release is the default. */
import type { KubernetesSettings } from './settings.ts'

export type ReleaseArchitecture = KubernetesSettings['artefacts'][number]['arch']

export interface ReleaseSource {
  /** The URL from which k3s releases are downloaded, as `URL/VERSION/FILE`. Null if the user has disabled downloads. */
  readonly address: string | null
  /** The default release for new clusters. The name matches MUSTER_K3S_TESTED, which overrides it. */
  readonly tested: {
    readonly version: string
    readonly sha256: Checksums
  }
}

type Checksums = Readonly<Partial<Record<ReleaseArchitecture, string>>>

export const OFFICIAL_K3S: ReleaseSource = {
  address: 'https://github.com/k3s-io/k3s/releases/download',
  tested: {
    version: 'v1.36.6+k3s1',
    sha256: {
      amd64: '66ceb8e67edfa547195135d74783bfadc2ecc04a91059e90ae5f70a3dbc98c15',
      arm64: '49dcecdb4f64f5e92bdc52d204d407fb39729e492f09074488125ee58b6f2895',
    },
  },
}

/** The defaults of earlier muster releases. Existing clusters still download them for their new machines. */
const FORMER_DEFAULTS: Readonly<Record<string, Checksums>> = {
  'v1.36.3+k3s1': {
    amd64: '2f98a9f8fe5782479ee2d54e70a1b10a7f6fd4cae8d38ed3098452dc6eed76b5',
    arm64: 'c9a209103f480f163b7c6a56f00862b4481927b284dc29a3716bb70d886691a8',
  },
  'v1.36.5+k3s1': {
    amd64: 'd73847bcd3c5fccef0115b372e2f9a91f3032dc84bbf71518a4617565294d313',
    arm64: '135e34cb9e8a1cfae3cb55577789e93501efe7edc080a8b2630458a85b07721e',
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

/** Returns the checksum that muster knows without asking the download server, if any. */
export function pinnedChecksum(
  { tested }: ReleaseSource,
  version: string,
  arch: ReleaseArchitecture,
): string | null {
  if (version === tested.version) return tested.sha256[arch] ?? null

  // An owner who overrides the default may serve their own builds under the official version numbers.
  if (tested.version !== OFFICIAL_K3S.tested.version) return null
  return FORMER_DEFAULTS[version]?.[arch] ?? null
}
