/** The entry point of peer RPC: serves the handlers, and sends calls to members, including this machine. */

import type { NodeId } from '../../../core/base/ids.ts'
import type { StatusNode } from '../../../core/status/status.ts'
import { connectSoon, type MemberNetwork } from '../p2p/connections/connect-soon.ts'
import type { DedicatedCall, DedicatedHandler, PeerCall } from './call.ts'
import { callMember, type NamedMember, unreachableError } from './client.ts'
import { sendLongRequest, serveDedicated } from './dedicated.ts'
import { sendRequest, viaPeer } from './exchange.ts'
import { PEER_CALLS, PeerCallError, type PeerRequest } from './protocol.ts'
import { findHandler, type PeerCallServerOptions, servePeerCalls } from './server.ts'

export type NamedNode = Pick<StatusNode, 'id' | 'name'>

export interface PeersOptions extends PeerCallServerOptions {
  readonly self: NodeId
  /** Returns the machines that an RPC can be addressed to, including those that are not members yet. */
  nodes(): readonly NamedNode[]
}

/**
 * Sends an RPC to a machine and streams the response items. The items are not validated, so that fields added by newer
 * releases reach API clients unchanged. For validated items, use collect.ts.
 * @param node a machine's name or ID prefix, or null for this machine
 */
export type QueryPeer = <Request extends object>(
  node: string | null,
  call: PeerCall<Request, unknown>,
  request: NoInfer<Request>,
  signal: AbortSignal,
) => Promise<AsyncIterable<unknown>>

export interface PeerClient {
  readonly ask: QueryPeer
  /**
   * Sends an RPC that has its own libp2p protocol. Rejects if the member is unreachable, refuses or does not support
   * it.
   */
  send<Request, Response>(
    id: string,
    call: DedicatedCall<Request, Response>,
    request: NoInfer<Request>,
    signal: AbortSignal,
  ): Promise<Response>
}

export interface Peers extends PeerClient {
  join(network: MemberNetwork): Promise<void>
  stop(): Promise<void>
}

export function startPeers(options: PeersOptions): Peers {
  const { self, handlers, isMember, isServer } = options
  const dedicatedHandlers = (): DedicatedHandler[] => handlers().filter((handler) => 'protocol' in handler)
  const server = servePeerCalls(options)
  let network: MemberNetwork | null = null

  async function* answerLocally(rawRequest: PeerRequest, signal: AbortSignal): AsyncIterable<unknown> {
    const { handler, request } = findHandler(handlers(), rawRequest)
    yield* await handler.run(request as never, signal, self)
  }

  return {
    async ask(node, { about }, fields, signal) {
      const request = { about, ...(fields as object) }
      const member = node === null ? null : findNodeByName(node, options.nodes())
      if (member === null || member.id === self) return answerLocally(request, signal)
      if (network === null || !(await connectSoon(network, member.id, signal))) {
        throw unreachableError(member.name)
      }
      return callMember(network.streams, member, request, signal)
    },
    async send(id, call, request, signal) {
      const localHandler =
        id === self && dedicatedHandlers().find(({ protocol }) => protocol === call.protocol)
      if (localHandler) return (await localHandler.run(request as never, signal, self)) as never

      if (network === null) throw new Error('it is not connected')
      const openStream = viaPeer(network.streams, id as NodeId)
      // Long-running RPCs (those with keepalives) use only an existing connection, and fail at once without one.
      if (call.keepaliveMs !== undefined) return await sendLongRequest(openStream, call, request, signal)
      if (!(await connectSoon(network, id as NodeId, signal))) throw new Error('it is not connected')
      return await sendRequest(openStream, call, request, signal)
    },
    async join(memberNetwork) {
      network = memberNetwork
      await memberNetwork.streams.handle(PEER_CALLS.protocol, PEER_CALLS.streamsMax, server.handleStream)
      for (const handler of dedicatedHandlers()) {
        await serveDedicated(memberNetwork.streams, handler, handler.isForServers ? isServer : isMember)
      }
    },
    stop: async () => server.stop(),
  }
}

/** Finds a machine by name or ID prefix. Throws a PeerCallError unless exactly one machine matches. */
export function findNodeByName(nameOrId: string, nodes: readonly NamedNode[]): NamedMember {
  const nameMatches = nodes.filter(({ name }) => name === nameOrId)
  const matches = nameMatches.length > 0 ? nameMatches : nodes.filter(({ id }) => id.startsWith(nameOrId))
  const [node] = matches
  if (node !== undefined && matches.length === 1) return { id: node.id as NodeId, name: node.name }

  throw new PeerCallError(
    'MUSTER_E_NO_NODE',
    node === undefined
      ? `no machine is called ${JSON.stringify(nameOrId)}`
      : `${JSON.stringify(nameOrId)} is ambiguous: it could be ${matches.map(({ id }) => id).join(' or ')}`,
    'see `muster node list` for names and IDs',
  )
}
