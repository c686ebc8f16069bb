import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import {
  keepPeersFile,
  readRememberedPeers,
} from '../../../../../src/host/net/p2p/discovery/remembered-peers.ts'
import { useEmptyDirectory } from '../../../../directories.ts'

describe('the peer addresses that the daemon caches on disk', () => {
  const directory = useEmptyDirectory()

  it('are saved when the daemon stops', async () => {
    const known = [{ id: 'peer', addresses: ['/ip4/192.0.2.1/tcp/7946'] }]
    await keepPeersFile(directory, () => known).stop()
    expect(readRememberedPeers(directory)).toEqual(known)
  })

  it('are not erased if a later run of the daemon finds no peers', async () => {
    const known = [{ id: 'peer', addresses: ['/ip4/192.0.2.1/tcp/7946'] }]
    await keepPeersFile(directory, () => known).stop()
    await keepPeersFile(directory, () => []).stop()
    expect(readRememberedPeers(directory)).toEqual(known)
  })

  it.each([
    ['is empty', ''],
    ['is invalid JSON', '{'],
    ['has a malformed entry', '[{"id":1}]'],
    ['has an entry with an unknown field', '[{"id":"a","addresses":["b"],"more":1}]'],
  ])('are read as an empty list if peers.json %s', async (_label, text) => {
    writeFileSync(join(directory, 'peers.json'), text)
    expect(readRememberedPeers(directory)).toEqual([])
  })

  it('are saved by the next write after a write has failed', async () => {
    const known = [{ id: 'peer', addresses: ['/ip4/192.0.2.1/tcp/7946'] }]
    const late = join(directory, 'late')
    const file = keepPeersFile(late, () => known)
    await file.stop()

    mkdirSync(late)
    await file.stop()
    expect(readRememberedPeers(late)).toEqual(known)
  })

  it('stay unsaved, without an error, if the daemon cannot write peers.json', async () => {
    const gone = join(directory, 'gone')
    await keepPeersFile(gone, () => [{ id: 'peer', addresses: [] }]).stop()
    expect(() => readFileSync(join(gone, 'peers.json'))).toThrow(/ENOENT/)
  })
})
