/** Checks for both k3s and k0s. */
import { expect } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import type { KubernetesSpec } from '../../src/core/plan/specs.ts'
import type { DistributionNode } from './distribution-node.ts'
import { type K3sMachine, TIMEOUT_MS } from './machines.ts'

interface EtcdMemberLister {
  members(): Promise<readonly { readonly isLearner: boolean }[]>
}

/** Waits for `count` etcd voters, and expects at most one learner at any time. */
export async function expectOneByOne(
  machine: EtcdMemberLister,
  count: number,
  log: () => string,
): Promise<void> {
  const learners: number[] = []
  const poll = async (): Promise<boolean> => {
    const members = await machine.members()
    learners.push(members.filter(({ isLearner }) => isLearner).length)
    return members.length === count && learners.at(-1) === 0
  }
  await until(`${count} voters`, poll, { timeoutMs: TIMEOUT_MS, everyMs: 200, describe: log })
  expect(Math.max(...learners)).toBeLessThanOrEqual(1)
}

/** Expects that a restarted daemon with the same desired state does not restart k3s or k0s. */
export async function expectTakenOver<Machine extends Pick<K3sMachine, 'host' | 'read' | 'pids'>>(
  node: DistributionNode<Machine>,
  order: Partial<KubernetesSpec>,
): Promise<void> {
  const { machine } = node
  const before = await machine.pids()
  await node.killDaemon()
  expect(await machine.pids()).toEqual(before)
  node.start().apply('run', order)
  await node.untilReady()
  expect(await machine.pids()).toEqual(before)
}
