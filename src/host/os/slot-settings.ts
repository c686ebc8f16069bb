/** The configuration under `os:`. */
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
  /** This node, for talosctl. */
  readonly talosNode: string | null
}

export interface HealthSettings {
  /** By /bin/sh, up to the first failure. */
  readonly commands: readonly string[]
  readonly timeoutMs: number
}
