/** Lets the leader choose which server initialises the datastore, and which server joins it next. */

import { compareText, type NodeId } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import type { Member } from '../plan/genesis.ts'
import type { Plan } from '../plan/plan.ts'
import { newestSettings } from '../plan/revisions.ts'
import { mustRollBackBeforeJoin } from '../plan/rollback-restore.ts'

/** Proposes a server to initialise or rebuild the datastore. Returns what the cluster then waits for, or null. */
export function beginDatastore(step: Step, plan: Plan): string | null {
  // `remains` is set during a rebuild, and lists the servers that still have data.
  const { remains, clusterId } = plan.datastore
  if (plan.settings.distribution === 'none' || (remains === null && clusterId !== null)) return null
  const isProposed = remains === null ? proposeInitialiser(step, plan) : proposeRebuild(step, remains.nodes)
  return isProposed ? 'the datastore to begin' : null
}

/** Proposes the next server to initialise the datastore, round-robin by ID. Returns false if there is none. */
export function proposeInitialiser(step: Step, plan: Plan): boolean {
  const previousInitialiser = plan.datastore.initialiser
  const readyServers = serversReady(step, plan)
  const nextServer =
    readyServers.find(
      (member) => previousInitialiser === null || compareText(member.id, previousInitialiser) > 0,
    ) ?? readyServers[0]

  if (nextServer === undefined || nextServer.id === plan.act?.node) return false
  propose(step, { kind: 'initialise', node: nextServer.id })
  return true
}

/** Proposes that the best remaining server rebuilds the datastore, after an operator aborted the last attempt. */
function proposeRebuild(step: Step, [bestServer]: readonly NodeId[]): boolean {
  if (bestServer !== undefined) propose(step, { kind: 'reset', node: bestServer })
  return bestServer !== undefined
}

/**
 * Proposes the next server to join etcd. A server that etcd already lists as a voter goes first, because etcd's quorum
 * may need it. Servers whose earlier joins failed go last, with the most recent failure at the end.
 */
export function proposeJoiner(step: Step, plan: Plan): string | null {
  if (plan.datastore.clusterId === null) return null

  const { aborted } = plan.datastore
  const etcdVoterNames = new Set(
    step.state.heartbeats.view.datastore?.members.filter(({ voter }) => voter).map(({ name }) => name),
  )
  const voterRank = ({ name }: Member): number => (etcdVoterNames.has(name) ? 0 : 1)

  const [nextServer] = joinersReady(step, plan).sort(
    (a, b) =>
      voterRank(a) - voterRank(b) || aborted.indexOf(a.id) - aborted.indexOf(b.id) || compareText(a.id, b.id),
  )

  if (nextServer === undefined) return null
  propose(step, { kind: 'join', node: nextServer.id })
  return `${nextServer.name} to join the datastore`
}

export const joinersReady = (step: Step, plan: Plan): Member[] =>
  serversReady(step, plan).filter(({ id }) => !plan.datastore.members.includes(id))

/** Returns the live servers that have joined the mesh, and have prepared the newest Kubernetes settings, if any. */
function serversReady(step: Step, plan: Plan): Member[] {
  const { state, now } = step
  return plan.members.filter((member) => {
    if (member.role !== 'server' || !isAlive(state, member.id, now)) return false
    if (mustRollBackBeforeJoin(plan, member.id)) return false

    const stage = reportedStatusOf(state, member.id)?.stage
    if (stage !== 'distributing' && stage !== 'ready') return false

    const target = newestSettings(plan)
    return target === null || reportedStatusOf(state, member.id)?.distribution?.prepared === target.revision
  })
}
