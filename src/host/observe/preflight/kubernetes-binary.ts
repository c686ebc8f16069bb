/** Checks a k3s or k0s installation that already exists on this machine. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Secret } from '../../../core/base/secret.ts'
import { isKubernetes, type KubernetesKind, type Settings } from '../../../core/base/settings.ts'
import type { ReleaseSource } from '../../../core/kubernetes/k3s-release.ts'
import { type DatastoreError, problemFromError } from '../../distribution/datastore-problems.ts'
import { readData as readDataOfK0s } from '../../distribution/k0s/data.ts'
import { k0sPaths as placesOfK0s } from '../../distribution/k0s/paths.ts'
import { readData as readDataOfK3s } from '../../distribution/k3s/data.ts'
import { k3sPaths as placesOfK3s } from '../../distribution/k3s/paths.ts'
import { findBinary } from '../../distribution/kubernetes/binary/binary.ts'
import { ChecksumCache } from '../../distribution/kubernetes/binary/fetch.ts'
import { mayDownload } from '../../distribution/kubernetes/binary/k3s-supply.ts'
import { findExistingCluster } from '../../distribution/kubernetes/machine/existing-cluster.ts'
import { DEFAULT_DATA_DIRECTORY, SEARCH_PATH } from '../../distribution/kubernetes/paths.ts'
import { type DaemonPaths, distributionPaths } from '../leftover-services.ts'
import type { CheckResult } from './environment.ts'

const PATHS_BY_KIND = { k3s: placesOfK3s, k0s: placesOfK0s }

/** Returns an error if this machine has data of a Kubernetes cluster that muster did not create, and otherwise null. */
export function findUnmanagedKubernetes(
  kind: KubernetesKind,
  dataDirectory: string | null,
  root: string,
): DatastoreError | null {
  const options = {
    directory: '',
    runDirectory: '',
    root,
    binDirectory: null,
    dataDirectory: dataDirectory ?? join(root, DEFAULT_DATA_DIRECTORY[kind]),
  }

  if (kind === 'k0s') {
    const paths = placesOfK0s(options)
    return findExistingCluster(paths, readDataOfK0s(paths), root)
  }
  const paths = placesOfK3s(options)
  return findExistingCluster(paths, readDataOfK3s(paths), root)
}

/**
 * Checks the installed k3s or k0s binary. The check is skipped if the configuration names a download, or if this
 * machine already belongs to a cluster, whose settings override the local configuration.
 */
export async function checkKubernetesBinary(
  config: DaemonPaths & {
    readonly settings: Settings
    readonly origin: { readonly k3s: Secret<ReleaseSource> }
  },
): Promise<CheckResult[]> {
  const { distribution: kind, k3s: settings } = config.settings.cluster
  if (!isKubernetes(kind) || settings === null || settings.artefacts.length > 0) return []

  const { kubernetes, runDirectory } = distributionPaths(config)
  if (existsSync(kubernetes.directories[kind])) return []

  const paths = PATHS_BY_KIND[kind]({
    ...kubernetes,
    runDirectory,
    directory: kubernetes.directories[kind],
    dataDirectory: kubernetes.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
  })
  const sources = {
    paths,
    configuredBinary: kubernetes.binary,
    store: null,
    checksums: new ChecksumCache(),
    searchPath: SEARCH_PATH,
  }
  const findOptions = { signal: AbortSignal.timeout(60_000), onProblem: () => undefined }

  try {
    const { path, version } = await findBinary(settings, sources, findOptions)
    return [{ name: kind, about: `${version} at ${path}`, problems: [] }]
  } catch (error) {
    const problem = problemFromError(error, paths.state)
    const { address, tested } = config.origin.k3s.reveal()
    if (address === null || !mayDownload(problem, kubernetes.binary)) {
      return [{ name: kind, about: '', problems: [problem] }]
    }

    const about =
      settings.version === null
        ? `not installed: muster copies it from a server, or else downloads ${tested.version}`
        : `${settings.version} is not installed: muster copies it from a server, or else downloads it`
    return [{ name: kind, about, problems: [] }]
  }
}
