/** Removes files that a power cut has corrupted, and enables durable writes. This runs before each start of k3s. */
import { join } from 'node:path'
import { removeTornVersions } from '../kubernetes/binary/unpacked-versions.ts'
import { writeSyncDropIn } from '../kubernetes/power-cut/synced-images.ts'
import { discardTornCredentials, ensureNodePassword } from './credentials.ts'
import { removeFutureCertificates } from './future-certificates.ts'
import type { K3sPaths } from './paths.ts'

/** k3s releases since March 2026 import containerd drop-ins from the directory for the version of the template. */
export const containerdDropInDirectories = ({ agent }: K3sPaths): Readonly<Record<2 | 3, string>> => ({
  2: join(agent, 'etc/containerd/config.toml.d'),
  3: join(agent, 'etc/containerd/config-v3.toml.d'),
})

/** Repairs k3s' files after a power cut or a clock change. Returns the discarded paths, which k3s regenerates. */
export async function repairK3sFiles(paths: K3sPaths): Promise<string[]> {
  const discardedPaths = [...(await removeTornVersions(paths.data)), ...(await discardTornCredentials(paths))]
  await ensureNodePassword(paths)

  const directories = containerdDropInDirectories(paths)
  for (const format of [2, 3] as const) await writeSyncDropIn(paths.binaryInfo, directories[format], format)

  return [...discardedPaths, ...(await removeFutureCertificates(paths))]
}
