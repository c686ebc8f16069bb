/** Declares the API routes for Kubernetes credentials and TCP tunnels. */
import * as z from 'zod'
import { boundedText, get, type RouteTable } from '../../host/api/route.ts'

export const CERTIFICATE_LIFETIME_MS = 60 * 60_000
/** Client certificates are backdated by this much, so that API servers whose clocks are behind accept them. */
export const CLOCK_SKEW_MS = 10 * 60_000

const dnsLabelSchema = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/)
const portSchema = z.coerce.number<number>().int().min(1).max(65_535)

/** A forwarding target is always a name. The server looks up the address, so a client cannot choose an IP address. */
export const forwardTargetSchema = z.union([
  z.object({ machine: boundedText(253), port: portSchema }),
  z.object({ service: dnsLabelSchema, namespace: dnsLabelSchema, port: portSchema }),
])
export type ForwardTarget = z.output<typeof forwardTargetSchema>

export const formatForwardTarget = (target: ForwardTarget): string =>
  `${'machine' in target ? target.machine : `${target.namespace}/svc/${target.service}`}:${target.port}`

/**
 * The caller's `user@host`, which labels their key in logs and certificates. The client can send any name, so the name
 * is restricted: it can contain neither a colon nor a complete public key, and thus cannot imitate another key.
 */
const callerSchema = z.object({
  by: boundedText(256).transform((name) => name.replace(/[^\w.@-]/g, '_').slice(0, 40)),
})

const SERVER_ROUTE_OPTIONS = { needsServer: true, timeoutMs: 30_000 } as const

export const ACCESS_ROUTES = {
  /** Returns the URL and CA certificate of the API server. `address` has the same meaning as in /v1/kubeconfig. */
  endpoint: get('/v1/kubernetes/endpoint', 'kubernetes', {
    ...SERVER_ROUTE_OPTIONS,
    request: z.object({ address: boundedText(253) }),
    answer: z.object({ server: z.url({ protocol: /^https$/ }), ca: z.string() }),
  }),
  credential: get('/v1/kubernetes/credential', 'kubernetes', {
    ...SERVER_ROUTE_OPTIONS,
    request: callerSchema,
    answer: z.object({ cert: z.string(), key: z.string(), warning: z.string().nullable() }),
    isSecret: true,
  }),
  /** Opens a TCP tunnel to a Kubernetes API server. The client must still authenticate to Kubernetes through it. */
  kubernetesTunnel: get('/v1/kubernetes/tunnel', 'kubernetes', {
    ...SERVER_ROUTE_OPTIONS,
    request: callerSchema,
    isTunnel: true,
  }),
  forward: get('/v1/forward', 'forward', {
    ...SERVER_ROUTE_OPTIONS,
    request: forwardTargetSchema.and(callerSchema),
    isTunnel: true,
  }),
} satisfies RouteTable
