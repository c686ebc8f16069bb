/**
 * The last shutdown. It has a file of its own, because it is no part of the core's state: a machine must power off
 * in time also while its core waits for a full disk.
 */
import { readFileSync } from 'node:fs'
import { uptime } from 'node:os'
import { join } from 'node:path'
import {
  recordAt,
  type ShutdownRecord,
  shutdownRecordSchema,
  type Uptime,
} from '../../core/shutdown/order.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { bootId } from './identity/fingerprint.ts'

const FILE = 'shutdown.json'

/** Where the kernel names no boot, each run of the daemon counts as one. */
const BOOT = bootId() ?? crypto.randomUUID()

export const uptimeNow = (): Uptime => ({ boot: BOOT, now: Math.round(uptime() * 1_000) })

/** As of now. Null if the file is missing or damaged. */
export function readShutdown(directory: string, at = uptimeNow()): ShutdownRecord | null {
  try {
    return recordAt(shutdownRecordSchema.parse(JSON.parse(readFileSync(join(directory, FILE), 'utf8'))), at)
  } catch {
    return null
  }
}

export const keepShutdown = (directory: string, record: ShutdownRecord): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(record))
