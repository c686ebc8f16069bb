/** Asks the other machines which k3s version they have, before this machine downloads a release. */
import * as z from 'zod'
import type { StatusDocument } from '../../../../core/status/status.ts'
import { programOfferSchema, programRequestSchema } from './from-servers.ts'

export const holdingRequestSchema = z.object({
  arch: programRequestSchema.shape.arch,
  /** The wanted k3s version. Null asks which version the machine runs if the settings specify none. */
  version: programRequestSchema.shape.version,
  /** Whether the requester's download is failing, so that a server of another architecture should download it. */
  isStuck: z.boolean(),
})
export type HoldingRequest = z.infer<typeof holdingRequestSchema>

const holdingSchema = z.object({
  /** The k3s version that the machine has. A specifically requested version must also match the architecture. */
  has: z.string().max(128).nullable(),
  /** The k3s release that this server has chosen for a new cluster in which no machine has k3s. */
  chose: z.string().max(128).nullable(),
  /** The checksum of the requested version's binary, if this server knows it. */
  sha256: programOfferSchema.shape.sha256.nullable(),
})
export type Holding = z.infer<typeof holdingSchema>

export const NO_HOLDING: Holding = { has: null, chose: null, sha256: null }

export interface Holder {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  /** The machine's response, or null if it did not respond. */
  readonly holding: Holding | null
}

/** Asks all servers, and with `members` also all live agents, which k3s they have. The leader is listed first. */
export type AskHoldings = (
  request: HoldingRequest,
  whom: 'servers' | 'members',
  signal: AbortSignal,
) => Promise<Holder[]>

type Question = HoldingRequest & { readonly about: 'holding' }

interface Asking {
  status(): StatusDocument
  ask(node: string, question: Question, signal: AbortSignal): Promise<AsyncIterable<unknown>>
}

const ANSWER_MS = 15_000

export const holdingsAsker =
  ({ status, ask }: Asking): AskHoldings =>
  (request, whom, stopped) => {
    const { self, nodes, cluster } = status()
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(ANSWER_MS)])
    const answer = async (id: string, question: Question): Promise<unknown> => {
      for await (const item of await ask(id, question, signal)) return item
      return null
    }
    const holdingOf = async (id: string): Promise<Holding | null> => {
      return holdingSchema.parse(await answer(id, { about: 'holding', ...request }))
    }
    const asked = nodes
      .filter(({ id }) => id !== self.id)
      .filter(({ role, alive }) => role === 'server' || (whom === 'members' && role === 'agent' && alive))
      .sort((a, b) => Number(b.id === cluster.leader) - Number(a.id === cluster.leader))
    return Promise.all(
      asked.map(async ({ id, name, role, alive }) => ({
        id,
        name,
        isServer: role === 'server',
        holding: alive ? await holdingOf(id).catch(() => null) : null,
      })),
    )
  }
