/** Initial states for the replication models: disks that the real core wrote, and changes to propose. */
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Keys } from '../engine/crypto.ts'
import { bootstrapModel } from './bootstrap.ts'
import { createCores, recordIn, settingsOf, startCore } from './cores.ts'
import type { Model, ModelBounds, SentMessage } from './model.ts'
import { type ReplicationSetup, replicationModel } from './replication.ts'

/**
 * Runs the transitions and returns the disks. If `only` is set, no other machine gets the last transition's messages.
 */
export function disksAfter(
  model: Model,
  keys: readonly Keys[],
  machine: number,
  moves: readonly string[],
  only: number | null = null,
): Durable[] {
  const cores = createCores(model, keys)
  const now = [...cores.first]
  const sent = [...cores.initialMessages]
  let heard = 0
  for (const move of moves) {
    const local = now[machine]
    const moved = local === undefined ? null : cores.moves(local, cores.moveNames.indexOf(move))
    if (moved === null) throw new Error(`no such move of ${machine}: ${move}`)
    now[machine] = moved.next
    sent.push(...moved.sent)
    for (; heard < sent.length; heard++) {
      const envelope = sent[heard] ?? -1
      const to = cores.messages[envelope]?.to ?? -1
      const isDropped = only !== null && move === moves.at(-1) && to !== only
      const answer = isDropped || now[to] === undefined ? null : cores.deliver(now[to], envelope)
      if (answer === null) continue
      now[to] = answer.next
      sent.push(...answer.sent.filter((said) => !sent.includes(said)))
    }
  }
  return now.map(({ disk }) => disk)
}

export const NO_CRASH: ModelBounds = { terms: 1, crashes: 0 }

export function bootstrapped(keys: readonly Keys[], machines: number, cluster: Partial<ClusterSettings>) {
  const bootstrap = bootstrapModel(machines, machines, NO_CRASH, cluster)
  return { bootstrap, disks: disksAfter(bootstrap, keys, 0, ['campaigns']) }
}

/** Three voters, and a fourth machine that has asked each of them to join. */
export function planModel(keys: readonly Keys[], bounds: ModelBounds): Model {
  const machines = keys.length - 1
  const { bootstrap, disks } = bootstrapped(keys, machines, {})
  const era = disks[0]?.certified?.plan.era
  const outsider = keys[machines]
  if (era === undefined || outsider === undefined) throw new Error('no cluster formed')
  const { state } = startCore(outsider, machines, settingsOf(bootstrap), null)
  const record = recordIn(state)
  const messages = keys.slice(0, machines).map(
    ({ id }, to): SentMessage => ({
      from: machines,
      sender: outsider.id,
      to,
      receiver: id,
      message: { kind: 'join', era, record },
    }),
  )
  const { cluster } = bootstrap
  const name = `a plan of ${machines} voters`
  return replicationModel({ name, bounds, cluster, disks, messages, wanted: () => [] })
}

/** Three voters, one of which should be removed. */
export function leavingModel(keys: readonly Keys[], bounds: ModelBounds): Model {
  const machines = 3
  const { bootstrap, disks } = bootstrapped(keys, machines, {})
  const { cluster } = bootstrap
  const leaving = keys[2]?.id
  if (leaving === undefined) throw new Error('nobody goes')
  const beginning = { name: 'a plan of three voters, one of which leaves', cluster, messages: [] }
  const begun = replicationModel({
    ...beginning,
    bounds: NO_CRASH,
    disks,
    wanted: ({ act }) => (act === null ? [{ kind: 'remove', node: leaving, why: 'dead' }] : []),
  })
  return replicationModel({
    ...beginning,
    bounds,
    disks: disksAfter(begun, keys, 0, ['campaigns', 'is asked for a change']),
    wanted: ({ act }) => (act === null ? [] : [{ kind: 'left', node: leaving, attempt: act.attempt }]),
  })
}

/** Proposes to promote any spare until there are `most` voters. */
export const upTo =
  (most: number): ReplicationSetup['wanted'] =>
  ({ members, voters }) => {
    const spares = voters.length === most ? [] : members.filter(({ role }) => role === 'agent')
    return spares.map(({ id }) => ({ kind: 'promote', sealed: { node: id, sealed: new Uint8Array(48) } }))
  }

export function growingModel(keys: readonly Keys[], voters: 1 | 2, bounds: ModelBounds): Model {
  const { bootstrap, disks } = bootstrapped(keys, keys.length, { servers: 1, promote: 'any' })
  const name = `a plan of ${voters === 1 ? 'one voter' : 'two voters'}, and another one joins`
  const beginning = { name, cluster: bootstrap.cluster, messages: [] }
  const grown = (): Durable[] => {
    const model = replicationModel({ ...beginning, bounds: NO_CRASH, disks, wanted: upTo(2) })
    const [only] = disks[0]?.certified?.plan.voters ?? []
    const machine = keys.findIndex(({ id }) => id === only)
    return disksAfter(model, keys, machine, ['campaigns', 'is asked for a change'])
  }
  return replicationModel({
    ...beginning,
    bounds,
    disks: voters === 1 ? disks : grown(),
    wanted: upTo(voters + 1),
  })
}
