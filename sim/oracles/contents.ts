/** Content hashes that are computed independently of the core. */
import { contentOf as hashOf, hexOf } from '../engine/content-hash.ts'
import { memoize } from '../engine/memoize.ts'

export const contentOf = memoize((value: object): string => hexOf(hashOf(value)))

/** Shortens a hash for messages. */
export const short = (text: string): string => text.slice(0, 8)
