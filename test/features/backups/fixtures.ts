/** Tokens, snapshots and backup files for the backup tests. */
import { createHash, randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { digest } from '../../../src/core/base/ids.ts'
import { makeToken, type Token } from '../../../src/core/base/token.ts'
import { type CheckedBackup, checkBackup, encryptBackup } from '../../../src/features/backups/backup-file.ts'
import type { SavedSettings } from '../../../src/features/backups/saved-settings.ts'

export const token = (seed = 1): Token => makeToken(new Uint8Array(32).fill(seed), 3, 'shop-12', null)

/** Writes a fake etcd snapshot: random content followed by its SHA-256. */
export function snapshotIn(directory: string, bytes = 300_000): string {
  const content = randomBytes(bytes)
  const path = join(directory, 'snapshot')
  writeFileSync(path, Buffer.concat([content, createHash('sha256').update(content).digest()]))
  return path
}

export const SECRETS = { 'server-password': 'hush' }
export const GENESIS = digest('ab'.repeat(32))

export async function backupIn(
  directory: string,
  name = 'first',
  at = 1_000,
  bytes = 300_000,
  settings: SavedSettings | null = null,
): Promise<CheckedBackup & { path: string }> {
  const path = join(directory, `${name}.sealed`)
  const recorded = {
    name,
    at,
    cluster: GENESIS,
    network: 'shop-12',
    node: 'rack-1',
    kind: 'k3s',
    version: 'v1.33.10+k3s1',
    bytes: bytes + 32,
    status: null,
    isScheduled: false,
  } as const
  await encryptBackup(
    { path: snapshotIn(directory, bytes), secrets: SECRETS, settings },
    recorded,
    token(),
    path,
  )
  return { ...(await checkBackup(path)), path }
}
