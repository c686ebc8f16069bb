/**
 * Manages images in the containerd of k3s or k0s through `ctr`. Their auto-import directory is unsuitable: it needs a
 * second copy of each file, is imported again at each start, reports no failures, and never releases an image.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesKind } from '../../../core/base/settings.ts'
import type { Archive } from '../../../core/kubernetes/app-archives.ts'
import { runProgram } from '../../../host/base/run-program.ts'

export interface StoredImage {
  readonly name: string
  readonly digest: string
  /** The checksum of the archive from which muster imported the image, or null for other images. */
  readonly archive: string | null
}

export interface Containerd {
  images(): Promise<StoredImage[]>
  /** Returns the image names of all containers, including exited containers. */
  imagesInUse(): Promise<Set<string>>
  import(path: string, archive: Archive): Promise<void>
  remove(names: readonly string[]): Promise<void>
}

const SOCKETS = { k3s: '/run/k3s/containerd/containerd.sock', k0s: '/run/k0s/containerd.sock' } as const
const ARCHIVE_LABEL = 'muster.dev/archive'
/** This label keeps the kubelet from garbage-collecting an image that no pod uses yet. */
const PINNED_LABEL = 'io.cri-containerd.pinned=pinned'
/** The timeout of `ctr` allows for importing gigabytes onto an SD card. */
const CTR_TIMEOUT_MS = 3_600_000

export interface DistributionPaths {
  readonly kind: KubernetesKind
  readonly dataDirectory: string
  /** The paths of the k3s or k0s binary to try before searching PATH. */
  readonly binaries: readonly string[]
}

/** Returns a client for this machine's containerd, or null if containerd has not started. */
export function localContainerd(
  { kind, dataDirectory, binaries }: DistributionPaths,
  signal: AbortSignal,
): Containerd | null {
  if (!existsSync(SOCKETS[kind])) return null

  const unpackedCtr = join(dataDirectory, 'data/current/bin/ctr')
  const [binary = kind, ...leadingArgs] = existsSync(unpackedCtr)
    ? [unpackedCtr]
    : [binaries.find(existsSync) ?? kind, 'ctr']

  const ctr = async (...commandArgs: string[]): Promise<string[][]> => {
    const args = [...leadingArgs, '--address', SOCKETS[kind], '--namespace', 'k8s.io', ...commandArgs]
    const {
      ok,
      stdout,
      why: errorOutput,
    } = await runProgram(binary, args, { signal, timeoutMs: CTR_TIMEOUT_MS })
    if (!ok) throw new Error(errorOutput.split('\n').at(-1))
    const [, ...rows] = stdout.split('\n')
    return rows.map((row) => row.trim().split(/\s+/))
  }

  return {
    images: async () =>
      (await ctr('images', 'list')).map(([name = '', , digest = '', ...otherColumns]) => ({
        name,
        digest,
        archive: new RegExp(`${ARCHIVE_LABEL}=(\\w+)`).exec(otherColumns.join())?.[1] ?? null,
      })),
    imagesInUse: async () => new Set((await ctr('containers', 'list')).map(([, image = '']) => image)),
    async import(path, { sha256, images }) {
      // Import the image without unpacking its layers. containerd unpacks them when the first pod starts, and then uses
      // the snapshotter that is configured for Kubernetes. power-cut/synced-images.ts makes that step durable.
      await ctr('images', 'import', '--no-unpack', path)
      for (const name of images) {
        await ctr('images', 'label', name, PINNED_LABEL, `${ARCHIVE_LABEL}=${sha256}`)
      }
    },
    remove: async (names) => void (await ctr('images', 'remove', '--sync', ...names)),
  }
}
