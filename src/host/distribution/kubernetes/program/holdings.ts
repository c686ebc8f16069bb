/** Asks other machines which k3s they have, before this one downloads any. */
import * as z from 'zod'
import type { StatusDocument } from '../../../../core/status/status.ts'
import { programOfferSchema, programRequestSchema } from './from-servers.ts'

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
