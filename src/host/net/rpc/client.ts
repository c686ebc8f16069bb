/** Sends a peer RPC to a member, and turns failures into errors that name the member. */
import type { NodeId } from '../../../core/base/ids.ts'
import type { Streams } from '../p2p/streams/streams.ts'
import { startRequest, viaPeer } from './exchange.ts'
import { PEER_CALLS, PeerCallError, type PeerRequest, replySchema } from './protocol.ts'

export interface NamedMember {
  readonly id: NodeId
  readonly name: string
}

/** Sends an RPC, and resolves when the member starts to respond. An abort ends the response stream without an error. */
export async function callMember(
  streams: Pick<Streams, 'open'>,
  { id, name }: NamedMember,
  request: PeerRequest,
  signal: AbortSignal,
): Promise<AsyncGenerator<unknown, void, undefined>> {
  const started = startRequest(viaPeer(streams, id), PEER_CALLS, request, signal)
  const { response: firstReply, conversation } = await started.catch((error: Error) => {
    throw error.name === 'UnexpectedEOFError' ? interruptedError(name) : unreachableError(name)
  })

  const abortStream = (): void => conversation.stream.abort(new Error('the call is over'))
  if (firstReply.k !== 'begin' || signal.aborted) {
    abortStream()
    throw firstReply.k === 'error' ? refusalError(name, firstReply) : interruptedError(name)
  }
  signal.addEventListener('abort', abortStream)

  async function* readItems(): AsyncGenerator<unknown, void, undefined> {
    try {
      for (;;) {
        const reply = await conversation.receive(replySchema)
        if (reply.k === 'item') yield reply.item
        else if (reply.k === 'end') return
        else if (reply.k === 'error') throw refusalError(name, reply)
      }
    } catch (error) {
      if (signal.aborted) return
      throw error instanceof PeerCallError ? error : interruptedError(name)
    } finally {
      signal.removeEventListener('abort', abortStream)
      abortStream()
    }
  }

  return readItems()
}

const olderReleaseError = (name: string): PeerCallError =>
  new PeerCallError(
    'MUSTER_E_OLDER',
    `${name} runs an older muster, which does not support this request`,
    `update muster on ${name}, or run the command there`,
  )

export const unreachableError = (name: string): PeerCallError =>
  new PeerCallError(
    'MUSTER_E_SILENT',
    `${name} does not answer`,
    `check with \`muster status\` whether the machine is reachable, or run the command on ${name}`,
  )

const interruptedError = (name: string): PeerCallError =>
  new PeerCallError('MUSTER_E_BROKE_OFF', `${name} stopped in the middle of its answer`, 'try again')

const refusalError = (name: string, reply: { code: string; message: string; hint: string }): PeerCallError =>
  reply.code === 'MUSTER_E_OLDER'
    ? olderReleaseError(name)
    : new PeerCallError(reply.code, `${name}: ${reply.message}`, reply.hint)
