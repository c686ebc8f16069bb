/** Asks other machines which k3s they have, before this one downloads any. */
import * as z from 'zod'
import type { StatusDocument } from '../../../../core/status/status.ts'
import { type ProgramRequest, programOfferSchema, programRequestSchema } from './from-servers.ts'

export const holdingRequestSchema = z.object({
  arch: programRequestSchema.shape.arch,
  /** Null asks for the version that the machine runs while the settings name none. */
  version: programRequestSchema.shape.version,
  /** The asker cannot download it, so a server of another architecture is to try. */
  isStuck: z.boolean(),
})
export type HoldingRequest = z.infer<typeof holdingRequestSchema>

const holdingSchema = z.object({
  /** A version that was asked for by name counts only if its file fits the asker's architecture. */
  has: z.string().max(128).nullable(),
  /** The release that this server has chosen for a new cluster, because no machine has any. */
  chose: z.string().max(128).nullable(),
  /** Of the version that was asked for, if this server knows it. */
  sha256: programOfferSchema.shape.sha256.nullable(),
})
export type Holding = z.infer<typeof holdingSchema>

export const NO_HOLDING: Holding = { has: null, chose: null, sha256: null }

export interface Holder {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  /** Null if it did not tell. */
  readonly holding: Holding | null
}

/** @returns the leader first; all servers, but only those agents that are alive */
export type AskHoldings = (
  request: HoldingRequest,
  whom: 'servers' | 'members',
  signal: AbortSignal,
) => Promise<Holder[]>

type Question =
  | (HoldingRequest & { readonly about: 'holding' })
  | (ProgramRequest & { readonly about: 'program' })

interface Asking {
  status(): StatusDocument
  /** Null until this machine has the other one's record. */
  releaseOf(id: string): number | null
  ask(node: string, question: Question, signal: AbortSignal): Promise<AsyncIterable<unknown>>
}

/** @until 14 */
const HOLDINGS_SINCE = 15
const ANSWER_MS = 15_000

export const holdingsAsker =
  ({ status, releaseOf, ask }: Asking): AskHoldings =>
  (request, whom, stopped) => {
    const { self, nodes, cluster } = status()
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(ANSWER_MS)])
    const answer = async (id: string, question: Question): Promise<unknown> => {
      for await (const item of await ask(id, question, signal)) return item
      return null
    }
    const holdingOf = async (id: string): Promise<Holding | null> => {
      const release = releaseOf(id)
      if (release === null) return null
      if (release < HOLDINGS_SINCE) return fromOffers(request, (question) => answer(id, question))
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

/**
 * The previous release tells its version only in an offer, and only for its own architecture. Without one
 * it may have no k3s, or not have looked yet. @until 14
 */
async function fromOffers(
  { arch: own, version }: HoldingRequest,
  answer: (question: Question) => Promise<unknown>,
): Promise<Holding | null> {
  for (const arch of new Set([own, ...(version === null ? programRequestSchema.shape.arch.options : [])])) {
    const offer = programOfferSchema.safeParse(await answer({ about: 'program', kind: 'k3s', arch, version }))
    if (offer.success) return { ...NO_HOLDING, has: offer.data.version }
  }
  return null
}
