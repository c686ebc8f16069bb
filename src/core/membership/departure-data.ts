/**
 * Decides whether a machine may leave, given what becomes of the data on its disk (rule 33 of docs/protocol.md). Each
 * feature that stores data describes that data. This is the only place that weighs it against the operator's flags.
 */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import type { Inferred } from '../base/inferred.ts'
import { type CommandAnswer, refusedAnswer } from '../plan/commands.ts'
import type { DepartureKind } from './vetoes.ts'

export interface Departure {
  readonly kind: DepartureKind
  readonly node: NodeId
  readonly name: string
  /** False if muster cannot use the machine, because it is unreachable or is being revoked. */
  readonly isReachable: boolean
}

export const DATA_TEXT_MAX = 2_048

/** Some data on a leaving machine, such as a volume or a backup history. */
export const departingDataSchema = z.object({
  /**
   * - `at-risk`: it exists nowhere else, and muster cannot change that.
   * - `unknown`: muster cannot tell whether it exists elsewhere.
   * - `pending`: muster copies it once the machine is drained.
   * - `safe`: muster has checked that it exists elsewhere.
   */
  state: z.enum(['at-risk', 'unknown', 'pending', 'safe']),
  /** A clause that names the data, and says what becomes of it. */
  message: z.string().max(DATA_TEXT_MAX),
  /** How to save the data. It is empty if the operator need not do anything. */
  hint: z.string().max(DATA_TEXT_MAX),
})
export type DepartingData = Inferred<typeof departingDataSchema>

export const worstFirst = (data: readonly DepartingData[]): DepartingData[] =>
  departingDataSchema.shape.state.options.flatMap((state) => data.filter((item) => item.state === state))

export interface DataOverrides {
  /** Continue even if a veto cannot tell whether it applies (vetoes.ts). It gives up no volume and no backup. */
  readonly allowUnchecked?: boolean | undefined
  /** Continue even if data is lost, or may be lost. */
  readonly acceptDataLoss?: boolean | undefined
}

export interface DepartureDecision {
  /** Why the machine must stay, or null if it may leave. */
  readonly refusal: CommandAnswer | null
  /** What the operator must be told if the machine leaves. */
  readonly notes: readonly string[]
}

const LISTED_ITEMS_MAX = 20

function listMessages(data: readonly DepartingData[]): string[] {
  const unlistedCount = data.length - LISTED_ITEMS_MAX
  const messages = data.slice(0, LISTED_ITEMS_MAX).map(({ message }) => message)
  return unlistedCount > 0 ? [...messages, `and ${unlistedCount} more: see \`muster volume list\``] : messages
}

/** @param stage `preview` is before the drain, and `final` is just before the command is carried out */
export function decideDeparture(
  { kind, name, isReachable }: Pick<Departure, 'kind' | 'name' | 'isReachable'>,
  data: readonly DepartingData[],
  { acceptDataLoss }: DataOverrides,
  stage: 'preview' | 'final',
): DepartureDecision {
  const notes = listMessages(worstFirst(data))
  const allowed = { refusal: null, notes }

  // Nothing can be copied from an unreachable machine, and its disk stays as it is, unless the command erases it.
  if (!isReachable && kind !== 'erase') return allowed
  if (acceptDataLoss) return allowed

  const obstacles = worstFirst(data).filter(({ state }) => state === 'at-risk' || state === 'unknown')
  const [worst] = obstacles
  if (worst !== undefined) {
    const message = [...listMessages(obstacles), 'nothing was changed'].join('; ')
    const hint = `${worst.hint}; or add --accept-data-loss to give up this data`
    return { refusal: refusedAnswer(message, hint), notes }
  }

  if (stage === 'final' && data.some(({ state }) => state === 'pending')) {
    const message = `${name} still has data that muster has not copied elsewhere; nothing was changed`
    return { refusal: refusedAnswer(message, 'run the command again', true), notes }
  }
  return allowed
}
