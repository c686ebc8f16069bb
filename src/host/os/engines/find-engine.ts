/**
 * Finds this machine's slot engine. Detection is retried while the slots are unreadable, for example while the update
 * service starts. Without retries, a trial boot in progress would never be confirmed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../../core/base/error-text.ts'
import type { ObservedOsState } from '../../../core/plan/os.ts'
import { type SlotEngine, SlotError } from '../slot-engine.ts'
import type { SlotKind, SlotsSettings } from '../slot-settings.ts'
import { createSlotEngine, detectSlotKind, type EngineContext } from './detect.ts'

export interface FoundEngine {
  readonly engine: SlotEngine
  readonly kind: SlotKind
}

export interface SearchOptions {
  readonly signal: AbortSignal
  onError(failure: SlotError): void
  readonly retryDelayMs?: number
}

const RETRY_DELAY_MS = 10_000

/** Returns null if this machine has no OS update mechanism, or if the search is aborted. */
export async function findSlotEngine(
  machine: EngineContext,
  settings: SlotsSettings,
  { signal, onError, retryDelayMs = RETRY_DELAY_MS }: SearchOptions,
): Promise<FoundEngine | null> {
  let lastMessage: string | null = null
  while (!signal.aborted) {
    try {
      const kind = await detectSlotKind(machine, settings)
      return kind === 'none' ? null : { engine: await createSlotEngine(kind, machine, settings), kind }
    } catch (error) {
      const failure = asSlotError(error)
      if (failure.message !== lastMessage) onError(failure)
      lastMessage = failure.message
    }
    await sleep(retryDelayMs, undefined, { signal }).catch(() => undefined)
  }
  return null
}

export function asSlotError(error: unknown): SlotError {
  if (error instanceof SlotError) return error
  const message = errorText(error)
  return new SlotError('MUSTER_E_SLOT_IO', message, 'see the log', { cause: error })
}

/** Builds the observed OS state that a machine reports while its slots cannot be read. */
export const unreadableOsState = (engine: string, { message, hint }: SlotError): ObservedOsState => ({
  engine,
  booted: { slot: null, digest: null, version: null },
  staged: null,
  isReversible: false,
  fetched: null,
  isInWindow: false,
  drained: null,
  armed: null,
  armedVersion: null,
  trial: null,
  isOrdered: false,
  isLeaving: false,
  trialForMs: 0,
  failedCheck: null,
  fallback: null,
  problem: `its slots cannot be read: ${message}; ${hint}`,
})
