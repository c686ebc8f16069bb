/** Saves a snapshot like `etcdctl snapshot save`: the database, followed by its SHA-256. */
import { createWriteStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { hashFile } from '../../base/files/checksum.ts'
import type { ClientCredentials } from '../kubernetes/api.ts'
import { connectEtcd } from './client.ts'

const CHECKSUM_BYTES = 32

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
  if (size <= CHECKSUM_BYTES) throw new Error('etcd sent an empty snapshot')

  const checksum = await hashFile('sha256', file, { bytes: size - CHECKSUM_BYTES })
  const expected = Buffer.alloc(CHECKSUM_BYTES)
  await file.read(expected, 0, CHECKSUM_BYTES, size - CHECKSUM_BYTES)
  if (!checksum.digest().equals(expected)) throw new Error('the snapshot does not match its checksum')
}
