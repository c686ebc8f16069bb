/** A fake remote cluster for tests of `--cluster`. Its members serve the remote API on loopback. */

import { generateKeyPairSync } from 'node:crypto'
import { join } from 'node:path'
import { afterEach } from 'vitest'
import { freePort } from '../../lab/machines/free-port.ts'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import type { NodeId } from '../../src/core/base/ids.ts'
import type { AuthorizedKeys, ClusterSettings } from '../../src/core/base/settings.ts'
import type { KeyCredentials } from '../../src/host/api/remote/certificate.ts'
import { createTlsCredentials } from '../../src/host/api/remote/certificate.ts'
import { type RemoteApi, type RemoteOptions, startRemoteApi } from '../../src/host/api/remote/https-server.ts'
import { peerIdFromKey } from '../../src/host/state/identity/peer-id.ts'
import { defined } from '../defined.ts'
import { eventually } from '../eventually.ts'
import { FakeDaemon, readyStatus } from '../host/api/fixtures.ts'
import { type CliRunOptions, type CommandResult, documentOf, run } from './run.ts'

const SETTINGS: ClusterSettings = { ...CLUSTER, replaceAfterMs: 0, maxNodes: 10, distribution: 'etcd' }

export interface RemoteMember {
  readonly id: NodeId
  readonly address: string
  readonly credentials: KeyCredentials
  readonly daemon: FakeDaemon
  /** Sets the authorized keys in the member's plan. */
  authorize(people: Partial<AuthorizedKeys>): void
  stop(): Promise<void>
  /** Listens again after `stop`, with the same key and address. */
  listenAgain(): Promise<void>
}

const running: RemoteApi[] = []
afterEach(async () => {
  for (const remote of running.splice(0)) await remote.close()
})

/** These timeouts are long enough for any slow machine. A test of a timeout overrides it. */
const LONG_TIMEOUTS = { handshakeMs: 3_600_000, firstRequestMs: 3_600_000 }

/** Starts a member. Pass the port of a stopped member to take its place. */
export async function startMember(
  port?: number,
  host = '127.0.0.1',
  limits: Pick<RemoteOptions, keyof typeof LONG_TIMEOUTS> = {},
): Promise<RemoteMember> {
  const { privateKey } = generateKeyPairSync('ed25519')
  const id = defined(peerIdFromKey(privateKey))
  const daemon = new FakeDaemon()
  const first = defined(readyStatus().nodes[0])
  const status = readyStatus()
  daemon.current = { ...status, self: { ...status.self, id }, nodes: [{ ...first, id }] }
  daemon.planSettings = { index: 14, settings: SETTINGS }
  const at = port ?? (await freePort())
  const credentials = await createTlsCredentials(privateKey)
  const listen = async (): Promise<RemoteApi> => {
    let isOpen = false
    const log = (_: string, event: string): void => {
      isOpen ||= event === 'remote.opened'
    }
    const remote = startRemoteApi({
      view: daemon,
      port: at,
      listen: [host],
      credentials,
      log,
      ...LONG_TIMEOUTS,
      ...limits,
    })
    running.push(remote)
    await eventually(() => {
      if (!isOpen) throw new Error('it listens soon')
    })
    return remote
  }
  let remote = await listen()
  return {
    id,
    address: `${host}:${at}`,
    credentials,
    daemon,
    authorize: ({ operators = [], readers = [] }) => {
      daemon.planSettings = {
        index: 15,
        settings: { ...SETTINGS, operators, ...(readers.length > 0 && { readers }) },
      }
    },
    stop: () => remote.close(),
    listenAgain: async () => {
      remote = await listen()
    },
  }
}

/** Simulates an operator's computer, with keys and a contexts.yaml. */
export function laptop(directory: string) {
  const contexts = join(directory, 'contexts.yaml')
  const type = (argv: readonly string[], runOptions: CliRunOptions = {}): Promise<CommandResult> =>
    run(argv, { ...runOptions, env: { MUSTER_CONTEXTS: contexts, ...runOptions.env } })
  return {
    contexts,
    type,
    async newKey(name: string): Promise<{ readonly file: string; readonly id: NodeId }> {
      const file = join(directory, name)
      const { operator } = documentOf(await run(['operator', 'new', file, '--json'])) as { operator: NodeId }
      return { file, id: operator }
    },
  }
}
