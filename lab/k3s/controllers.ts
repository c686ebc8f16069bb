/**
 * The background work of servers. The etcd leader also promotes or removes learners, labels voters, marks
 * unresponsive Nodes as Unknown, and cleans up after deleted Nodes.
 */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { announce, apiServers, every } from '../kubernetes/api-servers.ts'
import { scaled } from '../kubernetes/build-info.ts'
import { makeCoreDns } from '../kubernetes/coredns.ts'
import type { GatewayMember } from '../kubernetes/etcd-gateway.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import { ignoreMissing, NodeWatch, setCondition } from '../kubernetes/node-watch.ts'
import { type Kube, NODES, SECRETS } from '../kubernetes/objects.ts'
import { reconcileWorkloads } from '../kubernetes/workloads/controllers.ts'
import { syncNodeAddresses } from './cloud-provider.ts'
import type { K3sServerState } from './cluster-state.ts'
import { DeployController } from './deploy-controller.ts'
import { passwordSecret } from './node-password.ts'

const NAME = 'etcd.k3s.cattle.io/node-name'
const ADDRESS = 'etcd.k3s.cattle.io/node-address'
const ETCD_ROLE = 'node-role.kubernetes.io/etcd'
const FINALIZERS = ['wrangler.cattle.io/node', 'wrangler.cattle.io/managed-etcd-controller']
/** The lease renewal deadline is 30 s in k3s. A busy two-core host needs at least 10 s. */
const RENEWAL_MS = Math.max(10_000, scaled(30_000))

export class K3sControllers {
  readonly #state: K3sServerState
  readonly #watch: NodeWatch
  #stalled: { readonly id: string; index: string; since: number } | null = null
  /** Null while another server holds the leader's lease. */
  #renewedAt: number | null = null

  constructor(state: K3sServerState) {
    this.#state = state
    this.#watch = new NodeWatch(state.objects)
  }

  start(): void {
    const { settings, member } = this.#state
    this.#every(2_000, () => this.#renew())
    this.#every(5_000, () => this.#announce())
    if (member !== null) this.#every(15_000, () => this.#reconcileMembers())
    this.#every(5_000, () => this.#reconcileNodes())
    this.#every(10_000, () => this.#reconcileWorkloads())
    this.#every(15_000, () => makeCoreDns(this.#state.objects, 'k3s'))
    const deploy = new DeployController(
      this.#state.objects,
      join(settings.directory, 'manifests'),
      settings.name || hostname(),
    )
    this.#every(15_000, () => deploy.round())
    if (!settings.disableAgent) this.#every(2_000, () => this.#label())
    if (settings.critical.DisableCCM !== '') return
    // Wait until the previous leader's lease has expired, which takes 15 s.
    setTimeout(() => this.#every(300_000, () => this.#syncNodeAddresses()), scaled(20_000))
  }

  async #syncNodeAddresses(): Promise<void> {
    if (await this.#leads()) await syncNodeAddresses(this.#state.objects)
  }

  async #reconcileWorkloads(): Promise<void> {
    if (this.#state.isApiUp && (await this.#leads())) await reconcileWorkloads(this.#state.objects)
  }

  #every(ms: number, task: () => Promise<void>): void {
    every(ms, task, (error) => log('error', goErrorText(error)))
  }

  /** Renews the lease, and exits if the datastore fails, for example without a quorum. */
  async #renew(): Promise<void> {
    try {
      const leads = await this.#leads()
      await this.#state.etcd.get('/registry/leases/k3s')
      this.#renewedAt = leads ? performance.now() : null
    } catch (error) {
      if (this.#renewedAt === null || performance.now() - this.#renewedAt < RENEWAL_MS) throw error
      log('fatal', 'leaderelection lost for k3s')
      process.exit(1)
    }
  }

  async #announce(): Promise<void> {
    const { etcd, settings, isApiUp } = this.#state
    if (!isApiUp) return
    await announce(etcd, settings.address, settings.port)
  }

  async #leads(): Promise<boolean> {
    const { etcd, settings, member } = this.#state
    if (member === null) return (await apiServers(etcd))[0] === `${settings.address}:${settings.port}`
    const { header, leader } = await etcd.status()
    return header.member_id === leader
  }

  async #reconcileMembers(): Promise<void> {
    const { etcd } = this.#state
    if (!(await this.#leads())) return
    const members = await etcd.members()
    const learner = members.find(({ isLearner }) => isLearner)
    if (learner !== undefined) await this.#reconcileLearner(learner)
    if (!this.#state.isApiUp) return
    for (const node of await this.#state.objects.list(NODES, '')) {
      if (node.metadata.labels?.[ETCD_ROLE] === undefined) continue
      await this.#setVoter(node, members)
    }
  }

  async #reconcileLearner({ ID, name }: GatewayMember): Promise<void> {
    const { etcd, stages } = this.#state
    if (!stages.injected.promotes) return
    try {
      await etcd.promote(ID)
      log('info', `Promoted learner ${name}`)
      this.#stalled = null
      return
    } catch (error) {
      log('info', `Unable to promote learner ${name}: ${goErrorText(error)}`)
    }
    const now = performance.now()
    if (this.#stalled?.id !== ID) this.#stalled = { id: ID, index: '0', since: now }
    if (now - this.#stalled.since < scaled(5 * 60_000)) return
    await etcd.remove(ID)
    log('warning', `Removed learner ${name} from etcd cluster`)
  }

  async #setVoter(node: Kube, members: readonly GatewayMember[]): Promise<void> {
    const member = members.find(({ name }) => name === node.metadata.annotations?.[NAME])
    const [status, reason, message] =
      member === undefined
        ? ['False', 'NotAMember', 'Node is not a member of the etcd cluster']
        : member.isLearner
          ? ['False', 'MemberIsLearner', 'Node has not been promoted to voting member of the etcd cluster']
          : ['True', 'MemberNotLearner', 'Node is a voting member of the etcd cluster']
    await setCondition(this.#state.objects, node.metadata.name, {
      type: 'EtcdIsVoter',
      status,
      reason,
      message,
    })
  }

  async #reconcileNodes(): Promise<void> {
    const { objects, isApiUp, stages } = this.#state
    if (!isApiUp || !(await this.#leads())) return
    for (const node of await objects.list(NODES, '')) {
      if (node.metadata.deletionTimestamp === undefined) {
        await this.#finalize(node)
        await this.#watch.checkNode(node)
      } else if (stages.injected.finishes) await this.#cleanUpDeletedNode(node)
    }
  }

  async #finalize({ metadata: { name, finalizers = [] } }: Kube): Promise<void> {
    const missing = FINALIZERS.filter((finalizer) => !finalizers.includes(finalizer))
    if (missing.length === 0) return
    await this.#state.objects.change(NODES, '', name, (old) => ({
      ...old,
      metadata: { ...old.metadata, finalizers: [...(old.metadata.finalizers ?? []), ...missing] },
    }))
  }

  /** Removes a deleted Node's etcd member, found through its annotations, and then its node password. */
  async #cleanUpDeletedNode(node: Kube): Promise<void> {
    const { etcd, objects, member } = this.#state
    const { name: nodeName, annotations = {} } = node.metadata
    const address = annotations[ADDRESS]
    const found =
      member === null ? undefined : (await etcd.members()).find(({ name }) => name === annotations[NAME])
    if (found?.peerURLs.some((url) => new URL(url).hostname === address)) {
      log('info', `Removing name=${found.name} id=${found.ID} address=${address} from etcd`)
      await etcd.remove(found.ID)
    }
    await objects.delete(SECRETS, 'kube-system', passwordSecret(nodeName)).catch(ignoreMissing)
    const others = node.metadata.finalizers?.filter((finalizer) => !FINALIZERS.includes(finalizer))
    await objects
      .change(NODES, '', nodeName, (old) => ({ ...old, metadata: { ...old.metadata, finalizers: others } }))
      .catch(ignoreMissing)
    this.#watch.forget(nodeName)
  }

  /** Sets the server-specific labels on this server's Node. */
  async #label(): Promise<void> {
    const { objects, settings, member, isApiUp } = this.#state
    if (!isApiUp) return
    const name = settings.name || hostname()
    const node = await objects.get(NODES, '', name).catch(() => null)
    if (node === null) return
    const labels = {
      'node-role.kubernetes.io/control-plane': 'true',
      'node-role.kubernetes.io/master': 'true',
      ...(member === null ? {} : { [ETCD_ROLE]: 'true' }),
    }
    const annotations = member === null ? {} : { [NAME]: member.name, [ADDRESS]: settings.address }
    const { metadata } = node
    const isReported =
      Object.entries(labels).every(([key, value]) => metadata.labels?.[key] === value) &&
      Object.entries(annotations).every(([key, value]) => metadata.annotations?.[key] === value)
    if (isReported) return
    await objects.change(NODES, '', name, (old) => ({
      ...old,
      metadata: {
        ...old.metadata,
        labels: { ...old.metadata.labels, ...labels },
        annotations: { ...old.metadata.annotations, ...annotations },
      },
    }))
  }
}
