/** The part of a kubelet that both fakes share. */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { buildInfo, minorOf, scaled } from './build-info.ts'
import { manifestsIn } from './deploy.ts'
import { type Call, call, type HttpsReply } from './https-client.ts'
import { Fatal, goErrorText, log } from './log.ts'
import type { CertKeyPair } from './pki.ts'
import { restartContainers, syncContainers } from './workloads/containers.ts'

export interface NodeIdentity {
  readonly name: string
  readonly address: string
  readonly externalAddresses: readonly string[]
  readonly labels: readonly string[]
  readonly taints: readonly string[]
  /** The Kubernetes version that the Node reports. */
  readonly version: string
  readonly annotations: Readonly<Record<string, string>>
  /** Whether a cloud provider, instead of the kubelet, sets the Node's addresses. */
  readonly isInCloud: boolean
  /** Directories of image archives and static pods. */
  readonly images: string
  readonly manifests: string
  /** The pause image. The fake reports pods with this image as Running. */
  readonly pauseImage?: string | null
  /** If set, every pod fails to start with this sandbox error. */
  readonly sandboxError?: string | null
  /** Returns the final phase of a pod with this image, or null if the image is missing. */
  run?(image: string): string | null
}

export interface KubeletConnection {
  readonly url: () => string
  readonly ca: string
  readonly cert: CertKeyPair
  onUnreachable?(): void
  onReachable?(): void
}

const Located = z.object({
  metadata: z.object({ annotations: z.record(z.string(), z.string()).default({}) }),
  status: z.object({
    addresses: z.array(z.object({ type: z.string(), address: z.string() })).default([]),
  }),
})
/** The annotation in which the kubelet passes its address to the cloud provider. */
export const PROVIDED_NODE_IP = 'alpha.kubernetes.io/provided-node-ip'

const Pods = z.object({
  items: z.array(
    z.object({
      metadata: z.object({
        name: z.string(),
        namespace: z.string(),
        uid: z.string(),
        deletionTimestamp: z.string().optional(),
      }),
      spec: z.object({
        restartPolicy: z.string().default('Always'),
        containers: z.array(z.object({ image: z.string().default('') })).default([]),
      }),
      status: z.object({ phase: z.string().optional() }).optional(),
    }),
  ),
})

export class Registration {
  readonly #node: NodeIdentity
  readonly #connection: KubeletConnection

  constructor(node: NodeIdentity, connection: KubeletConnection) {
    this.#node = node
    this.#connection = connection
  }

  async register(): Promise<void> {
    for (;;) {
      try {
        await this.#checkSkew()
        const { spec, status, ...known } = this.#object()
        const addresses = this.#addresses()
        const node = { ...known, spec, status: { ...status, addresses } }
        const reply = await this.#api('POST', '/api/v1/nodes', node)
        // Taints apply only at a Node's first registration, and a kubelet may not uncordon its Node.
        if (reply.status === 409) await this.#report({ ...known, status })
        else this.#expect(reply)
        log('info', `Successfully registered node ${this.#node.name}`)
        return
      } catch (error) {
        if (error instanceof Fatal) throw error
        log('info', `Unable to register node with API server: ${goErrorText(error)}`)
        await sleep(scaled(5_000))
      }
    }
  }

  /** Starts the heartbeats and the pod sync loop. A deleted Node is not registered again until the next start. */
  startHeartbeats(): void {
    const round = (): void => {
      this.#report({ status: { conditions: [ready()] } })
        .then(() => this.#mirror())
        .catch((error: unknown) =>
          log('error', `Error updating node status, will retry: ${goErrorText(error)}`),
        )
        .finally(() => setTimeout(round, scaled(10_000)))
    }
    round()
    this.#syncPods()
  }

  /** Returns the Node's address according to the API server, or null if it has none. */
  async address(): Promise<string | null> {
    const reply = await this.#api('GET', `/api/v1/nodes/${this.#node.name}`)
    this.#expect(reply)
    const { addresses } = Located.parse(JSON.parse(reply.text)).status
    return addresses.find(({ type }) => type === 'InternalIP')?.address ?? null
  }

  /** Updates the Node's status, including the address if the kubelet manages it. */
  async #report(change: { readonly status: object }): Promise<void> {
    const addresses = this.#addresses()
    const { isInCloud, address } = this.#node
    const reply = await this.#patch(
      isInCloud ? change : { ...change, status: { ...change.status, addresses } },
    )
    this.#expect(reply)
    if (!isInCloud) return
    const { metadata, status } = Located.parse(JSON.parse(reply.text))
    const isLocated = status.addresses.length > 0
    if (isLocated && metadata.annotations[PROVIDED_NODE_IP] === address) return
    const annotations = { [PROVIDED_NODE_IP]: address }
    this.#expect(await this.#patch({ metadata: { annotations }, status: isLocated ? {} : { addresses } }))
  }

  #syncPods(): void {
    const { name } = this.#node
    // Like the kubelet, the fake remembers its pods while the API server is down, but not across a restart.
    let knownPods: readonly unknown[] = []
    const round = async (): Promise<void> => {
      const own = encodeURIComponent(`spec.nodeName=${name}`)
      const { text } = await this.#api('GET', `/api/v1/pods?fieldSelector=${own}`)
      const list = JSON.parse(text)
      const { items } = Pods.parse(list)
      knownPods = list.items
      await syncContainers(name, list.items, (method, path, body) => this.#api(method, path, body))
      for (const { metadata, spec, status } of items) {
        const path = `/api/v1/namespaces/${metadata.namespace}/pods/${metadata.name}`
        if (metadata.deletionTimestamp !== undefined) {
          this.#expect(await this.#api('DELETE', `${path}?gracePeriodSeconds=0`))
        } else if (this.#node.sandboxError) {
          await this.#api('POST', `/api/v1/namespaces/${metadata.namespace}/events`, {
            metadata: { name: metadata.uid },
            involvedObject: metadata,
            type: 'Warning',
            message: `Failed to create pod sandbox: ${this.#node.sandboxError}`,
          })
        } else if (spec.containers.some(({ image }) => image === this.#node.pauseImage)) {
          const containerStatuses = [{ containerID: `containerd://${metadata.uid}`, state: { running: {} } }]
          this.#expect(
            await this.#api('PATCH', `${path}/status`, { status: { phase: 'Running', containerStatuses } }),
          )
        } else if (spec.restartPolicy !== 'Always' && status?.phase === undefined) {
          const phase = this.#node.run?.(spec.containers[0]?.image ?? '')
          if (phase) this.#expect(await this.#api('PATCH', `${path}/status`, { status: { phase } }))
        }
      }
    }
    const again = (): void => {
      round()
        .catch((error: unknown) => {
          log('error', `Error syncing pods: ${goErrorText(error)}`)
          restartContainers(knownPods)
        })
        .finally(() => setTimeout(again, scaled(5_000)))
    }
    again()
  }

  /** Creates a mirror pod in the API for each static pod manifest. */
  async #mirror(): Promise<void> {
    const { name: nodeName, manifests: directory } = this.#node
    for (const { metadata, spec, ...pod } of manifestsIn(directory)) {
      const { namespace = 'default' } = metadata
      const name = `${metadata.name}-${nodeName}`
      const annotations = {
        ...metadata.annotations,
        'kubernetes.io/config.source': 'file',
        [MIRROR]: 'fake',
      }
      const mirror = {
        ...pod,
        spec: { ...Spec.parse(spec), nodeName },
        metadata: { ...metadata, name, annotations },
      }
      const reply = await this.#api('POST', `/api/v1/namespaces/${namespace}/pods`, mirror)
      if (reply.status !== 409) this.#expect(reply)
    }
  }

  async #checkSkew(): Promise<void> {
    const { gitVersion } = z
      .object({ gitVersion: z.string() })
      .parse(JSON.parse((await this.#api('GET', '/version')).text))
    if (minorOf(buildInfo.version) <= minorOf(gitVersion)) return
    throw new Fatal(
      `fake: a kubelet of ${buildInfo.version} must not be newer than its server, which is ${gitVersion}`,
    )
  }

  #addresses(): object[] {
    const { name, address, externalAddresses } = this.#node
    return [
      { type: 'InternalIP', address },
      { type: 'Hostname', address: name },
      ...externalAddresses.map((external) => ({ type: 'ExternalIP', address: external })),
    ]
  }

  #object(): Readonly<Record<string, unknown>> & { readonly status: object } {
    const { name, labels, taints, annotations, version, images } = this.#node
    const pairs = labels.map((label) => label.split(/=(.*)/s).slice(0, 2))
    return {
      kind: 'Node',
      apiVersion: 'v1',
      metadata: {
        name,
        labels: {
          'kubernetes.io/hostname': name,
          'kubernetes.io/os': 'linux',
          'kubernetes.io/arch': process.arch === 'x64' ? 'amd64' : process.arch,
          ...Object.fromEntries(pairs.map(([key, value = '']) => [key, value])),
        },
        annotations,
      },
      spec: { ...(taints.length === 0 ? {} : { taints: taintsOf(taints) }) },
      status: {
        conditions: [ready()],
        images: importedFrom(images),
        nodeInfo: {
          kubeletVersion: version,
          operatingSystem: 'linux',
          architecture: process.arch === 'x64' ? 'amd64' : process.arch,
        },
      },
    }
  }

  #patch(change: object): Promise<HttpsReply> {
    return this.#api('PATCH', `/api/v1/nodes/${this.#node.name}`, change)
  }

  async #api(method: string, path: string, body?: object): Promise<HttpsReply> {
    const { url, ca, cert, onUnreachable, onReachable } = this.#connection
    const options: Call = {
      method,
      ca,
      cert,
      headers: { 'content-type': 'application/strategic-merge-patch+json' },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    }
    try {
      const reply = await call(`${url()}${path}`, options)
      onReachable?.()
      return reply
    } catch (error) {
      onUnreachable?.()
      throw error
    }
  }

  #expect({ status, text }: HttpsReply): void {
    if (status < 200 || status > 299) throw new Error(`${status}: ${text}`)
  }
}

/** Names each image after its archive's file. Compressed archives need the right extension. */
function importedFrom(directory: string): object[] {
  if (!existsSync(directory)) return []
  const names = readdirSync(directory).filter((name) => /\.(tar|tar\.gz|tar\.zst|tgz|txt)$/.test(name))
  return names.sort().flatMap((name) => {
    const path = join(directory, name)
    if (name.endsWith('.tar') && isGzip(readFileSync(path))) {
      log('error', `Failed to process image event: failed to import ${path}: archive/tar: invalid tar header`)
      return []
    }
    log('info', `Imported images from ${path}`)
    return [{ names: [`fake/${name}`], sizeBytes: statSync(path).size }]
  })
}

const isGzip = (bytes: Buffer): boolean => bytes[0] === 0x1f && bytes[1] === 0x8b

const MIRROR = 'kubernetes.io/config.mirror'
const Spec = z.looseObject({})

function ready(): object {
  const now = new Date().toISOString()
  const message = 'kubelet is posting ready status'
  return { type: 'Ready', status: 'True', reason: 'KubeletReady', message, lastHeartbeatTime: now }
}

/** Parses taints. Like a kubelet, it rejects two taints with the same key and effect. */
function taintsOf(texts: readonly string[]): object[] {
  const keys = texts.map((text) => text.replace(/=[^:]*/, ''))
  const twice = texts.find((_, index) => keys.indexOf(keys[index] ?? '') !== index)
  if (twice === undefined) return texts.map(taintOf)
  throw new Fatal(`kubelet exited: duplicated taints with the same key and effect: ${twice}`)
}

function taintOf(text: string): object {
  const [, key, , value, effect] = /^([^=:]+)(=([^:]*))?:(.+)$/.exec(text) ?? []
  if (key === undefined || effect === undefined)
    throw new Fatal(`kubelet exited: invalid taint spec: ${text}`)
  return { key, ...(value === undefined ? {} : { value }), effect }
}

const ALLOWED = /^(kubelet\.kubernetes\.io|node\.kubernetes\.io)\//

/** Rejects reserved labels that a kubelet may not set on its own Node, such as node roles. */
export function checkLabels(labels: readonly string[]): void {
  const forbidden = labels
    .map((label) => label.split('=')[0] ?? '')
    .filter(
      (key) => /(^|\.)(kubernetes|k8s)\.io\//.test(key) && !ALLOWED.test(key) && !/^topology\./.test(key),
    )
  if (forbidden.length === 0) return
  throw new Fatal(
    `kubelet exited: unknown 'kubernetes.io' or 'k8s.io' labels specified with --node-labels: [${forbidden.join(' ')}]`,
  )
}
