/** Keeps a machine's part in its pairings in a file, so that the machine's promises survive a restart. */

import { dirname } from 'node:path'
import * as z from 'zod'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../../host/base/files/json.ts'

export interface StoredList<Item> {
  readonly initial: readonly Item[]
  /** Calls must not overlap. */
  write(items: readonly Item[]): Promise<void>
}

/** An unreadable file counts as empty. The servers then report the machine's pairings again. */
export const listFile = <Item>(path: string, schema: z.ZodType<Item>): StoredList<Item> => ({
  initial: readJsonFile(path, z.array(schema)) ?? [],
  async write(items) {
    await makeDirectoryDurably(dirname(path))
    await writeDurably(path, JSON.stringify(items))
  },
})
