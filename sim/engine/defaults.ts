/** The simulation's default cluster settings, and the state of a host without a datastore. */

import { type ClusterSettings, MEMBERSHIP_DEFAULTS } from '../../src/core/base/settings.ts'
import type { ObservedDistributionState } from '../../src/core/plan/specs.ts'

export const CLUSTER: ClusterSettings = {
  servers: 'auto',
  admission: 'open',
  maxNodes: 64,
  vpnMode: 'wireguard',
  vpnCidr: '10.86.0.0/16',
  distribution: 'none',
  k3s: null,
  ...MEMBERSHIP_DEFAULTS,
}

export const NO_DATASTORE: ObservedDistributionState = {
  version: null,
  dataPresent: false,
  dataBegun: false,
  dataEpoch: null,
  dataGenesis: null,
  running: false,
  healthy: false,
  voter: false,
  ready: false,
  clusterId: null,
  members: [],
  nodes: [],
  revision: null,
  prepared: null,
  snapshot: null,
  logIndex: null,
  problems: [],
}

/** The possible durations of a simulated reboot. */
export const REBOOT_MS = [3_000, 10_000, 30_000] as const
