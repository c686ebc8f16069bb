import type { NodeId } from '../../../core/base/ids.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import { connectSoon, type MemberNetwork } from '../p2p/connections/connect-soon.ts'
import { askMember, isSilent } from './client.ts'
import { PEER_CALLS, PeerCallError, type PeerRequest } from './protocol.ts'
import { findHandler, type PeerCallServerOptions, servePeerCalls } from './server.ts'

export interface PeersOptions extends PeerCallServerOptions {
  status(): StatusDocument
}

/** @param node a name or the beginning of an ID; null for this machine */
export type AskPeer = (
  node: string | null,
  request: PeerRequest,
  signal: AbortSignal,
) => Promise<AsyncIterable<unknown>>

export interface Peers {
  readonly ask: AskPeer
  join(network: MemberNetwork): Promise<void>
  stop(): Promise<void>
}

export function startPeers(options: PeersOptions): Peers {
  const { status, handlers } = options
  const served = servePeerCalls(options)
  let network: MemberNetwork | null = null

  async function* answerLocally(
    given: PeerRequest,
    signal: AbortSignal,
    self: NodeId,
  ): AsyncIterable<unknown> {
    const { handler, request } = findHandler(handlers(), given)
    yield* await handler.answer(request as never, signal, self)
  }

  return {
    async ask(node, question, signal) {
      const { self, nodes } = status()
      const meant = node === null ? self : nodeNamed(node, nodes)
      if (meant.id === self.id) return answerLocally(question, signal, self.id as NodeId)
      const id = meant.id as NodeId
      if (network === null || !(await connectSoon(network, id, signal))) throw isSilent(meant.name)
      return askMember(network.streams, { id, name: meant.name }, question, signal)
    },
    async join(joined) {
      network = joined
      await joined.streams.handle(PEER_CALLS.protocol, PEER_CALLS.streamsMax, served.take)
    },
    stop: async () => served.stop(),
  }
}

/** @throws PeerCallError unless the word names exactly one machine */
export function nodeNamed(word: string, nodes: readonly StatusNode[]): StatusNode {
  const named = nodes.filter(({ name }) => name === word)
  const found = named.length > 0 ? named : nodes.filter(({ id }) => id.startsWith(word))
  const [node] = found
  if (node !== undefined && found.length === 1) return node
  throw new PeerCallError(
    'MUSTER_E_NO_NODE',
    node === undefined
      ? `no machine is called ${JSON.stringify(word)}`
      : `${JSON.stringify(word)} could be ${found.map(({ id }) => id).join(' or ')}`,
    'see `muster node list` for names and IDs',
  )
}
