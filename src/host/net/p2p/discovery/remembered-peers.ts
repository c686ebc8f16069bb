/** Saves peer addresses to disk, so that a restarted daemon finds its peers without mDNS or configured addresses. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../../base/files/durable-file.ts'
import type { KnownPeer } from '../dialling/peer-store.ts'

const FILE = 'peers.json'
/** How often peer addresses are saved. Addresses that are lost in a crash are learned again from other peers. */
const WRITE_MS = 60_000
/**
 * Peer addresses are first saved after this short delay, because a daemon that restarts without them may find no peers.
 */
const FIRST_WRITE_MS = 5_000

const schema = z.array(
  z.strictObject({ id: z.string().max(128), addresses: z.array(z.string().max(256)).max(64) }),
)

export async function readRememberedPeers(directory: string): Promise<readonly KnownPeer[]> {
  try {
    return schema.parse(JSON.parse(await readFile(join(directory, FILE), 'utf8')))
  } catch {
    return []
  }
}

export interface PeersFile {
  stop(): Promise<void>
}

export function keepPeersFile(directory: string, known: () => readonly KnownPeer[]): PeersFile {
  let written = ''
  const write = async (): Promise<void> => {
    const text = JSON.stringify(known())
    if (text === written || text === '[]') return
    try {
      await writeDurably(join(directory, FILE), text)
      written = text
    } catch {
      // Ignore write errors: the state store already reports disk problems.
    }
  }
  const first = setTimeout(() => void write(), FIRST_WRITE_MS)
  const timer = setInterval(() => void write(), WRITE_MS)
  return {
    stop: async () => {
      clearTimeout(first)
      clearInterval(timer)
      await write()
    },
  }
}
