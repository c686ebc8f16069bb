/** Saves a snapshot like `etcdctl snapshot save`: the database, followed by its SHA-256. */
import { createWriteStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { hashFile } from '../../base/files/checksum.ts'
import type { ClientCredentials } from '../kubernetes/api.ts'
import { connectEtcd } from './client.ts'

const SUM_BYTES = 32

export async function saveSnapshot(url: string, credentials: ClientCredentials, path: string): Promise<void> {
  const etcd = connectEtcd(credentials)
  try {
    await pipeline(etcd.snapshot(url), createWriteStream(path, { mode: 0o600 }))
  } finally {
    etcd.close()
  }
  await checkSnapshot(path)
}

async function checkSnapshot(path: string): Promise<void> {
  await using file = await open(path, 'r')
  const { size } = await file.stat()
  if (size <= SUM_BYTES) throw new Error('etcd sent an empty snapshot')
  const sum = await hashFile('sha256', file, { bytes: size - SUM_BYTES })
  const expected = Buffer.alloc(SUM_BYTES)
  await file.read(expected, 0, SUM_BYTES, size - SUM_BYTES)
  if (!sum.digest().equals(expected)) throw new Error('the snapshot does not match its checksum')
}
