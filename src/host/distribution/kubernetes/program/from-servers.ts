/**
 * Requests the k3s or k0s binary from the servers, which already have full control over other machines. Agents are not
 * asked: they need only the network token to join, and must not choose what other machines run as root.
 */
import * as z from 'zod'
import type { StatusDocument } from '../../../../core/status/status.ts'

export const programRequestSchema = z.object({
  kind: z.enum(['k3s', 'k0s']),
  arch: z.enum(['amd64', 'arm64', 'arm']),
  version: z.string().max(64).nullable(),
})
export type ProgramRequest = z.infer<typeof programRequestSchema>

export const programOfferSchema = z.object({
  version: z.string().max(128),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
})
export type ProgramOffer = z.infer<typeof programOfferSchema>

export type AskServers = (request: ProgramRequest, signal: AbortSignal) => Promise<ProgramOffer | null>

/** The maximum number of servers to ask, leader first. During an upgrade, only some may have the new version. */
const ASKED_MAX = 7
const ANSWER_MS = 15_000

interface Asking {
  readonly status: StatusDocument
  ask(
    node: string,
    question: ProgramRequest & { readonly about: 'program' },
    signal: AbortSignal,
  ): Promise<AsyncIterable<unknown>>
}

export async function askServers(
  { status: { self, nodes, cluster }, ask }: Asking,
  request: ProgramRequest,
  stopped: AbortSignal,
): Promise<ProgramOffer | null> {
  const servers = nodes
    .filter(({ id, role, alive }) => role === 'server' && alive && id !== self.id)
    .sort((a, b) => Number(b.id === cluster.leader) - Number(a.id === cluster.leader))
  for (const { id } of servers.slice(0, ASKED_MAX)) {
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(ANSWER_MS)])
    try {
      for await (const item of await ask(id, { about: 'program', ...request }, signal))
        return programOfferSchema.parse(item)
    } catch {
      // Try the next server: this one is offline, or its muster version does not support the request.
    }
  }
  return null
}
