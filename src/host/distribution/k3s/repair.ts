/** Removes files that a power cut has corrupted, and enables durable writes. This runs before each start of k3s. */
import { join } from 'node:path'
import { removeTornVersions } from '../kubernetes/binary/unpacked-versions.ts'
import { writeSyncDropIn } from '../kubernetes/power-cut/synced-images.ts'
import { discardTornCredentials, ensureNodePassword } from './credentials.ts'
import { removeFutureCertificates } from './future-certificates.ts'
import type { K3sPaths } from './paths.ts'

/** Repairs k3s' files after a power cut or a clock change. Returns the discarded paths, which k3s regenerates. */
export async function repairK3sFiles(paths: K3sPaths): Promise<string[]> {
  const discardedPaths = [...(await removeTornVersions(paths.data)), ...(await discardTornCredentials(paths))]
  await ensureNodePassword(paths)

  // k3s releases since March 2026 import containerd drop-ins from config-v3.toml.d, or from config.toml.d if the user's
  // containerd template has version 2.
  const containerdDirectory = join(paths.agent, 'etc/containerd')
  await writeSyncDropIn(paths.binaryInfo, join(containerdDirectory, 'config-v3.toml.d'), 3)
  await writeSyncDropIn(paths.binaryInfo, join(containerdDirectory, 'config.toml.d'), 2)

  return [...discardedPaths, ...(await removeFutureCertificates(paths))]
}
