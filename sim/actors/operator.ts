/**
 * The operator runs commands on any machine, often at bad moments. The attacker (thief) has a cluster machine but no
 * authority. It tries the local socket, impersonates servers over the network, and replays signed commands.
 */

import { assertNever, type Digest, type NodeId } from '../../src/core/base/ids.ts'
import { COMMAND_ANSWER_TIMEOUT_MS } from '../../src/core/base/timing.ts'
import { generationStatement } from '../../src/core/generations/generation.ts'
import type { GenerationProposal } from '../../src/core/generations/recovery-scan.ts'
import { type Command, type CommandRequest, commandStatement } from '../../src/core/plan/commands.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Keys } from '../engine/crypto.ts'
import type { Operator, World } from '../engine/world.ts'
import type { CommandFault } from '../faults/operator-requests.ts'
import type { Machine } from '../machine/machine.ts'
import { OPERATOR } from '../oracles/operator-commands.ts'
import { checkDropped, isRecoveryDue, seesAllMachines } from '../oracles/recoveries.ts'

const ATTACKER = 'thief'
/** The response timeout, which allows for a machine that is frozen or blocked by its disk. */
const LATE_MS = 45_000
const WALK_MS = 5_000
const REST_MS = 20_000
/** The time within which the other machines learn of a confirmed recovery on a fast network. */
const ANNOUNCE_MS = 1_000

export function createOperator(world: World, keys: Keys | null): Operator {
  let given = 0
  /** Signed commands that an attacker may replay. */
  const intercepted: CommandRequest[] = []

  const commandOf = (fault: CommandFault, target: Machine): Command | null => {
    const node = target.keys.id
    switch (fault.verb) {
      case 'approve':
        return { verb: 'approve', node, as: fault.as }
      case 'revoke':
      case 'remove':
      case 'promote':
      case 'demote':
        return { verb: fault.verb, node }
      case 'replace': {
        const old = target.formerIds.at(-1)
        return old === undefined ? null : { verb: 'replace', old, new: node }
      }
      case 'act-break': {
        const plan = world.oracles.plans.newest()?.plan
        const held = plan?.act ?? plan?.os?.under[0]
        return held === undefined ? null : { verb: 'act-break', attempt: held.attempt }
      }
      case 'config':
        return {
          verb: 'config',
          settings: { admission: fault.as === 'agent' ? 'open' : 'approve' },
          acceptDowntime: false,
        }
      default:
        return assertNever(fault.verb)
    }
  }

  /** Tells the oracles what the command authorises, whether or not it succeeds. */
  const allow = (command: Command): void => {
    const { approved, approvedAsServers } = world.oracles.commands
    const idOf = (word: string): NodeId => word as NodeId
    if (command.verb === 'approve') approved.add(idOf(command.node))
    if (command.verb === 'replace') approved.add(idOf(command.new))
    if (command.verb === 'replace') approvedAsServers.add(idOf(command.new))
    if (command.verb === 'approve' && command.as === 'server') approvedAsServers.add(idOf(command.node))
    if (command.verb === 'promote') approvedAsServers.add(idOf(command.node))
  }

  const ask = (machine: Machine, command: Command, who: string, signer: Keys | null): void => {
    given += 1
    submit(machine, command, who, signer, `command ${given}`)
  }

  const submit = (
    machine: Machine,
    command: Command,
    who: string,
    signer: Keys | null,
    request: string,
  ): void => {
    const certified = machine.state?.durable.certified ?? null
    const era = certified?.plan.era ?? null
    const signed = signer !== null && era !== null && certified !== null
    const operator = signed
      ? {
          operator: signer.id,
          index: certified.index,
          signature: signer.crypto.sign(commandStatement(era, command, certified.index)),
        }
      : null
    if (who === OPERATOR) world.counters.add(`commands to ${command.verb}`)
    world.trace?.machine(machine, `is told by ${who} to ${JSON.stringify(command)}`)
    if (who === OPERATOR)
      world.oracles.commands.recordCommand(command, operator === null ? 'unsigned' : 'signed')
    if (operator !== null && era !== null) {
      remember(machine, era, command, operator)
    }
    machine.expectAnswer(request, COMMAND_ANSWER_TIMEOUT_MS + LATE_MS)
    machine.handle({ kind: 'command', request, command, who, why: 'because', operator })
  }

  const remember = (
    machine: Machine,
    era: Digest,
    command: Command,
    operator: NonNullable<CommandRequest['operator']>,
  ): void => {
    const id = machine.keys.crypto.hash(commandStatement(era, command, operator.index))
    const { index } = operator
    intercepted.push({ id, command, origin: machine.keys.id, index, who: ATTACKER, why: null, operator })
  }

  /** Sends the command directly over the network, in the name of the attacker's machine and of a server. */
  const sendUnauthorized = (machine: Machine, command: Command): void => {
    const plan = world.oracles.plans.newest()
    if (plan === null) return
    const [server] = plan.plan.voters
    const { era } = plan.plan
    world.counters.add('unauthorized commands')
    const replayed = intercepted.at(-1)
    for (const voter of plan.plan.voters) {
      const number = machine.keys.crypto.hash(commandStatement(era, command, given))
      for (const origin of [machine.keys.id, server ?? machine.keys.id]) {
        const { index } = plan
        const forged = { id: number, command, origin, index, who: ATTACKER, why: null, operator: null }
        world.network.send(machine.index, voter, { kind: 'command', era, ordered: forged })
        // Claim to be an operator, but sign with the machine's own key.
        const operator = {
          operator: keys?.id ?? machine.keys.id,
          index,
          signature: machine.keys.crypto.sign(commandStatement(era, command, index)),
        }
        const id = machine.keys.crypto.hash(commandStatement(era, command, index))
        world.network.send(machine.index, voter, {
          kind: 'command',
          era,
          ordered: { ...forged, id, operator },
        })
      }
      if (replayed === undefined) continue
      // Replay the command unchanged, and then reuse its signature under another ID.
      world.network.send(machine.index, voter, { kind: 'command', era, ordered: replayed })
      world.network.send(machine.index, voter, { kind: 'command', era, ordered: { ...replayed, id: number } })
    }
  }

  /** For each survey, whether an operator key signs its proposal. */
  const surveys = new Map<string, boolean>()
  let surveyedAt = Number.NEGATIVE_INFINITY
  let surveyedFirstAt: number | null = null
  let hasRecoveredBlindly = false
  let isRecovering = false

  const recover = (machine: Machine, isSigned: boolean): void => {
    if (machine.state === null) return
    given += 1
    const request = `survey ${given}`
    surveyedFirstAt ??= world.now
    const isConcurrent = surveys.size > 0 || world.now - surveyedAt < ANNOUNCE_MS
    hasRecoveredBlindly ||= isConcurrent || !seesAllMachines(world, machine)
    surveys.set(request, isSigned && keys !== null)
    world.counters.add('surveys')
    machine.handle({ kind: 'survey', request, from: null, who: OPERATOR, why: 'because' })
  }

  const agree = (machine: Machine, { id, kind, survivors }: GenerationProposal, isSigned: boolean): void => {
    const signer = isSigned && kind === 'new' ? keys : null
    const operator =
      signer === null ? null : { operator: signer.id, signature: signer.crypto.sign(generationStatement(id)) }
    world.oracles.generations.agreed(id, signer === null ? machine.keys.id : null)
    given += 1
    machine.expectAnswer(`recovery ${given}`, LATE_MS)
    machine.handle({ kind: 'recover', request: `recovery ${given}`, era: id, operator })
    if (kind !== 'new' || signer !== null) return
    // The operator then confirms on the other survivors.
    const plan = machine.disk.durable?.certified?.plan
    const others = world.machines.filter(
      (other) =>
        other !== machine &&
        plan?.members.some((member) => member.id === other.keys.id && survivors.includes(member.name)),
    )
    others.forEach((other, i) => {
      world.at(world.now + (i + 1) * WALK_MS, () => recover(other, false))
    })
  }

  const visits = new Map<number, number>()

  /** Returns the next machine to recover, or undefined once all are in a generation from after the quorum loss. */
  const next = (generations: number): Machine | undefined => {
    const newest = world.oracles.plans.newest()?.plan
    const hasBegun = world.oracles.generations.count() > generations && !isRecoveryDue(world)
    const isLeft = ({ state, disk, keys: { id } }: Machine): boolean => {
      const plan = disk.durable?.certified?.plan
      if (state === null || plan === undefined || newest === undefined) return false
      const isMember = (of: Plan): boolean => of.members.some((member) => member.id === id)
      // This includes machines whose admission the survivors never saw. Those machines join again.
      if (hasBegun) return plan.era !== newest.era && !newest.departed.some((left) => left.id === id)
      return plan.voters.includes(id) && isMember(plan)
    }
    const rested = ({ index }: Machine): boolean => world.now - (visits.get(index) ?? -REST_MS) >= REST_MS
    return world.machines.find((machine) => isLeft(machine) && rested(machine))
  }

  const rescue = (isSigned: boolean, generations: number): void => {
    isRecovering = true
    const machine = next(generations)
    if (machine !== undefined) {
      visits.set(machine.index, world.now)
      recover(machine, isSigned)
    }
    world.at(world.now + WALK_MS, () => rescue(isSigned, generations))
  }

  return {
    keys,
    recover,
    recoverQuorum: (isSigned) => rescue(isSigned, world.oracles.generations.count()),
    get surveyedFirstAt() {
      return surveyedFirstAt ?? Number.NEGATIVE_INFINITY
    },
    get isRecovering() {
      return isRecovering
    },
    get hasRecoveredBlindly() {
      return hasRecoveredBlindly
    },
    surveyed: (machine, request, { proposal }) => {
      const isSigned = surveys.get(request)
      if (isSigned === undefined) return
      surveys.delete(request)
      surveyedAt = world.now
      world.counters.add(proposal === null ? 'recoveries refused' : `recoveries: ${proposal.kind}`)
      if (proposal?.kind === 'new') checkDropped(world, machine, proposal.dropped)
      if (proposal !== null) agree(machine, proposal, isSigned)
    },
    command: (server, command) => ask(server, command, OPERATOR, null),
    requestLock: (machine, acceptDowntime, request) => {
      const plan = machine.state?.durable.certified?.plan
      const role = plan?.members.find(({ id }) => id === machine.keys.id)?.role
      if (machine.paused || role === undefined || (role === 'agent' && keys === null)) return false
      const command: Command = { verb: 'act-run', node: machine.keys.id, acceptDowntime }
      submit(machine, command, OPERATOR, role === 'agent' ? keys : null, request)
      return true
    },
    sendCommand: (fault) => {
      const machine = world.machines[fault.machine]
      const target = world.machines[fault.other]
      if (machine === undefined || target === undefined || machine.state === null) return
      const command = commandOf(fault, target)
      if (command === null) return
      const plan = world.oracles.plans.newest()?.plan
      const own = machine.state.durable.certified?.plan
      // A machine of another cluster is judged by that cluster's plan.
      const isOurs = own === undefined || own.era === plan?.era
      const isServer =
        (isOurs ? plan : own)?.members.some(({ id, role }) => id === machine.keys.id && role === 'server') ??
        false
      if (!fault.authorized) {
        if (isServer || plan === undefined) return
        const { attempts } = world.oracles.commands
        attempts.push({ from: machine.keys.id, verb: command.verb, allow: () => allow(command) })
        ask(machine, command, ATTACKER, null)
        sendUnauthorized(machine, command)
        return
      }
      const signer = isServer ? null : keys
      if (!isServer && signer === null) return
      allow(command)
      ask(machine, command, OPERATOR, signer)
    },
  }
}
