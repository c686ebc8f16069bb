/**
 * Stores the record of the last `muster shutdown`. The record is not part of the main state file, because a machine
 * must power off on time even while a full disk blocks saving that file.
 */
import { uptime } from 'node:os'
import { join } from 'node:path'
import {
  advanceShutdownRecord,
  type ShutdownRecord,
  shutdownRecordSchema,
  type Uptime,
} from '../../core/shutdown/request.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { bootId } from './identity/fingerprint.ts'

const SHUTDOWN_FILE = 'shutdown.json'

/** If the kernel provides no boot ID, each run of the daemon counts as a new boot. */
const BOOT_ID = bootId() ?? crypto.randomUUID()

export const uptimeNow = (): Uptime => ({ boot: BOOT_ID, now: Math.round(uptime() * 1_000) })

/** Returns the shutdown record, adjusted to the current uptime, or null if the file is missing or damaged. */
export function readShutdown(directory: string, now = uptimeNow()): ShutdownRecord | null {
  const record = readJsonFile(join(directory, SHUTDOWN_FILE), shutdownRecordSchema)
  return record && advanceShutdownRecord(record, now)
}

export const writeShutdown = (directory: string, record: ShutdownRecord): Promise<void> =>
  writeDurably(join(directory, SHUTDOWN_FILE), JSON.stringify(record))
