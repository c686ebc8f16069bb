/** Before each start of k3s: clears away what a power cut has torn, and prepares for the next one. */
import { join } from 'node:path'
import { writeSyncDropIn } from '../kubernetes/power-cut/synced-images.ts'
import { removeTornVersions } from '../kubernetes/program/unpacked-versions.ts'
import { discardTornCredentials, ensureNodePassword } from './credentials.ts'
import type { K3sPaths } from './paths.ts'

/** @returns what k3s will make again */
export async function repair(paths: K3sPaths): Promise<string[]> {
  const torn = [...(await removeTornVersions(paths.data)), ...(await discardTornCredentials(paths))]
  await ensureNodePassword(paths)
  // Releases since March 2026 import these. The second counts where a person has a template of the older format.
  const containerd = join(paths.agent, 'etc/containerd')
  await writeSyncDropIn(paths.program, join(containerd, 'config-v3.toml.d'), 3)
  await writeSyncDropIn(paths.program, join(containerd, 'config.toml.d'), 2)
  return torn
}
