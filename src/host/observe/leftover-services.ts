/**
 * Stops the services and network setup that remain after the daemon exits. They keep running so that updating muster
 * causes no downtime, but a reset must stop them before it moves their data.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Secret } from '../../core/base/secret.ts'
import type { KubernetesKind } from '../../core/base/settings.ts'
import type { LogFields } from '../../core/events.ts'
import type { FileValue } from '../base/files/read.ts'
import { startDistribution } from '../distribution/distribution.ts'
import type { Hooks } from '../distribution/kubernetes/start/hooks.ts'
import { HOSTS_FILE, writeHostNames } from '../net/hosts-file.ts'
import type { WireguardDump } from '../net/mesh/wg.ts'
import { readWireguardDump, removeInterface } from '../net/mesh/wireguard-interface.ts'
import { removeRecordedAddress } from '../net/shared-address/address-record.ts'
import { loadIdentity } from '../state/identity/identity.ts'
import { formatWireguardKey } from '../state/identity/wireguard-keys.ts'

export interface DaemonPaths {
  readonly stateDirectory: string
  readonly socketPath: string
  readonly interfaceName: string
  readonly k3s: {
    readonly bin: string | null
    readonly binDirectory: string | null
    readonly dataDirectory: string | null
    readonly hooks: Hooks
    readonly externalDb: FileValue<Secret<string>> | null
  }
}

/** Derives the paths and local options of etcd, k3s and k0s from the configuration. It needs no running daemon. */
export function distributionPaths({ stateDirectory, socketPath, k3s }: DaemonPaths) {
  const directories: Readonly<Record<KubernetesKind, string>> = {
    k3s: join(stateDirectory, 'k3s'),
    k0s: join(stateDirectory, 'k0s'),
  }
  return {
    directory: join(stateDirectory, 'etcd'),
    runDirectory: socketPath.replace(/\.sock$/, '.run'),
    kubernetes: {
      socketPath,
      directories,
      root: '/',
      dataDirectory: k3s.dataDirectory,
      binary: k3s.bin,
      binDirectory: k3s.binDirectory,
      externalDatastore: () => k3s.externalDb?.current?.reveal() ?? null,
      hooks: k3s.hooks,
      serviceManager: null,
    },
  }
}

/**
 * Stops etcd or Kubernetes, and removes the shared address and the mesh interface. The daemon must not be running.
 * @returns the names of what was stopped or removed, such as `etcd`, `k3s`, `192.0.2.10` and `muster0`
 * @throws DatastoreError if a service keeps running, in which case its data must not be moved
 */
export async function stopLeftoverServices(paths: DaemonPaths): Promise<string[]> {
  const stopped: string[] = []
  for (const kind of ['etcd', 'k3s', 'k0s'] as const) {
    if (!existsSync(join(paths.stateDirectory, kind))) continue
    const { kubernetes, ...etcdPaths } = distributionPaths(paths)

    const log = (_level: string, event: string, _fields: LogFields): void => {
      if (event === 'datastore.ending') stopped.push(kind)
    }

    const distribution = startDistribution({
      ...etcdPaths,
      expectedKind: kind,
      kubernetes: { ...kubernetes, content: null, drainTimeoutMs: 0, clusterName: '' },
      onObservedState: () => undefined,
      log,
      count: () => undefined,
    })
    await distribution.stop()
  }

  const address = await removeRecordedAddress(paths.stateDirectory)
  if (address !== null) stopped.push(address)

  const { interfaceName } = paths
  const dump = await readWireguardDump(interfaceName).catch(() => null)
  const isMusterInterface = dump !== null && (await isMusterMesh(paths, dump))
  if (isMusterInterface) {
    await removeInterface(interfaceName)
    stopped.push(interfaceName)
  }

  // After a reboot the interface is gone, but its /etc/hosts entries remain. Ignore errors: the file may be read-only.
  if (isMusterInterface || dump === null) {
    await writeHostNames(HOSTS_FILE, interfaceName, []).catch(() => undefined)
  }
  return stopped
}

/** Identifies muster's WireGuard interface by its public key, because another program may use the same name. */
async function isMusterMesh({ stateDirectory }: DaemonPaths, dump: WireguardDump): Promise<boolean> {
  const identity = await loadIdentity(stateDirectory).catch(() => null)
  return identity !== null && dump.publicKey === formatWireguardKey(identity.wireguard.publicKey)
}
