/** A plan fixture in which every section is populated. */
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { SignedRecord } from '../../../src/core/base/record.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { PlanChange } from '../../../src/core/plan/change-schema.ts'
import { beginOsRollout } from '../../../src/core/plan/changes/os.ts'
import { applyChange } from '../../../src/core/plan/changes.ts'
import { DEFAULT_ROLLOUT_POLICY, type OsRollout } from '../../../src/core/plan/os.ts'
import type { DepartedMember, DisruptionLock, Plan } from '../../../src/core/plan/plan.ts'
import type { SettingsRollout } from '../../../src/core/plan/settings-rollout.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, planIn } from '../harness.ts'
import { target } from '../os-harness.ts'

export type Case = readonly [Plan, PlanChange['what']]

/** Three servers, including the leader, and two agents. k3s is healthy on all of them. */
export interface PlanFixture {
  readonly plan: Plan
  readonly leader: NodeId
  readonly server: NodeId
  readonly other: NodeId
  readonly agent: NodeId
  readonly spare: NodeId
  readonly keys: Actor['keys']
  recordOf(id: NodeId): SignedRecord
  apply(given: Case): Plan | null
  datastore(changes: Partial<Plan['datastore']>): Plan
  /** Returns the plan with a settings rollout. */
  settings(changes: Partial<SettingsRollout>): Plan
  /** Returns the plan with an OS rollout. */
  image(changes: Partial<OsRollout>): Plan
}

export async function planFixture(): Promise<PlanFixture> {
  const k3s = defaultKubernetesSettings()
  const world = await formed({ count: 5, cluster: { servers: 3, distribution: 'k3s', k3s } })
  const { plan } = planIn(leaderOf(world))
  const { id: leader, keys } = leaderOf(world)
  const [server, other] = atLeast(
    2,
    plan.voters.filter((id) => id !== leader),
  )
  const [agent, spare] = atLeast(
    2,
    plan.members.flatMap(({ id, role }) => (role === 'agent' ? [id] : [])),
  )
  const members = [leader, server, other]
  const healthy: Plan = { ...plan, act: null, datastore: { ...plan.datastore, clusterId: 'ds-1', members } }
  const rollout: SettingsRollout = {
    kind: 'distribution',
    number: 3,
    state: 'running',
    reason: null,
    rotates: false,
    acceptDowntime: true,
    maxUnavailable: 1,
    before: { revision: 0, settings: k3s },
    left: [],
    moved: [],
    under: [],
    snapshot: null,
  }
  const os = {
    ...beginOsRollout(healthy, { target: target('good-1'), policy: DEFAULT_ROLLOUT_POLICY }, null),
    number: 4,
  }
  return {
    plan: healthy,
    leader,
    server,
    other,
    agent,
    spare,
    keys,
    recordOf: (id) => {
      const known = defined(leaderOf(world).state.gossip.records.get(id))
      return known.signed
    },
    apply: ([on, what]) => applyChange(keys.crypto, on, { what, by: leader, term: 1, index: 90, at: 3 }),
    datastore: (changes) => ({ ...healthy, datastore: { ...healthy.datastore, ...changes } }),
    settings: (changes) => ({ ...healthy, rollout: { ...rollout, ...changes } }),
    image: (changes) => ({ ...healthy, os: { ...os, ...changes } }),
  }
}

export const withLock = (plan: Plan, act: DisruptionLock): Plan => ({ ...plan, act })

export const DEPARTED: DepartedMember = {
  id: 'gone' as NodeId,
  name: 'host-9',
  address: '10.86.0.9',
  why: 'dead',
  server: true,
  generation: 0,
  successor: null,
  freed: null,
}
