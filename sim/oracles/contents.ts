/** Content hashes that are computed independently of the core. */
import { hexOf, contentOf as saidBy } from '../engine/content-hash.ts'

const known = new WeakMap<object, string>()

export function contentOf(value: object): string {
  const cached = known.get(value)
  if (cached !== undefined) return cached
  const name = hexOf(saidBy(value))
  known.set(value, name)
  return name
}

/** Shortens a hash for messages. */
export const short = (text: string): string => text.slice(0, 8)
