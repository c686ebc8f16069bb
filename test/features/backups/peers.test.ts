import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { BackupFolder } from '../../../src/features/backups/destination.ts'
import { PeerCopies } from '../../../src/features/backups/peer-copies.ts'
import { BackupPeer, serveBackups } from '../../../src/features/backups/peers.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { SerialQueue } from '../../../src/host/base/serial-queue.ts'
import { ByteRateLimit } from '../../../src/host/downloads/byte-rate-limit.ts'
import { serveFiles, wholeFile } from '../../../src/host/downloads/serve-files.ts'
import type { Streams } from '../../../src/host/net/p2p/streams/streams.ts'
import { testDirectory } from '../../directories.ts'
import { makePeers } from '../../host/net/p2p/peers.ts'
import { backupIn, GENESIS } from './fixtures.ts'

let directory: string
let asking: Streams
let server: BackupPeer
/** The nodes that are allowed to access backups. */
let servers: Set<NodeId>
/** Called when the server searches for backups that it lacks. */
let onCatchUp: () => Promise<void>
let isDaily = false

beforeEach(async () => {
  const peers = makePeers()
  onTestFinished(() => peers.end())
  directory = join(testDirectory(), 'local')
  mkdirSync(directory)
  const one = await peers.start()
  const other = await peers.start({ peers: [one.address] })
  await expect.poll(() => other.network.connected(), { timeout: 60_000 }).toContain(one.id)
  servers = new Set([other.id])
  onCatchUp = async () => undefined
  asking = other.network.streams
  server = new BackupPeer(one.id, 'rack-1', asking, SYSTEM_CLOCK)
  await serveBackups(one.network.streams, {
    local: new BackupFolder('here', directory, true),
    rateLimit: new ByteRateLimit(null),
    mayHaveBackups: (peer) => servers.has(peer),
    catchUp: () => onCatchUp(),
    isDaily: () => isDaily,
    hasReserved: (name) => name === 'reserved',
  })
})

describe('over peer RPC, a server', { timeout: 60_000 }, () => {
  it('lists its datastore backups for another server, and lets that server download them', async () => {
    const made = await backupIn(testDirectory(), 'first', 1_000, 3_000_000)
    copyFileSync(made.path, join(directory, 'first.backup'))
    expect(await server.list()).toMatchObject([{ id: made.id, about: { name: 'first' }, verifiedAt: null }])
    const copy = join(testDirectory(), 'copy')
    await server.fetch('first', copy)
    expect(readFileSync(copy).equals(readFileSync(made.path))).toBe(true)
  })

  it('reports whether daily backups are enabled', async () => {
    expect(await server.isDaily()).toBe(false)
    isDaily = true
    expect(await server.isDaily()).toBe(true)
  })

  it('reports whether it is saving a backup with a given name, and a refusal does not count as no', async () => {
    expect([await server.hasReserved('reserved'), await server.hasReserved('free')]).toEqual([true, false])
    servers.clear()
    await expect(server.hasReserved('free')).rejects.toThrow()
  })

  it('acknowledges another server’s request to replicate a datastore backup only after the copy succeeds', async () => {
    const made = await backupIn(testDirectory(), 'first')
    await expect(server.offer('first')).rejects.toThrow(/could not copy/)
    onCatchUp = async () => copyFileSync(made.path, join(directory, 'first.backup'))
    await server.offer('first')
  })

  it('refuses backup requests from a machine that is not a server, and refuses to send a file outside its backup directory', async () => {
    const copy = join(testDirectory(), 'copy')
    await expect(server.fetch('../local/first', copy)).rejects.toThrow(/does not have that file/)
    servers.clear()
    await expect(server.list()).rejects.toThrow()
    await expect(server.fetch('first', copy)).rejects.toThrow()
    expect(existsSync(copy) && readFileSync(copy).length > 0).toBe(false)
  })
})

/** Creates a server without backups, whose peers are `server` and the folder `third`. */
function copyingServer() {
  const local = new BackupFolder('here', testDirectory(), true)
  const third = new BackupFolder('rack-3', testDirectory(), true)
  const work = testDirectory()
  const self = { id: 'self' }
  const options = {
    settings: { keep: 2 },
    clock: SYSTEM_CLOCK,
    log: () => undefined,
    cluster: () => ({ id: GENESIS, self, servers: [self] }),
  }
  const places = { local, workDirectory: work, jobs: new SerialQueue(), peersOf: () => [server, third] }
  const copies = new PeerCopies(options as never, places as never, {} as never, new AbortController().signal)
  return { local, third, work, copies }
}

it('a server keeps nothing of another server’s damaged backup, and copies that backup from a third server', async () => {
  const made = await backupIn(testDirectory())
  writeFileSync(join(directory, 'first.backup'), Buffer.concat([readFileSync(made.path), Buffer.from('x')]))
  const { local, third, work, copies } = copyingServer()

  await copies.catchUp()
  expect([await local.list(), readdirSync(work)]).toEqual([[], []])
  expect(copies.missingBackups.get('first')?.message).toContain('checksum is wrong')

  await third.put(made, made.path)
  await copies.catchUp()
  expect([(await local.verify('first')).id, copies.missingBackups.size]).toEqual([made.id, 0])
})

it('a server keeps nothing of a valid backup that is not the one that the other server has listed', async () => {
  const [listed, other] = [await backupIn(testDirectory()), await backupIn(testDirectory())]
  copyFileSync(listed.path, join(directory, 'first.backup'))
  const list = server.list.bind(server)
  server.list = () => list().finally(() => copyFileSync(other.path, join(directory, 'first.backup')))
  const { local, work, copies } = copyingServer()

  await copies.catchUp()
  expect([await local.list(), readdirSync(work)]).toEqual([[], []])
  expect(copies.missingBackups.get('first')?.message).toContain('rack-1 sent a different backup')
})

it('a server keeps its backup, and reports it, if another server has a different backup with the same name', async () => {
  const [own, other] = [await backupIn(testDirectory()), await backupIn(testDirectory())]
  copyFileSync(other.path, join(directory, 'first.backup'))
  const { local, copies } = copyingServer()
  await local.put(own, own.path)

  await copies.catchUp()
  expect((await local.verify('first')).id).toBe(own.id)
  expect(copies.missingBackups.get('first')?.message).toBe('rack-1 has a different backup with the same name')
})

it('a server stores no more bytes than another server has announced', async () => {
  const peers = makePeers()
  onTestFinished(() => peers.end())
  const sender = await peers.start()
  const receiver = await peers.start({ peers: [sender.address] })
  await expect.poll(() => receiver.network.connected()).toContain(sender.id)
  // The first two reads of the size are for the announcement, and the later ones for the transfer.
  let sizeReads = 0
  const given = {
    ...wholeFile(new Uint8Array(1_000), 0),
    get bytes() {
      sizeReads += 1
      return sizeReads <= 2 ? 10 : 1_000
    },
  }
  await serveFiles(sender.network.streams, {
    protocol: '/muster/backups/2',
    rateLimit: new ByteRateLimit(null),
    mayDownload: () => true,
    onProtocolViolation: () => undefined,
    fileStatus: async () => ({
      servedFile: given,
      wants: false,
      asks: false,
      follows: false,
      failed: false,
      wrong: null,
    }),
  })

  const peer = new BackupPeer(sender.id, 'rack-2', receiver.network.streams, SYSTEM_CLOCK)
  const copy = join(testDirectory(), 'copy')
  await expect(peer.fetch('first', copy)).rejects.toThrow('sends more than it announced')
  expect(readFileSync(copy).length).toBeLessThanOrEqual(10)
})
