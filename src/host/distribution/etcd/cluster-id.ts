/**
 * Gives restored etcd data a cluster ID of its own.
 *
 * etcd derives the IDs of cluster and member from the peer URL and a token, and k3s and k0s cannot be given that
 * token. So the second restore at one address gets the IDs of the first, and the former members take the restored
 * server for their lagging peer. Their leader, still shutting down, once sent it the whole old log: the backup was
 * overwritten, and the server had three members and no quorum. With another cluster ID, etcd refuses them.
 *
 * The ID is stored only in the head of each file of the write-ahead log.
 */
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire'
import { errorText } from '../../../core/base/error-text.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { Marker } from '../marker.ts'
import { crc32c, frameOf, METADATA, parseSegment, type WalRecord } from './wal.ts'

/**
 * @param directory etcd's data, straight from a restore. If this is cut off, the restore must be repeated.
 * @returns why the ID stays. A later etcd may have another format, and that must not prevent a restore.
 */
export async function renewClusterId(directory: string, { genesis, epoch }: Marker): Promise<string | null> {
  const wal = join(directory, 'member/wal')
  const files = await readLog(wal).catch(errorText)
  if (typeof files === 'string') return files
  const id = createHash('sha256').update(`${genesis} ${epoch}`).digest().readBigUInt64BE()
  let crc = 0
  for (const { name, records } of files) {
    const frames = records.map(({ type, data: before }) => {
      const data = type === METADATA ? withClusterId(before, id) : before
      crc = crc32c(crc, data)
      return frameOf({ type, crc, data })
    })
    await writeDurably(join(wal, name), Buffer.concat(frames))
  }
  return null
}

async function readLog(wal: string): Promise<{ name: string; records: WalRecord[] }[]> {
  const names = (await readdir(wal)).filter((name) => name.endsWith('.wal')).sort()
  const files = await Promise.all(
    names.map(async (name) => ({ name, records: parseSegment(await readFile(join(wal, name))).records })),
  )
  const records = files.flatMap((file) => file.records)
  if (!records.some(({ type }) => type === METADATA)) throw new Error('etcd’s log has no cluster ID')
  let crc = 0
  for (const record of records) {
    crc = crc32c(crc, record.data)
    if (crc !== record.crc) throw new Error('a checksum in etcd’s log is not the expected one')
  }
  return files
}

function withClusterId(metadata: Uint8Array, id: bigint): Uint8Array {
  const reader = new BinaryReader(metadata)
  const writer = new BinaryWriter()
  while (reader.pos < reader.len) {
    const [field, wire] = reader.tag()
    const value = reader.skip(wire)
    if (field === 2) writer.tag(field, wire).uint64(id)
    else writer.tag(field, wire).raw(value)
  }
  return writer.finish()
}
