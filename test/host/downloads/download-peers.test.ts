import { expect, it } from 'vitest'
import { type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import { ByteRateLimit } from '../../../src/host/downloads/byte-rate-limit.ts'
import type { DownloadOptions } from '../../../src/host/downloads/download-options.ts'
import { DownloadPeers } from '../../../src/host/downloads/download-peers.ts'

const MEMBERS = Array.from({ length: 100 }, (_, index) => nodeId(`node-${index}`))

/** Returns the members that the first poll of a download asks. */
function polledMembers(source: NodeId | null): NodeId[] {
  const asked: NodeId[] = []
  const network: ReturnType<DownloadOptions['network']> = {
    id: nodeId('self'),
    connected: () => MEMBERS,
    members: () => MEMBERS.map((id) => ({ id, alive: true })),
    isMember: () => true,
    mayHaveManifests: () => true,
    streams: {
      handle: async () => undefined,
      open: async (peer) => {
        asked.push(peer)
        throw new Error('unreachable')
      },
    },
  }
  const ignore = (): undefined => undefined
  const options = {
    network: () => network,
    rateLimit: new ByteRateLimit(null),
    localBlocks: null,
    log: ignore,
    count: ignore,
  }
  const file = { sha256: 'ab'.repeat(32), name: 'file' }
  new DownloadPeers(file, options, new AbortController().signal, ignore).poll(500, source)
  return asked
}

it('a download in a large cluster polls a random sample of 16 members', () => {
  const sample = polledMembers(null)

  expect(new Set(sample).size).toBe(16)
  expect(polledMembers(null)).not.toEqual(sample)
})

it('a download in a large cluster always polls its current source, and only once', () => {
  for (const source of MEMBERS) expect(polledMembers(source).filter((id) => id === source)).toEqual([source])
})
