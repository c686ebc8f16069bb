/**
 * Gives pods the LAN's DNS servers if the machine learns them after k3s has started, as when the router boots last.
 *
 * k3s chooses the kubelet's resolv.conf once at startup. If none is usable, it generates a file with Google's servers.
 * The kubelet rereads that file for each new pod, so muster corrects the file and restarts only CoreDNS.
 */
import { join } from 'node:path'
import ipaddr from 'ipaddr.js'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { HEADER } from './arguments.ts'

/** The host's resolver files, in the order k3s tries them. The second lists systemd-resolved's upstream servers. */
const HOST_RESOLVER_FILES = ['etc/resolv.conf', 'run/systemd/resolve/resolv.conf']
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
   * Updates the pods' resolv.conf, and evicts the node's CoreDNS pods if needed. `api` is null while the Node is not
   * ready. After a KubernetesApiError, the next call retries.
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
    // Do nothing if the kubelet is configured with a different resolv.conf. If this k3s release has no kubelet
    // configuration file, assume that the kubelet uses the resolv.conf that k3s generated.
    const kubelet = await readIfExists(join(this.#etc, 'kubelet.conf.d/00-k3s-defaults.conf'))
    if (kubelet?.includes(path) === false) return
    for (const file of HOST_RESOLVER_FILES) {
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
