/** Lists the flags that k3s accepts only at cluster bootstrap, with their defaults. */
import { parseFlags, RESERVED_NAMES } from './reserved-flags.ts'

export const POD_RANGE = '10.42.0.0/16'
export const SERVICE_RANGE = '10.43.0.0/16'

const BOOTSTRAP_FLAG_DEFAULTS = {
  'cluster-cidr': POD_RANGE,
  'service-cidr': SERVICE_RANGE,
  'secrets-encryption': 'false',
} as const
export type BootstrapFlag = keyof typeof BOOTSTRAP_FLAG_DEFAULTS
export const BOOTSTRAP_FLAGS = Object.keys(BOOTSTRAP_FLAG_DEFAULTS) as readonly BootstrapFlag[]

/** Returns the flag's value in `args`, or its default. The values of a repeated flag are joined with commas. */
export function bootstrapFlagValue(args: readonly string[], name: BootstrapFlag): string {
  const flags = parseFlags(args, RESERVED_NAMES.k3s.shortFlags).filter((flag) => flag.name === name)
  return flags.length === 0
    ? BOOTSTRAP_FLAG_DEFAULTS[name]
    : flags.map(({ value }) => value ?? 'true').join(',')
}
