/** Saves peer addresses to disk, so that a restarted daemon finds its peers without mDNS or configured addresses. */

import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../../base/files/durable-file.ts'
import { readJsonFile } from '../../../base/files/json.ts'
import type { KnownPeer } from '../dialling/peer-store.ts'

const FILE_NAME = 'peers.json'
/** How often peer addresses are saved. Addresses that are lost in a crash are learned again from other peers. */
const WRITE_INTERVAL_MS = 60_000
/**
 * The delay from startup until peer addresses are first saved to disk. It is short, so that a daemon that restarts soon
 * afterwards can already use the saved addresses to find its peers.
 */
const FIRST_WRITE_DELAY_MS = 5_000

const peersFileSchema = z.array(
  z.strictObject({ id: z.string().max(128), addresses: z.array(z.string().max(256)).max(64) }),
)

export const readRememberedPeers = (directory: string): readonly KnownPeer[] =>
  readJsonFile(join(directory, FILE_NAME), peersFileSchema) ?? []

export interface PeersFile {
  stop(): Promise<void>
}

export function keepPeersFile(directory: string, knownPeers: () => readonly KnownPeer[]): PeersFile {
  let lastWrittenText = ''

  const write = async (): Promise<void> => {
    const text = JSON.stringify(knownPeers())
    if (text === lastWrittenText || text === '[]') return
    try {
      await writeDurably(join(directory, FILE_NAME), text)
      lastWrittenText = text
    } catch {
      // Ignore a failure to save the peer addresses. A disk problem is reported when the node's state file is saved.
    }
  }

  const firstWriteTimer = setTimeout(() => void write(), FIRST_WRITE_DELAY_MS)
  const timer = setInterval(() => void write(), WRITE_INTERVAL_MS)
  return {
    stop: async () => {
      clearTimeout(firstWriteTimer)
      clearInterval(timer)
      await write()
    },
  }
}
