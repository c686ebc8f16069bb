/** Models an app that writes to all of its claims every second, and the controllers and kubelets that run it. */
import { FAILOVER_ANNOTATION } from '../../src/features/volumes/core/policy.ts'
import type { StoredObject } from '../volumes/kubernetes.ts'
import { Ledger } from './ledger.ts'
import type { Site, SiteMachine } from './site.ts'

const NAMESPACE = 'shop'
const NODE_GRACE_MS = 40_000

export class App {
  readonly name: string
  /** The claims as `namespace/name`. */
  readonly claims: readonly string[]
  readonly ledger: Ledger
  readonly #site: Site
  readonly #names: readonly string[]
  readonly #podSpec: object

  constructor(site: Site, name: string, claimCount: number, host: SiteMachine) {
    this.name = name
    this.#site = site
    this.#names = Array.from({ length: claimCount }, (_, i) => `${name}-${i}`)
    this.claims = this.#names.map((claimName) => `${NAMESPACE}/${claimName}`)
    this.#podSpec = {
      volumes: this.#names.map((claimName) => ({ name: claimName, persistentVolumeClaim: { claimName } })),
    }
    this.ledger = new Ledger(site, name, this.paths, host)

    const spec = { template: { spec: this.#podSpec } }
    site.kubernetes.put('deployments', { metadata: { name, namespace: NAMESPACE }, spec })
    for (const claimName of this.#names) this.#createVolume(claimName, host)
    site.every(1_000, () => this.#tick())
  }

  get paths(): string[] {
    return this.#names.map((name) => `/storage/${name}`)
  }

  /** The machine to which Kubernetes binds each claim's volume now. */
  get boundTo(): (SiteMachine | undefined)[] {
    return this.#names.map((name) => {
      const volume = this.#site.kubernetes.objects.get(`persistentvolumes/${name}`)
      if (volume === undefined || volume.metadata.deletionTimestamp) return undefined
      return this.#site.host(/"values":\["(\w+)"/.exec(JSON.stringify(volume.spec))?.[1])
    })
  }

  annotate(claim: string, hasFailover: boolean): void {
    const metadata = { annotations: { [FAILOVER_ANNOTATION]: String(hasFailover) } }
    this.#site.kubernetes.handle('PATCH', `/api/v1/persistentvolumeclaims/${claim.split('/')[1]}`, {
      metadata,
    })
  }

  /** The disk with the volumes dies. The app then starts on empty directories, as with a `hostPath` volume. */
  loseDirectories(host: SiteMachine): void {
    this.ledger.forgetWrites()
    host.containers = host.containers.filter(({ app }) => app !== this.name)
    for (const path of this.paths) {
      host.disk.directories.set(path, { head: { kind: 'empty', at: this.#site.now, previous: null } })
    }
  }

  evictFrom(host: SiteMachine): void {
    for (const { metadata } of this.#pods().filter(({ spec }) => spec?.nodeName === host.name)) {
      this.#site.kubernetes.handle('DELETE', `/api/v1/pods/${metadata.name}`, null)
    }
  }

  #createVolume(name: string, host: SiteMachine): void {
    const { kubernetes } = this.#site
    const claimRef = { name, namespace: NAMESPACE, uid: name }
    const matchExpressions = [{ key: 'kubernetes.io/hostname', operator: 'In', values: [host.name] }]
    kubernetes.put('persistentvolumeclaims', {
      metadata: { ...claimRef, annotations: { [FAILOVER_ANNOTATION]: 'true' } },
      spec: { volumeName: name },
      status: { phase: 'Bound' },
    })
    kubernetes.put('persistentvolumes', {
      metadata: { name, annotations: { 'pv.kubernetes.io/provisioned-by': 'local-path' } },
      spec: {
        claimRef,
        local: { path: `/storage/${name}` },
        persistentVolumeReclaimPolicy: 'Delete',
        nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } },
      },
    })
  }

  #pods(): StoredObject[] {
    const prefix = `pods/${this.name}-`
    return [...this.#site.kubernetes.objects].flatMap(([key, pod]) => (key.startsWith(prefix) ? pod : []))
  }

  /** The machine that has all of the volumes, if there is one. */
  #home(): SiteMachine | undefined {
    const [first, ...others] = this.boundTo
    return others.every((host) => host === first) ? first : undefined
  }

  #tick(): void {
    const site = this.#site
    if (site.servers.some((server) => site.servesApi(server))) this.#runControllers()
    for (const host of site.hosts.filter((each) => site.kubeletReachesApi(each))) this.#runKubelet(host)

    for (const host of site.hosts) {
      const container = host.containers.find(
        ({ app, mounts }) =>
          app === this.name && !mounts.keys().some((path) => host.disk.isFenced(path, site.now)),
      )
      if (container !== undefined) this.ledger.write(host, container.mounts)
    }
  }

  /** Plays the ReplicaSet, which replaces a terminating pod at once, and the scheduler. */
  #runControllers(): void {
    const { kubernetes, now } = this.#site
    const name = `${this.name}-${Math.round(now)}`
    const ownerReferences = [{ kind: 'ReplicaSet', name: this.name, controller: true }]
    const pod =
      this.#pods().find(({ metadata }) => !metadata.deletionTimestamp) ??
      kubernetes.put('pods', {
        metadata: { name, namespace: NAMESPACE, uid: name, ownerReferences },
        spec: { ...this.#podSpec },
      })

    const home = this.#home()
    const node = kubernetes.objects.get(`nodes/${home?.name}`)
    if (pod.spec?.nodeName !== undefined || !isReady(node) || node?.spec?.unschedulable) return
    // The finalizer stands for the kubelet's confirmation that the containers have ended.
    const metadata = { ...pod.metadata, finalizers: ['kubelet'] }
    kubernetes.put('pods', { metadata, spec: { ...pod.spec, nodeName: home?.name } })
  }

  #runKubelet(host: SiteMachine): void {
    const site = this.#site
    const pods = this.#pods().filter(({ spec }) => spec?.nodeName === host.name)
    const wanted = pods.find(({ metadata }) => !metadata.deletionTimestamp)?.metadata.name

    // A container takes a few seconds to end, and writes until then.
    const isEnding = site.random.perMille(600)
    host.containers = host.containers.filter(
      ({ app, pod }) => app !== this.name || pod === wanted || !isEnding,
    )
    const isRunning = (name: string): boolean => host.containers.some(({ pod }) => pod === name)
    for (const { metadata } of pods) {
      if (metadata.deletionTimestamp && !isRunning(metadata.name))
        site.kubernetes.objects.delete(`pods/${metadata.name}`)
    }

    // The kubelet unmounts the volumes of a deleted pod, so the pod can start again if a datastore restore brings it back.
    for (const pod of host.evictedPods) {
      if (pod.startsWith(`${this.name}-`) && !site.kubernetes.objects.has(`pods/${pod}`))
        host.evictedPods.delete(pod)
    }

    if (wanted === undefined || isRunning(wanted) || host.evictedPods.has(wanted)) return
    if (this.#home() !== host || host.withdrawnIn !== site.epoch) return
    const mounts = new Map(
      [...host.disk.directories].filter(
        ([path]) => this.paths.includes(path) && !host.disk.isFenced(path, site.now),
      ),
    )
    if (mounts.size === this.paths.length) host.containers.push({ app: this.name, pod: wanted, mounts })
  }
}

const isReady = (node: StoredObject | undefined): boolean =>
  JSON.stringify(node?.status ?? null).includes('True')

/** Registers the Nodes, and marks each as not ready while its kubelet stays away. */
export function runNodeController(site: Site): void {
  const seenAt = new Map<SiteMachine, number>()
  const update = (): void => {
    const hasApi = site.servers.some((server) => site.servesApi(server))
    for (const host of site.hosts) {
      const node = site.kubernetes.objects.get(`nodes/${host.name}`) ?? { metadata: { name: host.name } }
      if (site.kubeletReachesApi(host) || (!hasApi && isReady(node))) seenAt.set(host, site.now)

      const isPresent = site.now - (seenAt.get(host) ?? 0) < NODE_GRACE_MS
      if (!hasApi || isPresent === isReady(node)) continue
      const conditions = [{ type: 'Ready', status: isPresent ? 'True' : 'Unknown' }]
      site.kubernetes.put('nodes', { ...node, status: { conditions } })
    }
  }
  update()
  site.every(1_000, update)
}
