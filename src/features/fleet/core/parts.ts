/** Names the parts of a folder. A site gets each part with a change of its own, and a release is a set of parts. */
import type { SealedName } from '../../../core/plan/sealed-settings.ts'

/** `keys` stands for a change of the settings that affects only the authorized keys. */
export type Part = 'revoked' | 'keys' | 'labels' | 'settings' | SealedName | 'image' | `app.${string}`

/** The digest of what the folder wants at one site, for each part that can cause a fault. */
export type Digests = ReadonlyMap<Part, string>

export const appPart = (name: string): Part => `app.${name}`

export const isAppPart = (part: Part): boolean => part.startsWith('app.')

export const canCauseFault = (part: Part): boolean =>
  part === 'settings' || part === 'image' || isAppPart(part)

export const formatPart = (part: Part): string => `the ${part.replace('.', ' ')}`
