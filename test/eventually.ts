/** Polls an assertion that depends on real processes or timers. */
import { vi } from 'vitest'

/** Vitest's default of one second is too short on a busy machine. This timeout only ends hung tests. */
export const eventually = <T>(claim: () => T | Promise<T>): Promise<T> => vi.waitFor(claim, 120_000)
