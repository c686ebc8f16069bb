import { expect, it, vi } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { requireTrialBackup, serveTrialBackup } from '../../../src/features/backups/trial-backup.ts'
import type { PeerCallHandler } from '../../../src/host/net/rpc/call.ts'
import { unreachableError } from '../../../src/host/net/rpc/client.ts'
import type { QueryPeer } from '../../../src/host/net/rpc/peers.ts'
import { findHandler } from '../../../src/host/net/rpc/server.ts'

const AGENT = nodeId('a'.repeat(64))

/** A server's RPC handlers, or null if it does not answer. */
type Server = readonly PeerCallHandler[] | null

const serving = (tryBackup: () => Promise<void>): Server => [
  serveTrialBackup(tryBackup, (text) => text.replace('hunter2', '[secret]')),
]
const failingWith = (message: string): Server => serving(() => Promise.reject(new Error(message)))
const [WORKS, FAILS, UNREACHABLE] = [serving(async () => undefined), failingWith('disk full'), null]

function askServers(...servers: Server[]): Promise<void> {
  const ask: QueryPeer = async (id, { about }, _request, signal) => {
    const handlers = servers[Number(id)]
    if (handlers == null) throw unreachableError('it')

    const { handler, request } = findHandler(handlers, { about })
    return (async function* () {
      yield* await handler.run(request as never, signal, AGENT)
    })()
  }
  return requireTrialBackup(
    ask,
    servers.map((_, index) => ({ id: `${index}`, name: `rack-${index}` })),
  )
}

it('an agent may rotate the token if one server can make a backup', async () => {
  await expect(askServers(FAILS, UNREACHABLE, WORKS)).resolves.toBeUndefined()
})

it('an agent may not rotate the token if the trial backups fail, or their result is unknown', async () => {
  await expect(askServers(FAILS, UNREACHABLE)).rejects.toThrow('rack-0: disk full')
  await expect(askServers(UNREACHABLE)).rejects.toThrow('rack-0: it does not answer')
  await expect(askServers()).rejects.toThrow('no server is reachable')
})

it('a server redacts and shortens the reason that it sends to an agent', async () => {
  const server = failingWith(`hunter2 ${'x'.repeat(1_000)}`)
  await expect(askServers(server)).rejects.toThrow('rack-0: [secret] xxx')
})

it('concurrent requests share one trial backup, and a later request gets a new one', async () => {
  const tryBackup = vi.fn(() => new Promise<void>((resolve) => setImmediate(resolve)))
  const server = serving(tryBackup)

  await Promise.all([askServers(server), askServers(server)])
  expect(tryBackup).toHaveBeenCalledTimes(1)
  await askServers(server)
  expect(tryBackup).toHaveBeenCalledTimes(2)
})
