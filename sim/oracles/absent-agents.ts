/** Checks rule 32: unreachable agents block no work, and miss nothing. */
import type { NodeId } from '../../src/core/base/ids.ts'
import { supportsField } from '../../src/core/base/levels.ts'
import { runAllError } from '../../src/core/plan/changes/command-rollout.ts'
import { type CommandRollout, UNFINISHED_COMMANDS_MAX } from '../../src/core/plan/command-rollout.ts'
import type { CommittedPlan, Plan } from '../../src/core/plan/plan.ts'
import type { World } from '../engine/world.ts'
import { minorsBetween } from '../machine/k3s.ts'
import type { Copies } from './types.ts'
import type { Oracle, Violate } from './watch.ts'

/** How many minor versions a kubelet may be behind the API server. */
const SKEW_MAX = 3

const commandsIn = ({ errand }: Plan): CommandRollout[] =>
  errand === undefined ? [] : [errand, ...(errand.queued ?? [])]

export function createAbsentAgentOracle(violate: Violate, world: () => World, copies: Copies): Oracle {
  /** A machine stops owing a command only if it ran it or left, or if an operator aborted or repeated the command. */
  const checkOwed = (before: CommittedPlan, { plan }: CommittedPlan): void => {
    const lines = plan.history.filter(({ index }) => index > before.index)
    if (lines.length === plan.history.length || lines.some(({ cause }) => cause === 'aborted')) return
    const hasRun = (id: NodeId): boolean => lines.some(({ cause, node }) => cause === 'ran' && node === id)
    for (const { words, left } of commandsIn(before.plan)) {
      const owing = commandsIn(plan).flatMap((now) => (now.words.join() === words.join() ? now.left : []))
      const skipped = plan.members.find(({ id }) => left.includes(id) && !owing.includes(id) && !hasRun(id))
      if (skipped !== undefined) violate(32, `${skipped.name} skips the command ${words.join(' ')}`)
    }
  }

  return {
    persisted: (_id, { certified }, before) => {
      const earlier = before?.certified ?? null
      if (certified !== null && certified !== earlier && earlier?.plan.era === certified.plan.era)
        checkOwed(earlier, certified)
    },
    commandStarted: ({ name, keys, disk }, attempt) => {
      const plan = disk.durable?.certified?.plan
      if (plan?.errand?.attempt !== attempt) return
      const started = plan.errand.number
      if (commandsIn(plan).some(({ number, left }) => number < started && left.includes(keys.id)))
        violate(32, `${name} starts a command before an earlier one`)
    },
    k3sChanged: (server, { role }) => {
      const plan = server.disk.durable?.certified?.plan
      if (role !== 'server' || plan === undefined || !plan.datastore.members.includes(server.keys.id)) return
      for (const agent of plan.members.flatMap(({ id }) => world().machineOf(id) ?? [])) {
        const { revision, version } = agent.datastore.k3s
        if (revision === null || copies.has(agent.keys.id)) continue
        if (minorsBetween(version, server.datastore.k3s.version) > SKEW_MAX)
          violate(
            32,
            `${server.name} starts ${server.datastore.k3s.version}, but ${agent.name} has ${version}`,
          )
      }
    },
  }
}

/** Describes the work that agents which are off still block after the faults have ended, or returns null. */
export function workBlockedByAbsence(world: World): string | null {
  const plan = world.oracles.plans.newest()?.plan
  if (plan === undefined || !supportsField(plan, 'cause.defer') || plan.act !== null) return null
  const { rollout, os, members, datastore } = plan
  const isOff = (id: NodeId): boolean => (world.machineOf(id)?.state ?? null) === null
  const absent = members.filter(({ id }) => isOff(id))
  if (absent.length === 0 || absent.some(({ role }) => role === 'server') || datastore.clusterId === null)
    return null
  if (members.some(({ id }) => world.oracles.byzantineIds.has(id) || world.oracles.copies.has(id)))
    return null

  const commands = commandsIn(plan)
  const areCommandsIdle = commands.every(({ state, left }) => state === 'running' && left.every(isOff))
  const hasSettings = rollout !== null && rollout.before !== null
  const areSettingsIdle =
    !hasSettings ||
    (rollout.state === 'running' &&
      rollout.under.length === 0 &&
      members.every(({ id }) => isOff(id) || rollout.moved.includes(id)))
  if (!areCommandsIdle || !areSettingsIdle || commands.length >= UNFINISHED_COMMANDS_MAX) return null

  const probe = { words: ['probe'], reboots: false, drains: false, timeoutMs: 60_000, acceptDowntime: true }
  const refused = runAllError(plan, { verb: 'run-all', ...probe })
  if (refused !== null) return `an agent that is off still blocks work (rule 32): ${refused.message}`

  // An OS upgrade that could begin but has not is held up by the deferred settings.
  const isUntouched = os?.state === 'running' && os.moved.length === 0 && os.under.length === 0
  const canBegin = isUntouched && plan.voters.length >= 3 && os.target.version?.startsWith('good') === true
  const isPrepared = world.machines.every(
    ({ state }) => state === null || state.os.observed?.staged === os?.number,
  )
  return hasSettings && canBegin && isPrepared
    ? 'an agent that is off still blocks the OS upgrade (rule 32)'
    : null
}
