/**
 * Assigns a new cluster ID to restored etcd data. The ID is stored only in the header of each write-ahead log file.
 *
 * etcd derives cluster and member IDs from the peer URL and a token, which k3s and k0s do not let us set. A second
 * restore at the same address therefore gets the same IDs as the first, and the former members treat the restored
 * server as a lagging peer. If their leader is still running, it overwrites the restored data with the old log, which
 * leaves the server with the old members and no quorum. With a new cluster ID, etcd rejects the former members.
 */
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire'
import { errorText } from '../../../core/base/error-text.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { Marker } from '../marker.ts'
import { crc32c, encodeFrame, METADATA_RECORD, parseSegment, type WalRecord } from './wal.ts'

/**
 * Rewrites the cluster ID in a freshly restored etcd data directory. After an interruption, repeat the whole restore.
 * Returns null on success. If the write-ahead log cannot be parsed, returns the reason instead of throwing, so that a
 * future log format does not make restores fail.
 */
export async function renewClusterId(directory: string, { genesis, epoch }: Marker): Promise<string | null> {
  const walDirectory = join(directory, 'member/wal')
  const files = await readVerifiedLog(walDirectory).catch(errorText)
  if (typeof files === 'string') return files

  const clusterId = createHash('sha256').update(`${genesis} ${epoch}`).digest().readBigUInt64BE()
  let crc = 0
  for (const { name, records } of files) {
    const frames = records.map(({ type, data: originalData }) => {
      const data = type === METADATA_RECORD ? withClusterId(originalData, clusterId) : originalData
      crc = crc32c(crc, data)
      return encodeFrame({ type, crc, data })
    })
    await writeDurably(join(walDirectory, name), Buffer.concat(frames))
  }
  return null
}

async function readVerifiedLog(walDirectory: string): Promise<{ name: string; records: WalRecord[] }[]> {
  const names = (await readdir(walDirectory)).filter((name) => name.endsWith('.wal')).sort()
  const files = await Promise.all(
    names.map(async (name) => ({
      name,
      records: parseSegment(await readFile(join(walDirectory, name))).records,
    })),
  )

  const records = files.flatMap((file) => file.records)
  if (!records.some(({ type }) => type === METADATA_RECORD)) {
    throw new Error('etcd’s write-ahead log has no cluster ID')
  }

  let crc = 0
  for (const record of records) {
    crc = crc32c(crc, record.data)
    if (crc !== record.crc) throw new Error('etcd’s write-ahead log has an unexpected checksum')
  }
  return files
}

function withClusterId(metadata: Uint8Array, clusterId: bigint): Uint8Array {
  const reader = new BinaryReader(metadata)
  const writer = new BinaryWriter()
  while (reader.pos < reader.len) {
    const [field, wireType] = reader.tag()
    const value = reader.skip(wireType)
    // Field 2 of etcd's metadata record is the cluster ID.
    if (field === 2) writer.tag(field, wireType).uint64(clusterId)
    else writer.tag(field, wireType).raw(value)
  }
  return writer.finish()
}
