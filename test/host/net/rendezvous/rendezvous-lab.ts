/** Starts rendezvous servers, and machines that use them, in the test's process. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Stream } from '@libp2p/interface'
import { onTestFinished } from 'vitest'
import type { Token } from '../../../../src/core/base/token.ts'
import { RELAY_GROUP_PROTOCOL } from '../../../../src/host/net/rendezvous/protocol.ts'
import { startPublicNode } from '../../../../src/host/net/rendezvous/public-node.ts'
import {
  type Rendezvous,
  type RendezvousOptions,
  startRendezvous,
} from '../../../../src/host/net/rendezvous/rendezvous.ts'
import { DEFAULT_LIMITS, type Limits } from '../../../../src/tools/rendezvous-server/limits.ts'
import {
  type RendezvousServer,
  startRendezvousServer,
} from '../../../../src/tools/rendezvous-server/rendezvous-server.ts'
import { makePeers, newKey, type TestPeer, type TestPeers } from '../p2p/peers.ts'

export const PROTOCOL = '/lab/kad/1.0.0'

export interface RendezvousMachine extends TestPeer {
  readonly rendezvous: Rendezvous
}

export interface RendezvousLab {
  /** Creates a directory that is deleted after the test. */
  directory(): string
  /** @param listen the listen address, as `ip:port` */
  open(listen?: string, state?: string, limits?: Partial<Limits>): Promise<RendezvousServer>
  /** @param tokens a token, or a function that returns the currently known tokens, newest first */
  machine(
    tokens: Token | RendezvousOptions['tokens'],
    addresses: readonly string[],
    options?: Parameters<TestPeers['start']>[0],
    parts?: Partial<Pick<RendezvousOptions, 'mesh' | 'observedAddress' | 'status' | 'log'>>,
  ): Promise<RendezvousMachine>
  end(): Promise<void>
}

export const addressOf = (server: RendezvousServer): string => String(server.addresses()[0])

export function makeRendezvousServers(): RendezvousLab {
  const peers = makePeers()
  const cleanups: (() => Promise<void>)[] = []
  const directory = (): string => {
    const made = mkdtempSync(join(tmpdir(), 'muster-rendezvous-'))
    cleanups.push(async () => rmSync(made, { recursive: true }))
    return made
  }
  return {
    directory,
    open: async (listen = '127.0.0.1:0', state = directory(), limits = {}) => {
      const server = await startRendezvousServer({
        state,
        listen: [listen],
        protocol: PROTOCOL,
        limits: { ...DEFAULT_LIMITS, ...limits },
        warn: () => undefined,
      })
      cleanups.push(server.stop)
      return server
    },
    machine: async (tokens, addresses, options = {}, parts = {}) => {
      const peer = await peers.start(options)
      const rendezvous = startRendezvous({
        rendezvous: addresses,
        rendezvousProtocol: PROTOCOL,
        privateKey: await newKey(),
        tokens: typeof tokens === 'function' ? tokens : () => [tokens],
        isClusterInternal: () => false,
        network: peer.network,
        mesh: {
          setBeacon: async () => undefined,
          observedState: () => ({ up: false, peers: [], problems: [] }),
        },
        observedAddress: { setPublicIp: () => undefined, recordObservations: () => undefined },
        status: () => ({ cluster: { leader: null }, nodes: [] }),
        log: () => undefined,
        count: () => undefined,
        ...parts,
      })
      cleanups.push(rendezvous.stop)
      return { ...peer, rendezvous }
    },
    end: async () => {
      await Promise.all(cleanups.splice(0).map((end) => end()))
      await peers.end()
    },
  }
}

/** Starts a rendezvous with a custom stream handler, and returns its address. */
export async function rendezvousWith(serve: (stream: Stream) => void): Promise<string> {
  const node = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    dht: { protocol: PROTOCOL, clientMode: false },
  })
  onTestFinished(async () => node.stop())
  await node.handle(RELAY_GROUP_PROTOCOL, serve)
  return String(node.getMultiaddrs()[0])
}
