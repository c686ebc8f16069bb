/**
 * Gives pods the LAN's name servers, if the machine learnt them only after k3s had started: after a power cut the
 * router may boot last.
 *
 * k3s chooses the kubelet's resolver file once. Without a usable one it writes its own, with Google's servers. The
 * kubelet reads that file for each new pod, so muster corrects it, and k3s need not restart. CoreDNS must.
 */
import { join } from 'node:path'
import ipaddr from 'ipaddr.js'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { HEADER } from './arguments.ts'

/** In k3s' order. The second has the servers behind systemd-resolved's stub. */
const OF_MACHINE = ['etc/resolv.conf', 'run/systemd/resolve/resolv.conf']
const UNUSABLE_IN_PODS = ['loopback', 'linkLocal', 'multicast', 'broadcast', 'unspecified']

export class PodNameServers {
  readonly #root: string
  readonly #etc: string
  #isDnsStale = false

  constructor(root: string, agentDirectory: string) {
    this.#root = root
    this.#etc = join(agentDirectory, 'etc')
  }

  /**
   * @param api null while this node is not ready
   * @throws KubernetesApiError; the next call tries again
   */
  async follow(node: string, api: Pick<KubernetesApi, 'pods' | 'evict'> | null): Promise<void> {
    await this.#correctFile()
    if (!this.#isDnsStale || api === null) return
    for (const { metadata: pod, controller } of await api.pods(node)) {
      const isDns = pod.namespace === 'kube-system' && pod.name.startsWith('coredns-') && controller !== null
      if (isDns && (await api.evict(pod)) !== null) return
    }
    this.#isDnsStale = false
  }

  async #correctFile(): Promise<void> {
    const path = join(this.#etc, 'resolv.conf')
    const before = await readIfExists(path)
    if (before === null) return
    // The file may be left from an earlier start. Releases that give the kubelet only flags do not tell.
    const kubelet = await readIfExists(join(this.#etc, 'kubelet.conf.d/00-k3s-defaults.conf'))
    if (kubelet?.includes(path) === false) return
    for (const file of OF_MACHINE) {
      const lines = usableLines((await readIfExists(join(this.#root, file))) ?? '')
      if (!lines.some((line) => line.startsWith('nameserver'))) continue
      await writeIfChanged(path, [HEADER, ...lines, ''].join('\n'), 0o644)
      this.#isDnsStale ||= !before.startsWith(HEADER)
      return
    }
  }
}

const usableLines = (text: string): string[] =>
  text.split('\n').filter((line) => {
    const [key = '', value = ''] = line.split(/\s+/)
    if (key !== 'nameserver') return ['search', 'options'].includes(key)
    return ipaddr.isValid(value) && !UNUSABLE_IN_PODS.includes(ipaddr.process(value).range())
  })
