/** Defines the types of the `os:` section of the configuration. */
export const SLOT_KINDS = [
  'kairos',
  'kairos-agent',
  'rauc',
  'bootc',
  'rpm-ostree',
  'atomic',
  'ostree',
  'flatcar',
  'transactional-update',
  'snap',
  'talos',
  'k3os',
  'ros',
  'exec',
  'none',
] as const
export type SlotKind = (typeof SLOT_KINDS)[number]

export interface SlotsSettings {
  readonly slots: SlotKind | 'auto'
  readonly exec: string | null
  /** The address of this node, which is passed to `talosctl -n`. */
  readonly talosNode: string | null
}

export interface HealthSettings {
  /** The health check commands. /bin/sh runs them in order until one fails. */
  readonly commands: readonly string[]
  readonly timeoutMs: number
}
