/** Limits the garbage that accumulates in the heap of the daemon. */
import { setFlagsFromString } from 'node:v8'

/**
 * By default, V8 lets the heap grow to as much as four times its live size between full collections.
 *
 * Call this after start-up, because V8 rejects all code caches once the flag is set, including those of Node's own
 * modules. Unlike most flags, this one can change at run time: V8 reads it only to compute the next heap limit.
 */
export const limitHeapGrowth = (): void => setFlagsFromString('--heap-growing-percent=20')
