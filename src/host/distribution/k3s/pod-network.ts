/**
 * Notices when pods lose the network to other machines, while the node stays ready. With the mesh interface,
 * the kernel removes flannel's VXLAN device, or with `host-gw` its routes.
 *
 * Since 0.27.4 (k3s of November 2025) flannel makes the device again; without IPv6 it panics, and muster
 * restarts k3s. Earlier releases make it only at a start, and no release restores routes.
 */
import { readFileSync, statSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import * as z from 'zod'
import { isZero, parseKernelRoutes, readKernelRoutes } from '../../net/mesh/pod-routes.ts'
import { interfaceAttribute } from '../../net/p2p/addresses/interfaces.ts'

const DEVICE = 'flannel.1'
/** A restarted k3s makes the network within seconds, and flannel retries every 30 s. */
const PATIENCE_MS = 45_000
/** For a k3s that ran already: the machine may have just booted. */
const FOUND_PATIENCE_MS = 120_000

/** `vxlan`, `host-gw` and others; null with another network plugin. */
export type FlannelBackend = string | null

const netConf = z.object({ Backend: z.object({ Type: z.string() }) })

export function readFlannelBackend(agentDirectory: string): FlannelBackend {
  try {
    const path = join(agentDirectory, 'etc/flannel/net-conf.json')
    // k3s writes both files at each start, this one first. An older one is from before a person switched the
    // plugin.
    const startedAt = statSync(join(agentDirectory, 'kubelet.kubeconfig')).mtimeMs
    if (statSync(path).mtimeMs < startedAt) return null
    return netConf.parse(JSON.parse(readFileSync(path, 'utf8'))).Backend.Type
  } catch {
    return null
  }
}

export class PodNetwork {
  /** This run of k3s has made the network; null for an adopted k3s. */
  #isMade: boolean | null = null
  #goneAt: number | null = null
  /** The interface on which it was last seen. */
  #index: string | null = null
  isLost = false

  forget(): void {
    this.#isMade = false
    this.#goneAt = null
    this.isLost = false
  }

  /** @param through the mesh interface */
  check(
    backend: FlannelBackend,
    through: string | null,
    now: number,
    index = interfaceAttribute(through ?? '', 'ifindex'),
    isSeen = isOn(backend, through),
  ): void {
    // k3s is starting, and has not chosen a backend yet.
    if (backend === null) {
      this.#index = index
      this.#goneAt = null
      this.isLost = false
      return
    }
    // Without other nodes there are no routes.
    const isThere = isSeen || (backend === 'host-gw' && index === this.#index)
    if (isSeen) this.#index = index
    if (isThere && through !== null) this.#isMade = true
    this.#goneAt = isThere || through === null ? null : (this.#goneAt ?? now)
    const patienceMs = this.#isMade === null ? FOUND_PATIENCE_MS : PATIENCE_MS
    // Routes must have been seen once.
    const isMade = this.#isMade ?? backend === 'vxlan'
    this.isLost = isMade && this.#goneAt !== null && now - this.#goneAt >= patienceMs
  }
}

/** True for backends that cannot lose their network. */
function isOn(backend: FlannelBackend, through: string | null): boolean {
  if (backend === 'vxlan') return networkInterfaces()[DEVICE] !== undefined
  if (backend !== 'host-gw') return true
  return parseKernelRoutes(readKernelRoutes()).some(
    ({ device, gateway }) => device === through && !isZero(gateway),
  )
}
