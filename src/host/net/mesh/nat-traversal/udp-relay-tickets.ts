/** Issues and requests tickets for the UDP relay (udp-relay.ts), over each client's own connection to the relay. */
import type { Connection, Stream } from '@libp2p/interface'
import * as z from 'zod'
import { relayRequest } from '../../p2p/relay/relay-requests.ts'
import { respond, sendRequest, viaConnection } from '../../rpc/exchange.ts'
import { TICKET_BYTES } from './udp-relay-pings.ts'

export const TICKET_REQUEST = relayRequest('/muster/lane/1')

const ticketResponseSchema = z.object({
  port: z.number().int().min(1).max(65_535),
  ticket: z.hex().length(2 * TICKET_BYTES),
})

export interface RelayTicket {
  readonly host: string
  readonly port: number
  readonly ticket: Uint8Array
}

/**
 * Responds to a client's request for an access ticket to the UDP relay.
 * @param port the relay's UDP port, or null if this machine does not relay UDP
 * @param issue creates a ticket for traffic to the given peer, or returns null to refuse
 */
export const issueTicket = (
  stream: Stream,
  port: number | null,
  issue: (peerId: string) => string | null,
): Promise<void> =>
  respond(stream, TICKET_REQUEST, (peerId) =>
    JSON.stringify({ port, ticket: port === null ? null : issue(peerId) }),
  )

export async function requestTicket(peerId: string, relayConnection: Connection): Promise<RelayTicket> {
  const { port, ticket } = ticketResponseSchema.parse(
    JSON.parse(await sendRequest(viaConnection(relayConnection), TICKET_REQUEST, peerId)),
  )
  return { ...relayAddress(relayConnection, port), ticket: Buffer.from(ticket, 'hex') }
}

/**
 * Returns a relay's UDP address. If we dialled the relay, use that TCP port number instead of the port that the relay
 * reports, because the relay may be behind a router that forwards a different external port.
 */
function relayAddress(
  { direction, remoteAddr }: Connection,
  reportedPort: number,
): Omit<RelayTicket, 'ticket'> {
  const [host, tcp] = remoteAddr.getComponents()
  if (host?.value === undefined) throw new Error('the relay has no address')
  const port = direction === 'outbound' ? Number(tcp?.value) : reportedPort
  return { host: host.value, port }
}
