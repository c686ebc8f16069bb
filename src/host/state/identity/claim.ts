/**
 * Builds the description of this machine that is announced to peers, such as its name, CPUs and memory. Peers can
 * validate only the format of these values.
 */
import { availableParallelism, hostname, totalmem } from 'node:os'
import type { Claim } from '../../../core/base/record.ts'
import type { Settings } from '../../../core/base/settings.ts'
import type { Identity } from './crypto.ts'

export function machineClaim(identity: Identity, settings: Settings): Claim {
  return {
    name: nodeName(hostname()),
    sealKey: identity.sealKey.publicKey,
    wireguardKey: identity.wireguard.publicKey,
    lanAddress: null,
    serverPreference: settings.serverPreference,
    cpus: Math.max(1, availableParallelism()),
    memoryMiB: Math.max(1, Math.round(totalmem() / 2 ** 20)),
  }
}

/** Converts a host name to a DNS label for use as the node name. Duplicate names are resolved later. */
export function nodeName(host: string): string {
  const label = host
    .split('.')[0]
    ?.toLowerCase()
    .replaceAll(/[^a-z0-9-]+/g, '-')
    .slice(0, 63)
    .replaceAll(/^-+|-+$/g, '')
  return label === undefined || label === '' || label === 'localhost' ? 'node' : label
}
