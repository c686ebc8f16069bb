/** Tickets for the UDP relay (udp-relay.ts), given to each end of a relayed connection over its own one. */
import type { Connection, Stream } from '@libp2p/interface'
import * as z from 'zod'
import { relayRequest } from '../../p2p/relay/relay-requests.ts'
import { respond, sendRequest, viaConnection } from '../../p2p/streams/request-response.ts'
import { TICKET_BYTES } from './udp-relay-pings.ts'

export const TICKET_REQUEST = relayRequest('/muster/lane/1')

const answerSchema = z.object({
  port: z.number().int().min(1).max(65_535),
  ticket: z.hex().length(2 * TICKET_BYTES),
})

export interface RelayTicket {
  readonly host: string
  readonly port: number
  readonly ticket: Uint8Array
}

/**
 * @param port null without a UDP relay
 * @param issue takes the other end's name; null refuses
 */
export const issueTicket = (
  stream: Stream,
  port: number | null,
  issue: (other: string) => string | null,
): Promise<void> =>
  respond(stream, TICKET_REQUEST, (other) =>
    JSON.stringify({ port, ticket: port === null ? null : issue(other) }),
  )

export async function requestTicket(name: string, through: Connection): Promise<RelayTicket> {
  const { port, ticket } = answerSchema.parse(
    JSON.parse(await sendRequest(viaConnection(through), TICKET_REQUEST, name)),
  )
  return { ...placeOf(through, port), ticket: Buffer.from(ticket, 'hex') }
}

/** A router may forward another port, which who dialled the relay knows. */
function placeOf({ direction, remoteAddr }: Connection, told: number): Omit<RelayTicket, 'ticket'> {
  const [host, tcp] = remoteAddr.getComponents()
  if (host?.value === undefined) throw new Error('the relay has no address')
  const port = direction === 'outbound' ? Number(tcp?.value) : told
  return { host: host.value, port }
}
