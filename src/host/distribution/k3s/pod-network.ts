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
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { isZero, parseKernelRoutes, readKernelRoutes } from '../../net/mesh/pod-routes.ts'
import { interfaceAttribute } from '../../net/p2p/addresses/interfaces.ts'
import type { PodNetworkState } from '../kubernetes/restore/reset-pod-network.ts'
import { k3sCidrs } from './cidrs.ts'

export const SUBNET_FILE = '/run/flannel/subnet.env'
const DEVICE = 'flannel.1'
/**
 * How long flannel's device or routes may be missing before the pod network counts as lost. This allows for a restart
 * of k3s, which takes seconds, and for flannel's retry interval of 30 s.
 */
const TIMEOUT_MS = 45_000
/**
 * How long flannel's device or routes may be missing before muster reports a broken pod network. This longer timeout
 * applies if the daemon found k3s already running, because k3s may not have finished starting.
 */
const ADOPTED_TIMEOUT_MS = 120_000

/** flannel's backend, such as `vxlan` or `host-gw`. It is null if another CNI plugin is in use. */
export type FlannelBackend = string | null

const netConf = z.object({ Backend: z.object({ Type: z.string() }) })

export function readFlannelBackend(agentDirectory: string): FlannelBackend {
  try {
    const path = join(agentDirectory, 'etc/flannel/net-conf.json')
    // k3s writes the kubelet's kubeconfig and then flannel's configuration at each start. A flannel configuration that
    // is older than the kubeconfig is therefore stale, for example after a switch to another CNI plugin.
    const startedAt = statSync(join(agentDirectory, 'kubelet.kubeconfig')).mtimeMs
    if (statSync(path).mtimeMs < startedAt) return null
    return netConf.parse(JSON.parse(readFileSync(path, 'utf8'))).Backend.Type
  } catch {
    return null
  }
}

/** Lists the network state that flannel creates, for cleanup. `through` is the interface used to reach other nodes. */
export function flannelState(
  { flannel, server }: KubernetesSettings,
  through: string | null,
  data: string,
): PodNetworkState {
  const ranges = k3sCidrs(server.args)['cluster-cidr'].flatMap((list) => list.split(','))
  return {
    rangeFile: SUBNET_FILE,
    interfaces: ['cni0', DEVICE, 'flannel-v6.1', 'flannel-wg', 'flannel-wg-v6'],
    routes:
      flannel === 'none' || through === null
        ? []
        : ranges.map((range) => ['root', range, 'dev', through, 'scope', 'global']),
    bundledTools: join(data, 'data/current/bin/aux'),
  }
}

export class PodNetwork {
  /** Whether the current k3s process has set up the pod network. Null if k3s was running before the daemon started. */
  #isMade: boolean | null = null
  #goneAt: number | null = null
  /** The ifindex that the mesh interface had when the pod network was last seen. */
  #index: string | null = null
  isLost = false

  forget(): void {
    this.#isMade = false
    this.#goneAt = null
    this.isLost = false
  }

  /**
   * Sets `isLost` if flannel's VXLAN device or routes have been missing for too long. `through` is the mesh interface.
   */
  check(
    backend: FlannelBackend,
    through: string | null,
    now: number,
    index = interfaceAttribute(through ?? '', 'ifindex'),
    isSeen = isOn(backend, through),
  ): void {
    // Skip the pod network check if flannel is disabled, or if k3s is still starting and has not configured flannel
    // yet.
    if (backend === null) {
      this.#index = index
      this.#goneAt = null
      this.isLost = false
      return
    }
    // With flannel's `host-gw` backend, having no pod routes is normal in a single-node cluster. Treat missing routes
    // as a failure only if the mesh interface was recreated (it has a new ifindex), because that deletes its routes.
    const isThere = isSeen || (backend === 'host-gw' && index === this.#index)
    if (isSeen) this.#index = index
    if (isThere && through !== null) this.#isMade = true
    this.#goneAt = isThere || through === null ? null : (this.#goneAt ?? now)
    const timeoutMs = this.#isMade === null ? ADOPTED_TIMEOUT_MS : TIMEOUT_MS
    // Report flannel's device or routes as lost only if they once existed. If that is unknown, assume so for VXLAN,
    // which always creates a device, but not for `host-gw`, which creates no routes in a single-node cluster.
    const isMade = this.#isMade ?? backend === 'vxlan'
    this.isLost = isMade && this.#goneAt !== null && now - this.#goneAt >= timeoutMs
  }
}

/** Whether flannel's VXLAN device or `host-gw` routes exist. Other backends are unaffected, and always return true. */
function isOn(backend: FlannelBackend, through: string | null): boolean {
  if (backend === 'vxlan') return networkInterfaces()[DEVICE] !== undefined
  if (backend !== 'host-gw') return true
  return parseKernelRoutes(readKernelRoutes()).some(
    ({ device, gateway }) => device === through && !isZero(gateway),
  )
}
