/**
 * Defines the protocol of a relaying rendezvous server. Machines with the same token form a relay group. On the wire,
 * `table` is the group's ID and `seat` is a machine's ID in the group. A session is a long-lived stream whose first
 * frame carries both IDs. Each later frame requests the list of other machines.
 *
 * To learn its public WireGuard endpoint, a machine sends a public key on another stream and receives `yes`. Its
 * WireGuard then sends a handshake for that key to the server's port by UDP, and the server replies with `ip:port`.
 */
import * as z from 'zod'

export const RELAY_GROUP_PROTOCOL = '/muster/seat/1'
/**
 * The ID of a machine, or of a relay group (the machines that share a token on a rendezvous server). Both kinds of ID
 * are derived from the network token in core/base/token.ts.
 */
const idSchema = z.string().regex(/^[0-9a-f]{32}$/)

export const groupRegistrationSchema = z.object({ table: idSchema, seat: idSchema })
export type GroupRegistration = z.infer<typeof groupRegistrationSchema>

/** The maximum number of machines that a rendezvous server lists for a client. Clients connect to fewer than this. */
export const LISTED_MACHINES_MAX = 32
export const MACHINE_LIST_BYTES_MAX = 2 * 1024
/**
 * A rendezvous server's list of the other machines with the same token. `others` is null if the server refuses this
 * machine because it has too many clients, in total or for this token. `limit` says which limit was reached.
 */
export const machineListSchema = z.object({
  others: z.array(idSchema).max(LISTED_MACHINES_MAX).nullable(),
  limit: z
    .string()
    .regex(/^[\w -]{1,80}$/)
    .optional(),
})

/** The keepalive interval of a rendezvous session, which is shorter than NAT timeouts for idle TCP connections. */
export const SESSION_KEEPALIVE_INTERVAL_MS = 25_000

export const PORT_PROTOCOL = '/muster/port/1'
/**
 * The timeout for asking a rendezvous server for this machine's public port. It allows for two WireGuard handshake
 * retries, 5 s apart.
 */
export const PORT_DISCOVERY_TIMEOUT_MS = 12_000
