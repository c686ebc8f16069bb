import type { NodeId } from '../../../core/base/ids.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { Network } from '../../net/p2p/network.ts'
import { askMember, isSilent } from './ask-member.ts'
import { type InquiryServerOptions, serveInquiries } from './inquiry-server.ts'
import { INQUIRY, InquiryError, type InquiryQuestion } from './protocol.ts'

export interface InquiryRouterOptions extends InquiryServerOptions {
  status(): StatusDocument
}

export interface InquiryRouter {
  /** @param node a name or the beginning of an ID; null for this machine */
  ask(node: string | null, question: InquiryQuestion, signal: AbortSignal): Promise<AsyncIterable<unknown>>
  join(network: Pick<Network, 'streams' | 'dial' | 'connected'>): Promise<void>
  stop(): Promise<void>
}

/** For a live member without a connection. */
const CONNECT_MS = 5_000
const CONNECT_LOOK_MS = 100

export function startInquiryRouter(options: InquiryRouterOptions): InquiryRouter {
  const { status, answer } = options
  const served = serveInquiries(options)
  let network: Pick<Network, 'streams' | 'dial' | 'connected'> | null = null

  const connected = async (id: NodeId, signal: AbortSignal): Promise<boolean> => {
    const until = performance.now() + CONNECT_MS
    network?.dial(id, [])
    while (network?.connected().includes(id) !== true) {
      if (signal.aborted || performance.now() > until) return false
      await new Promise((resolve) => setTimeout(resolve, CONNECT_LOOK_MS))
    }
    return true
  }

  return {
    async ask(node, question, signal) {
      const { self, nodes } = status()
      const meant = node === null ? self : meantBy(node, nodes)
      if (meant.id === self.id) return answer(question, signal)
      const id = meant.id as NodeId
      if (network === null || !(await connected(id, signal))) throw isSilent(meant.name)
      return askMember(network.streams, { id, name: meant.name }, question, signal)
    },
    async join(joined) {
      network = joined
      await joined.streams.handle(INQUIRY.protocol, INQUIRY.streamsMax, served.take)
    },
    stop: async () => served.stop(),
  }
}

function meantBy(word: string, nodes: readonly StatusNode[]): StatusNode {
  const named = nodes.filter(({ name }) => name === word)
  const found = named.length > 0 ? named : nodes.filter(({ id }) => id.startsWith(word))
  const [node] = found
  if (node !== undefined && found.length === 1) return node
  throw new InquiryError(
    'MUSTER_E_NO_NODE',
    node === undefined
      ? `no machine is called ${JSON.stringify(word)}`
      : `${JSON.stringify(word)} could be ${found.map(({ id }) => id).join(' or ')}`,
    'see `muster node list` for names and IDs',
  )
}
