/** Lists the flags that k3s accepts only at cluster bootstrap, with their defaults. */
import { type K3sSettings, k3sSettings } from './k3s-settings.ts'

export const POD_RANGE = '10.42.0.0/16'
export const SERVICE_RANGE = '10.43.0.0/16'

const BOOTSTRAP_FLAG_DEFAULTS = {
  'cluster-cidr': POD_RANGE,
  'service-cidr': SERVICE_RANGE,
  'secrets-encryption': 'false',
} as const
export type BootstrapFlag = keyof typeof BOOTSTRAP_FLAG_DEFAULTS
export const BOOTSTRAP_FLAGS = Object.keys(BOOTSTRAP_FLAG_DEFAULTS) as readonly BootstrapFlag[]

/** Returns the flag's effective value, or its default. The values of a list are joined with commas. */
export const bootstrapValue = (settings: K3sSettings, name: BootstrapFlag): string =>
  settings.items(name).join(',') || BOOTSTRAP_FLAG_DEFAULTS[name]

export const bootstrapFlagValue = (args: readonly string[], name: BootstrapFlag): string =>
  bootstrapValue(k3sSettings({ role: 'server', args }), name)
