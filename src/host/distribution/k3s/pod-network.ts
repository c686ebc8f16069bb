/**
 * Detects that pods can no longer reach other machines although the Node is still Ready. When the mesh interface is
 * deleted, the kernel also removes flannel's VXLAN device, or its routes with `host-gw`.
 *
 * Since 0.27.4 (k3s of November 2025), flannel recreates the device; without IPv6 it panics, and muster restarts k3s.
 * Earlier releases create the device only at startup, and no release restores the routes.
 */

import { readFileSync, statSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import { clusterK3sSettings } from '../../../core/kubernetes/k3s-settings.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { isZeroHex, parseKernelRoutes, readKernelRoutes } from '../../net/mesh/pod-routes.ts'
import { interfaceAttribute } from '../../net/p2p/addresses/interfaces.ts'
import type { PodNetworkState } from '../kubernetes/restore/reset-pod-network.ts'
import { k3sCidrs } from './cidrs.ts'

export const SUBNET_FILE = '/run/flannel/subnet.env'
const VXLAN_DEVICE = 'flannel.1'
/**
 * How long flannel's device or routes may be missing before the pod network counts as lost. This allows for a restart
 * of k3s, which takes seconds, and for flannel's retry interval of 30 s.
 */
const LOST_AFTER_MS = 45_000
/**
 * How long flannel's device or routes may be missing before muster reports a broken pod network. This longer timeout
 * applies if the daemon found k3s already running, because k3s may not have finished starting.
 */
const ADOPTED_LOST_AFTER_MS = 120_000

/** flannel's backend, such as `vxlan` or `host-gw`. It is null if another CNI plugin is in use. */
export type FlannelBackend = string | null

const netConfSchema = z.object({ Backend: z.object({ Type: z.string() }) })

export function readFlannelBackend(agentDirectory: string): FlannelBackend {
  try {
    const path = join(agentDirectory, 'etc/flannel/net-conf.json')
    // k3s writes the kubelet's kubeconfig and then flannel's configuration at each start. A flannel configuration that
    // is older than the kubeconfig is therefore stale, for example after a switch to another CNI plugin.
    const startedAt = statSync(join(agentDirectory, 'kubelet.kubeconfig')).mtimeMs
    if (statSync(path).mtimeMs < startedAt) return null
    return netConfSchema.parse(JSON.parse(readFileSync(path, 'utf8'))).Backend.Type
  } catch {
    return null
  }
}

/** Lists the network state that flannel creates, for cleanup. `meshInterface` is used to reach other nodes. */
export function flannelState(
  settings: KubernetesSettings,
  meshInterface: string | null,
  dataDirectory: string,
): PodNetworkState {
  const ranges = k3sCidrs(clusterK3sSettings(settings, 'server'))['cluster-cidr']
  return {
    rangeFile: SUBNET_FILE,
    interfaces: ['cni0', VXLAN_DEVICE, 'flannel-v6.1', 'flannel-wg', 'flannel-wg-v6'],
    routes:
      settings.flannel === 'none' || meshInterface === null
        ? []
        : ranges.map((range) => ['root', range, 'dev', meshInterface, 'scope', 'global']),
    bundledTools: join(dataDirectory, 'data/current/bin/aux'),
  }
}

export class PodNetwork {
  /** Whether the current k3s process has set up the pod network. Null if k3s was running before the daemon started. */
  #wasCreated: boolean | null = null
  #missingSince: number | null = null
  /** The ifindex that the mesh interface had when the pod network was last seen. */
  #meshIfindex: string | null = null
  isLost = false

  reset(): void {
    this.#wasCreated = false
    this.#missingSince = null
    this.isLost = false
  }

  /** Sets `isLost` if flannel's VXLAN device or routes have been missing for too long. */
  check(
    backend: FlannelBackend,
    meshInterface: string | null,
    now: number,
    ifindex = interfaceAttribute(meshInterface ?? '', 'ifindex'),
    exists = flannelNetworkExists(backend, meshInterface),
  ): void {
    // Skip the pod network check if flannel is disabled, or if k3s is still starting and has not configured flannel
    // yet.
    if (backend === null) {
      this.#meshIfindex = ifindex
      this.#missingSince = null
      this.isLost = false
      return
    }

    // With flannel's `host-gw` backend, having no pod routes is normal in a single-node cluster. Treat missing routes
    // as a failure only if the mesh interface was recreated (it has a new ifindex), because that deletes its routes.
    const isIntact = exists || (backend === 'host-gw' && ifindex === this.#meshIfindex)
    if (exists) this.#meshIfindex = ifindex
    if (isIntact && meshInterface !== null) this.#wasCreated = true
    this.#missingSince = isIntact || meshInterface === null ? null : (this.#missingSince ?? now)

    const timeoutMs = this.#wasCreated === null ? ADOPTED_LOST_AFTER_MS : LOST_AFTER_MS
    // Report flannel's device or routes as lost only if they once existed. If that is unknown, assume so for VXLAN,
    // which always creates a device, but not for `host-gw`, which creates no routes in a single-node cluster.
    const wasCreated = this.#wasCreated ?? backend === 'vxlan'
    this.isLost = wasCreated && this.#missingSince !== null && now - this.#missingSince >= timeoutMs
  }
}

/** Whether flannel's VXLAN device or `host-gw` routes exist. Other backends are unaffected, and always return true. */
function flannelNetworkExists(backend: FlannelBackend, meshInterface: string | null): boolean {
  if (backend === 'vxlan') return networkInterfaces()[VXLAN_DEVICE] !== undefined
  if (backend !== 'host-gw') return true
  return parseKernelRoutes(readKernelRoutes()).some(
    ({ device, gateway }) => device === meshInterface && !isZeroHex(gateway),
  )
}
