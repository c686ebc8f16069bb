import type { NodeId } from '../../../core/base/ids.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import { connectSoon, type MemberNetwork } from '../p2p/connections/connect-soon.ts'
import { askMember, isSilent } from './client.ts'
import { INQUIRY, type InquiryQuestion, PeerCallError } from './protocol.ts'
import { type InquiryServerOptions, serveInquiries } from './server.ts'

export interface InquiryRouterOptions extends InquiryServerOptions {
  status(): StatusDocument
}

export interface InquiryRouter {
  /** @param node a name or the beginning of an ID; null for this machine */
  ask(node: string | null, question: InquiryQuestion, signal: AbortSignal): Promise<AsyncIterable<unknown>>
  join(network: MemberNetwork): Promise<void>
  stop(): Promise<void>
}

export function startInquiryRouter(options: InquiryRouterOptions): InquiryRouter {
  const { status, answer } = options
  const served = serveInquiries(options)
  let network: MemberNetwork | null = null

  return {
    async ask(node, question, signal) {
      const { self, nodes } = status()
      const meant = node === null ? self : nodeNamed(node, nodes)
      if (meant.id === self.id) return answer(question, signal)
      const id = meant.id as NodeId
      if (network === null || !(await connectSoon(network, id, signal))) throw isSilent(meant.name)
      return askMember(network.streams, { id, name: meant.name }, question, signal)
    },
    async join(joined) {
      network = joined
      await joined.streams.handle(INQUIRY.protocol, INQUIRY.streamsMax, served.take)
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
