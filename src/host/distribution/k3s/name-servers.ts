/**
 * Makes pods follow the machine's DNS servers, as when the router boots last or is replaced.
 *
 * k3s chooses the kubelet's resolv.conf once at startup. If none is usable, it generates a file with Google's servers.
 * The kubelet rereads that file for each new pod, so muster corrects the file and restarts only CoreDNS.
 */
import { join } from 'node:path'
import ipaddr from 'ipaddr.js'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { K3S_CONFIG_HEADER } from './arguments.ts'

/** The host's resolver files, in the order k3s tries them. The second lists systemd-resolved's upstream servers. */
const HOST_RESOLVER_FILES = ['etc/resolv.conf', 'run/systemd/resolve/resolv.conf']
const UNUSABLE_IN_PODS = ['loopback', 'linkLocal', 'multicast', 'broadcast', 'unspecified']

/** Limits the restarts of CoreDNS if two programs keep overwriting the machine's resolv.conf. */
const RESTART_MIN_INTERVAL_MS = 60_000

export class PodNameServers {
  readonly #root: string
  readonly #etcDirectory: string
  #restartedAt = Number.NEGATIVE_INFINITY

  constructor(root: string, agentDirectory: string) {
    this.#root = root
    this.#etcDirectory = join(agentDirectory, 'etc')
  }

  /**
   * Updates the pods' resolv.conf, and evicts the node's CoreDNS pods if needed. `api` is null while the Node is not
   * ready. After a KubernetesApiError, the next call retries.
   */
  async follow(node: string, api: Pick<KubernetesApi, 'pods' | 'evict'> | null): Promise<void> {
    const generatedPath = join(this.#etcDirectory, 'resolv.conf')
    // If this k3s release has no kubelet configuration file, assume that the kubelet uses the generated file.
    const kubeletConfig = await readIfExists(join(this.#etcDirectory, 'kubelet.conf.d/00-k3s-defaults.conf'))
    const configuredPath =
      kubeletConfig === null ? generatedPath : /^resolvConf: (\/.*)/m.exec(kubeletConfig)?.[1]
    if (configuredPath === undefined) return

    const path = configuredPath === generatedPath ? generatedPath : join(this.#root, configuredPath)
    const text = await readIfExists(path)
    if (text === null) return

    // The servers that CoreDNS started with are kept on disk, so that a restart of muster misses no change. k3s writes
    // its file anew at each start, and CoreDNS may have started with that.
    const recordPath = join(this.#etcDirectory, 'muster-name-servers')
    const isFromK3s = path === generatedPath && !text.startsWith(K3S_CONFIG_HEADER)
    const previousServers = (isFromK3s ? null : await readIfExists(recordPath)) ?? extractNameServers(text)
    await writeIfChanged(recordPath, previousServers, 0o644)

    const servers = extractNameServers(
      (path === generatedPath ? await this.#correctFile(path) : null) ?? text,
    )
    // A new CoreDNS would exit if it had no server, or forwarded to its own loopback.
    if (servers === previousServers || servers === '' || /^(127\.|::1$)/m.test(servers)) return
    if (api === null || performance.now() - this.#restartedAt < RESTART_MIN_INTERVAL_MS) return

    for (const { metadata: pod, controller } of await api.pods(node)) {
      const isDns = pod.namespace === 'kube-system' && pod.name.startsWith('coredns-') && controller !== null
      if (isDns && (await api.evict(pod)) !== null) return
    }

    this.#restartedAt = performance.now()
    await writeIfChanged(recordPath, servers, 0o644)
  }

  /** Returns the file's new text, or null if the machine has no usable server. */
  async #correctFile(path: string): Promise<string | null> {
    for (const file of HOST_RESOLVER_FILES) {
      const lines = usableLines((await readIfExists(join(this.#root, file))) ?? '')
      if (!lines.some((line) => line.startsWith('nameserver'))) continue
      const text = [K3S_CONFIG_HEADER, ...lines, ''].join('\n')
      await writeIfChanged(path, text, 0o644)
      return text
    }
    return null
  }
}

const extractNameServers = (text: string): string =>
  (text.match(/(?<=^nameserver\s+)\S+/gm) ?? []).toSorted().join('\n')

const usableLines = (text: string): string[] =>
  text.split('\n').filter((line) => {
    const [key = '', value = ''] = line.split(/\s+/)
    if (key !== 'nameserver') return ['search', 'options'].includes(key)
    return ipaddr.isValid(value) && !UNUSABLE_IN_PODS.includes(ipaddr.process(value).range())
  })
