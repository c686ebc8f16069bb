/** Downloads k3s or k0s for inclusion in an OS image, and checks that the binary runs in that image. */
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { K3S_FILES, type ReleaseSource } from '../../core/kubernetes/k3s-release.ts'
import { computeFileSha256 } from '../../host/base/files/checksum.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { K0S } from '../../host/distribution/k0s/binary.ts'
import { K3S } from '../../host/distribution/k3s/binary.ts'
import { parseBinaryVersion } from '../../host/distribution/kubernetes/binary/binary-info.ts'
import { startContent } from '../../host/downloads/content.ts'
import { ContentError } from '../../host/downloads/errors.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import { filesInRoot, findBinaryInImage } from '../../host/os/images/image-files.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { DebianArchitecture } from './architectures.ts'
import { withOfficialK3sRelease } from './k3s-release.ts'

export interface KubernetesSource {
  readonly cluster: ClusterSettings
  readonly releases: ReleaseSource
  readonly origin: OriginOptions
  /** A directory in which the user may have placed the k3s or k0s binary, so that it need not be downloaded. */
  readonly binaryDirectory: string
}

interface DownloadContext {
  readonly workDirectory: string
  readonly signal: AbortSignal
  onStep(text: string): void
  onBytes(bytes: number, size: number | null): void
}

/**
 * Fetches the k3s or k0s binary for an OS image, and returns its path. Returns null if the cluster runs no Kubernetes,
 * or runs k0s without a configured download.
 * @throws ContentError
 */
export async function fetchKubernetesBinary(
  arch: DebianArchitecture,
  { cluster, releases, origin, binaryDirectory }: KubernetesSource,
  { workDirectory, signal, onStep, onBytes }: DownloadContext,
): Promise<string | null> {
  const { distribution: kind } = cluster
  const { k3s } =
    kind === 'k3s' ? await withOfficialK3sRelease(cluster, [arch], releases, origin, signal) : cluster
  if (k3s === null || k3s.artefacts.length === 0) return null

  const name = `${kind} ${k3s.version ?? ''}`.trim()
  const artefact = k3s.artefacts.find((candidate) => candidate.arch === arch)
  if (artefact === undefined) {
    throw new ContentError(
      'MUSTER_E_CONTENT_NOBODY',
      `distribution.download has no ${kind} binary for ${arch}`,
      'add a download for that architecture, or build for another architecture with --arch',
    )
  }

  const { sha256, url } = artefact
  const file = kind === 'k3s' ? K3S_FILES[arch] : kind
  const localPath = join(binaryDirectory, file)
  const localSha256 = (await stat(localPath).catch(() => null))?.isFile()
    ? await computeFileSha256(localPath)
    : null
  if (localSha256 === sha256) {
    onStep(`taking ${name} from ${localPath}`)
    return localPath
  }

  const hint = `put the file with SHA-256 ${sha256} at ${localPath}`
  if (localSha256 !== null) {
    const mismatchMessage = `${localPath} has SHA-256 ${localSha256}, which does not match the checksum for ${name}`
    const customBuildHint =
      'if the file is your own build, specify its version and checksum in distribution.version and distribution.download'
    if (url === null) {
      throw new ContentError('MUSTER_E_CONTENT_CHECKSUM', mismatchMessage, `${hint}; ${customBuildHint}`)
    }
    onStep(`${mismatchMessage}, so it is not used; ${customBuildHint}`)
  }
  if (url === null) {
    throw new ContentError('MUSTER_E_CONTENT_NOBODY', `there is no download URL for ${name}`, hint)
  }

  onStep(`downloading ${name}`)
  const content = await startContent({
    directory: join(workDirectory, 'downloads'),
    bytesPerSecond: null,
    origin,
    log: () => undefined,
    count: () => undefined,
  })

  const failure = new AbortController()
  const mirrorHint = `or set a mirror in MUSTER_K3S_MIRROR or a proxy in HTTPS_PROXY (pass the variable as an argument of sudo)`
  try {
    return await content.ensure(
      { sha256, size: null, url, name },
      {
        signal: AbortSignal.any([signal, failure.signal]),
        // Fail on the first download error instead of retrying indefinitely, because the user is waiting.
        progress: ({ bytes, size, problem }) => {
          if (problem === null) onBytes(bytes, size)
          else failure.abort(new ContentError(problem.code, problem.message, `${hint}, ${mirrorHint}`))
        },
      },
    )
  } finally {
    await content.stop()
  }
}

/** The timeout for running k3s or k0s in the new image to print its version, which is slow under CPU emulation. */
const VERSION_TIMEOUT_MS = 300_000

/** Whether an OS image has k3s or k0s, with the checksum or version that the settings name, if they name any. */
export async function hasDesiredKubernetes(
  root: string,
  arch: DebianArchitecture,
  { distribution: kind, k3s }: ClusterSettings,
  signal: AbortSignal,
): Promise<boolean> {
  const path = await findBinaryInImage(filesInRoot(root), kind)
  if (path === null) return false

  const artefact = k3s?.artefacts.find((candidate) => candidate.arch === arch)
  if (artefact !== undefined) return (await computeFileSha256(join(root, path))) === artefact.sha256
  if (k3s === null || k3s.version === null) return true
  return (await probeKubernetesVersion(root, kind, signal, path)) === k3s.version
}

/**
 * Test-runs k3s or k0s in the new OS image, where it cannot be replaced after the build, and returns its version.
 * @throws DiskError
 */
export async function probeKubernetesVersion(
  root: string,
  kind: ClusterSettings['distribution'],
  signal: AbortSignal,
  path = `/usr/bin/${kind}`,
): Promise<string> {
  const distribution = kind === 'k0s' ? K0S : K3S
  const unshareFlags = ['--pid', '--fork', '--kill-child', `--root=${root}`, '--mount-proc']
  const { ok, stdout, stderr } = await runProgram(
    'unshare',
    [...unshareFlags, path, ...distribution.versionArguments],
    {
      timeoutMs: VERSION_TIMEOUT_MS,
      signal,
      killSignal: 'SIGKILL',
    },
  )
  signal.throwIfAborted()

  const version = ok ? parseBinaryVersion(distribution, stdout) : null
  if (version !== null) return version

  const output = `${stdout}\n${stderr}`.trim()
  throw new DiskError(
    'MUSTER_E_DISK_BUILD',
    `${kind} does not report its version in the new OS image: ${output.slice(0, 300) || 'no output'}`,
    `use a ${kind} release binary for the machines’ architecture; if your own build needs libraries, list them in \`packages\``,
  )
}
