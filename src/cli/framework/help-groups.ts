/** Groups the top-level commands by task in `muster help`. Each command selects its group with `helpGroup()`. */
import type { Help } from 'commander'

/** The headings, in the order in which they are shown. */
export const HELP_GROUPS = {
  setup: 'Setup commands:',
  monitoring: 'Monitoring commands:',
  apps: 'App and backup commands:',
  cluster: 'Cluster management commands:',
  upgrades: 'Upgrade commands:',
  access: 'Access commands:',
  repair: 'Troubleshooting and recovery commands:',
  other: 'Other commands:',
} as const

const HEADINGS: readonly string[] = Object.values(HELP_GROUPS)

/**
 * Groups the commands in the help by heading, and orders the groups as in HEADINGS instead of commander's default
 * order.
 */
export const groupItems: Help['groupItems'] = (_all, visible, headingOf) =>
  new Map([...Map.groupBy(visible, headingOf)].sort(([a], [b]) => HEADINGS.indexOf(a) - HEADINGS.indexOf(b)))
