/** Parses the user-supplied k3s flags that affect muster's own behaviour. */
import { type Flag, parseFlags as parse, RESERVED_NAMES } from '../../../core/kubernetes/reserved-flags.ts'

const { shortFlags, flags: reservedFlags } = RESERVED_NAMES.k3s

export const parseFlags = (args: readonly string[]): Flag[] => parse(args, shortFlags)

/** Returns all values of a flag that may be repeated or hold a comma-separated list. */
export const flagValues = (args: readonly string[], name: string): string[] =>
  parseFlags(args).flatMap((flag) => (flag.name === name ? (flag.value?.split(',') ?? []) : []))

export const isFlagSet = (args: readonly string[], name: string): boolean =>
  parseFlags(args).some((flag) => flag.name === name && flag.value !== 'false')

/** Returns the first configuration key that only muster may set. k3s' append syntax (`key+`) is also recognised. */
export const reservedKey = (keys: readonly string[]): string | null =>
  keys.find((key) => Object.hasOwn(reservedFlags, key.replace(/\+$/, ''))) ?? null
