/**
 * The background work of controllers. Each registers its API server in the datastore. The etcd leader (k0s uses a
 * lease instead) also promotes started learners (EtcdMemberReconciler), and marks unresponsive Nodes as Unknown.
 * Deleting a Node does not remove its etcd member.
 */
import { join } from 'node:path'
import { announce, every } from '../kubernetes/api-servers.ts'
import { makeCoreDns } from '../kubernetes/coredns.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import { NodeWatch } from '../kubernetes/node-watch.ts'
import { NODES } from '../kubernetes/objects.ts'
import { Applier } from './applier.ts'
import type { K0sControllerState } from './cluster-state.ts'

export class K0sControllers {
  readonly #state: K0sControllerState
  readonly #watch: NodeWatch

  constructor(state: K0sControllerState) {
    this.#state = state
    this.#watch = new NodeWatch(state.objects)
  }

  start(): void {
    const { etcd, config } = this.#state
    const failed = (error: unknown): void => log('error', goErrorText(error))
    every(5_000, () => announce(etcd, config.address, config.port), failed)
    every(10_000, () => this.#promote(), failed)
    every(10_000, () => makeCoreDns(this.#state.objects, 'k0s'), failed)
    every(5_000, () => this.#watchNodes(), failed)
    const applier = new Applier(this.#state.objects, join(this.#state.vars.data, 'manifests'))
    every(1_000, async () => ((await this.#leads()) ? applier.round() : applier.resign()), failed)
  }

  async #leads(): Promise<boolean> {
    const { header, leader } = await this.#state.etcd.status()
    return header.member_id === leader
  }

  async #promote(): Promise<void> {
    const { etcd, stages } = this.#state
    if (!stages.injected.promotes || !(await this.#leads())) return
    const learner = (await etcd.members()).find(({ isLearner, name }) => isLearner && name !== '')
    if (learner === undefined) return
    try {
      await etcd.promote(learner.ID)
      log('info', `promoted learner to voting member: ${learner.name}`)
    } catch (error) {
      log('info', `learner not ready for promotion yet: ${goErrorText(error)}`)
    }
  }

  async #watchNodes(): Promise<void> {
    if (!(await this.#leads())) return
    for (const node of await this.#state.objects.list(NODES, '')) await this.#watch.checkNode(node)
  }
}
