/** Prints a readable trace of a run. */

import type { Effect, Event } from '../../src/core/events.ts'
import type { RecoveryScan } from '../../src/core/generations/recovery-scan.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable } from '../../src/core/state.ts'
import type { Machine } from '../machine/machine.ts'
import type { Trace, World } from './world.ts'

/** Frequent message kinds, which the trace omits by default. */
const ROUTINE: ReadonlySet<Message['kind']> = new Set([
  'digest',
  'inventory',
  'summary',
  'records',
  'lead',
  'beat',
  'beat.answer',
  'address.ask',
  'address.answer',
])

export interface TraceOptions {
  /** Includes heartbeats, gossip and timer wake-ups. */
  readonly everything: boolean
  readonly showsReceived: boolean
}

export function createTrace(
  write: (line: string) => void,
  { everything, showsReceived }: TraceOptions,
): Trace {
  let world: World | null = null
  const stamp = (at: number): string => `${(at / 1000).toFixed(3).padStart(9)}  `
  const nameOf = (id: string): string =>
    world?.machines.find((machine) => machine.keys.id === id)?.name ?? (/\s/.test(id) ? id : shortened(id))
  const say = (machine: Machine, text: string): void =>
    write(`${stamp(world?.now ?? 0)}${machine.name}  ${text}`)

  return {
    attach: (to) => {
      world = to
    },
    note: (at, text) => write(`${stamp(at)}-- ${text}`),
    machine: say,
    effect: (machine, effect) => {
      const text = effectText(effect, nameOf, everything)
      if (text !== null) say(machine, `  ${text}`)
    },
    disk: (machine, durable) => say(machine, `  on disk: ${durableText(durable, nameOf)}`),
    event: (machine, event) => {
      const what = eventText(event, nameOf)
      const routine = event.kind === 'timer' || (event.kind === 'message' && ROUTINE.has(event.message.kind))
      const isShown = everything || (!routine && (showsReceived || event.kind !== 'message'))
      if (what !== null && isShown) say(machine, what)
    },
  }
}

function eventText(event: Event, nameOf: (id: string) => string): string | null {
  switch (event.kind) {
    case 'timer':
      return 'wakes up'
    case 'message':
      return `hears ${nameOf(event.from)}: ${messageText(event.message, nameOf)}`
    case 'connected':
      return `is connected with ${nameOf(event.peer)}`
    case 'disconnected':
      return `has lost ${nameOf(event.peer)}`
    case 'latencies':
      return `is far from ${event.peers.map(({ id, ms }) => `${nameOf(id)} ${ms ?? '?'} ms`).join(', ') || 'nobody'}`
    case 'mesh':
      return `mesh: ${event.observed.up ? 'up' : 'down'}, ${event.observed.peers.map((p) => `${nameOf(p.id)} ${p.path}`).join(', ') || 'no peers'}`
    case 'distribution': {
      const { running, healthy, clusterId, dataEpoch } = event.observed
      return `datastore: ${running ? `runs ${clusterId ?? ''}` : 'does not run'}, ${healthy ? 'healthy' : 'not healthy'}, data ${dataEpoch === null ? 'none' : `of epoch ${dataEpoch}`}`
    }
    case 'address':
      return null
    case 'probed':
      return `cannot reach the kubelet of ${event.unanswered.map(nameOf).join(', ') || 'nobody'}`
    case 'apps':
    case 'serving.drain':
    case 'errand.wanted':
      return null
    case 'address.leave':
      return 'is about to stop'
    case 'downloads':
      return event.isAdvancing ? 'downloads advance' : 'no download advances'
    case 'address.drain':
      return event.isDraining ? 'is drained for its departure' : 'returns to service'
    case 'os': {
      if (event.observed === null) return 'os: has no A/B slots'
      const { booted, staged, drained, trial, fallback } = event.observed
      return `os: runs ${booted.digest}, staged ${staged ?? 'nothing'}, drained for ${drained ?? 'nothing'}, trial ${trial ?? 'none'}, fallback ${fallback?.attempt ?? 'none'}`
    }
    case 'leader-records':
      return `finds in the DHT: ${event.records.map((r) => `${nameOf(r.leader)} leads term ${r.term}`).join(', ')}`
    case 'command':
      return `receives a command from ${event.who}: ${commandText(event.command)}`
    case 'errand.begin':
      return `is asked to begin a command under lock ${event.attempt}`
    case 'errand.cancel':
      return `cancels its request for lock ${event.attempt}`
    case 'errand.verdict':
      return `learns that the rollout’s command ${event.fault === null ? 'succeeded' : `failed: ${event.fault}`}`
    case 'errand.over':
      return `sees ${event.process} exit`
    case 'survey':
      return `is asked by ${event.who} for a recovery survey`
    case 'recover':
      return `is told to begin generation ${event.era.slice(0, 6)}`
    case 'shutdown':
      return `is held by a shutdown: ${event.hold}`
    case 'leave':
      return 'is reset, and asks to leave'
    case 'clone':
      return `finds a clone at ${event.address}`
    case 'addresses':
    case 'preflight':
    case 'adopt':
      return null
    case 'serving.baseline':
    case 'serving.entry-point':
      return null
    case 'serving.result':
      return `serving checks: ${event.result.failure ?? 'passed'}`
    default:
      return event satisfies never
  }
}

function effectText(effect: Effect, nameOf: (id: string) => string, everything: boolean): string | null {
  switch (effect.kind) {
    case 'persist':
      return null
    case 'send':
      return everything || !ROUTINE.has(effect.message.kind)
        ? `to ${nameOf(effect.to)}: ${messageText(effect.message, nameOf)}`
        : null
    case 'mesh':
      return `orders the mesh: ${effect.spec.address} with ${effect.spec.peers.map((p) => `${nameOf(p.id)} ${p.address}`).join(', ') || 'nobody'}`
    case 'distribution':
      return effect.spec.kind === 'none'
        ? 'orders no distribution'
        : `orders the datastore to ${effect.spec.action} (epoch ${effect.spec.epoch})`
    case 'failover':
      return `fails over ${effect.spec.lost.map(({ name }) => name).join(', ') || 'nobody'}`
    case 'probe':
    case 'ask-apps':
    case 'serving':
    case 'manifests':
    case 'address':
      return null
    case 'os':
      return `orders its slots to ${effect.spec.step.kind} (rollout ${effect.spec.number})`
    case 'hardware-ids':
    case 'downtime':
    case 'reached-members':
      return null
    case 'errand-order':
      return effect.spec === null
        ? 'has no rollout step any more'
        : `is to run ${effect.spec.words.join(' ')} under lock ${effect.spec.attempt}`
    case 'errand':
      return `watches ${effect.process}`
    case 'answer':
      return `answers ${effect.request}: ${effect.ok ? 'yes' : 'no'}, ${effect.message}`
    case 'network-secret':
      return `${effect.secret === null ? 'hears of' : 'knows'} the network’s token of generation ${effect.generation}`
    case 'surveyed':
      return `answers ${effect.request}: ${surveyText(effect.survey)}`
    case 'block-peers':
      return `blocks ${effect.peers.map(nameOf).join(', ') || 'nobody'}`
    case 'bug':
      return `has a bug in ${effect.part}`
    case 'log':
      if (effect.level === 'debug' && !everything) return null
      return `${effect.event} ${fieldsText(effect.fields, nameOf)}`
    case 'dial':
      return `dials ${nameOf(effect.peer)}`
    case 'publish':
      return `puts into the DHT: leads term ${effect.record.term}`
    case 'lookup':
      return 'looks in the DHT for a leader'
    default:
      return effect satisfies never
  }
}

function surveyText({ proposal, refused }: RecoveryScan): string {
  if (proposal === null) return `no, ${refused?.message ?? ''}`
  const { kind, id, survivors, dropped, source } = proposal
  return `${kind} generation ${id.slice(0, 6)} of ${survivors.join(', ')} without ${dropped.join(', ') || 'nobody'}${source === null ? '' : `, from the data of ${source}`}`
}

const fieldsText = (fields: Readonly<Record<string, unknown>>, nameOf: (id: string) => string): string =>
  Object.entries(fields)
    .map(([key, value]) => `${key}=${typeof value === 'string' ? nameOf(value) : String(value)}`)
    .join(' ')

const shortened = (text: string): string =>
  /^[0-9a-f]{64}$/.test(text) || /^12D3KooW/.test(text) ? text.slice(0, 8) : text

function durableText(durable: Durable, nameOf: (id: string) => string): string {
  const { founding, genesis, voting, certified } = durable
  const parts: string[] = []
  if (genesis === null) {
    parts.push(
      `promised term ${founding.term}${founding.candidate === null ? '' : ` to ${nameOf(founding.candidate)}`}`,
    )
    const last = founding.accepted?.layers.at(-1)
    if (last !== undefined) parts.push(`accepted the genesis of term ${last.term}`)
  }
  if (certified !== null) parts.push(`plan ${certified.term}.${certified.index}`)
  if (voting.term > 0)
    parts.push(`term ${voting.term}${voting.vote === null ? '' : ` voted ${nameOf(voting.vote)}`}`)
  if (voting.accepted !== null) parts.push(`signed ${voting.accepted.term}.${voting.accepted.index}`)
  return parts.length === 1 && parts[0] === 'promised term 0' ? 'nothing promised yet' : parts.join(', ')
}

const commandText = (command: Command): string => {
  const { verb, ...about } = command
  return `${verb} ${Object.values(about)
    .map((value) => (typeof value === 'object' ? JSON.stringify(value) : value))
    .join(' ')}`
}

export function messageText(message: Message, nameOf: (id: string) => string): string {
  switch (message.kind) {
    case 'digest':
      return `digest ${message.records.slice(0, 4)}, genesis ${message.genesis?.slice(0, 8) ?? 'none'}, plan ${message.plan === null ? 'none' : `${message.plan.term}.${message.plan.index}`}`
    case 'inventory':
      return `inventory of ${message.seqs.length} records`
    case 'summary':
      return 'summary of the records'
    case 'records':
      return `records of ${message.records.map((signed) => `${nameOf(signed.record.id)}#${signed.record.seq}`).join(', ')}`
    case 'prepare':
      return `will you promise me term ${message.term}? (expect ${message.expect})`
    case 'promise': {
      const { accepted } = message.promise
      const knows =
        accepted === null ? '' : `; I accepted ${accepted.genesis.slice(0, 8)} in term ${accepted.term}`
      return `I promise you term ${message.promise.term}${knows}`
    }
    case 'trouble':
      return message.problem === null ? 'I am no longer blocked' : `I am blocked: ${message.problem.message}`
    case 'leave':
      return 'I was reset, remove me'
    case 'founding.refused':
      return `no (${message.reason}): I am at term ${message.promised} and expect ${message.expect}`
    case 'propose':
      return `accept this genesis in term ${message.term}: ${message.proposal.genesis.members.map((m) => nameOf(m.id)).join('')}, servers ${message.proposal.genesis.voters.map(nameOf).join('')}${message.proposal.layers.length > 1 ? ', adopted' : ''}`
    case 'accepted':
      return `I accepted ${message.genesis.slice(0, 8)} in term ${message.term}`
    case 'genesis.pull':
      return 'send me the genesis'
    case 'genesis.share':
      return `here is the genesis, certified by ${message.certified.certificate.acceptances.map((a) => nameOf(a.node)).join('')}`
    case 'poll':
      return `${message.pre ? 'would you vote' : 'vote'} for me in term ${message.term}? (my last entry is ${message.lastTerm}.${message.lastIndex})`
    case 'poll.answer':
      return `${message.granted ? 'yes' : 'no'}, ${message.pre ? 'I would, in' : 'in'} term ${message.term}`
    case 'offer':
      return `sign plan ${message.term}.${message.index} on base ${message.baseIndex}: ${message.causes.map((cause) => cause.what.kind).join(', ')}`
    case 'signed':
      return `I signed ${message.term}.${message.index}`
    case 'certify':
      return `plan ${message.term}.${message.index} is certified by ${message.signatures.map((s) => nameOf(s.node)).join('')}`
    case 'resign':
      return `I step down in term ${message.term}${message.successor === null ? '' : `, ${nameOf(message.successor)} should`}`
    case 'plan.pull':
      return `send me what is newer than plan ${message.index}`
    case 'plan.share':
      return `here is plan ${message.certified.term}.${message.certified.index}`
    case 'plan.patch':
      return `here is plan ${message.certified.term}.${message.certified.index}, from ${message.patch.baseIndex} on`
    case 'era.pull':
      return `what came after generation ${message.era.slice(0, 6)}?`
    case 'era.share':
      return `here is a generation after plan ${message.era.start.base.index} with ${message.era.start.survivors.map(nameOf).join('')}, confirmed by ${message.era.confirmations.map((c) => nameOf(c.node)).join('') || 'nobody'}${message.era.operator === null ? '' : ' and an operator'}`
    case 'survey':
      return 'which plan and data do you have?'
    case 'survey.word':
      return `I have plan ${message.plan.term}.${message.plan.index}${message.datastore === null ? '' : `, and data of epoch ${message.datastore.epoch}`}`
    case 'lead':
      return `I lead term ${message.term}, plan ${message.planIndex}`
    case 'beat':
      return `heartbeat in term ${message.term}, plan ${message.planIndex}${message.facts === null ? '' : `, ${message.facts.stage}`}`
    case 'beat.answer':
      return `${whoLeads(message.leader, nameOf)} term ${message.term}, plan ${message.planIndex}`
    case 'address.ask':
      return `${message.holds ? 'I renew' : 'may I have'} the shared address (fitness ${message.fitness})`
    case 'address.answer':
      return `the shared address: ${message.answer}`
    case 'address.release':
      return 'I released the shared address'
    case 'join':
      return 'let me join'
    case 'join.answer':
      return `joining: ${message.state}${message.leader === null ? '' : `, ${nameOf(message.leader)} leads`}`
    case 'recall':
      return 'which of my signatures do you have?'
    case 'recalled':
      return `you signed ${message.entry === null ? 'nothing' : `${message.entry.term}.${message.entry.index}`} and voted ${message.vote === null ? 'for nobody' : `for ${nameOf(message.vote.candidate)} in term ${message.vote.term}`}, as far as I know`
    case 'command':
      return `${message.ordered.who} commands: ${commandText(message.ordered.command)}`
    case 'command.answer':
      return `${message.ok ? 'yes' : 'no'}, ${message.message}`
    case 'probe':
      return message.nodes.length === 0
        ? 'are you there?'
        : `do you reach ${message.nodes.map(nameOf).join(', ')}?`
    case 'probe.answer':
      return message.unreachable === null
        ? 'I am here'
        : `I cannot reach ${message.unreachable.map(nameOf).join(', ') || 'nobody'}`
    case 'permit.ask':
      return `may I ${message.act} (lock ${message.attempt})?`
    case 'permit':
      return `you may ${message.act} (lock ${message.attempt})`
    case 'secret.ask':
      return `give me the agents' secret ${message.generation}`
    case 'secret':
      return `here is the agents' secret ${message.generation}`
    default:
      return message satisfies never
  }
}

function whoLeads(
  leader: Extract<Message, { kind: 'beat.answer' }>['leader'],
  nameOf: (id: string) => string,
): string {
  if (leader === null) return 'nobody leads'
  return leader === 'me' ? 'I lead' : `${nameOf(leader)} leads`
}
