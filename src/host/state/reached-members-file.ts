/**
 * Stores which members an only server reached before it booted a new OS image (core/os/reached-members.ts). The list
 * has its own file because earlier releases reject a state file with an unknown key.
 */
import { join } from 'node:path'
import { type ReachedMembers, reachedMembersSchema } from '../../core/os/state.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'

const FILE = 'reached-members.json'

/** Returns null if the file is missing or damaged. */
export function readReachedMembers(directory: string): ReachedMembers | null {
  return readJsonFile(join(directory, FILE), reachedMembersSchema)
}

export const saveReachedMembers = (directory: string, reached: ReachedMembers): Promise<void> =>
  writeDurably(join(directory, FILE), JSON.stringify(reached))
