/** Wraps the real core as a finite state machine, with numbered states and messages. */

import { millis, type NodeId } from '../../src/core/base/ids.ts'
import type { SignedRecord } from '../../src/core/base/record.ts'
import type { Settings } from '../../src/core/base/settings.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import { start, step } from '../../src/core/node.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable, NodeState } from '../../src/core/state.ts'
import { type Keys, randomBytes, sha256, symbolicKeyFactory } from '../engine/crypto.ts'
import { NO_DATASTORE } from '../engine/defaults.ts'
import { randomFrom } from '../engine/random.ts'
import {
  FAR_FUTURE,
  type Model,
  type ModelViolation,
  NOW,
  type SentMessage,
  type StatedValue,
} from './model.ts'
import { copyOf, textOf } from './state-copies.ts'

export interface LocalState {
  readonly number: number
  readonly machine: number
  readonly state: NodeState
  readonly disk: Durable
  /** The state's assertions, as pairs of interned key and value numbers. */
  readonly claims: readonly number[]
  /** Cached results, keyed by message number or by -1 minus the transition number. The last transition is the crash. */
  readonly answers: Map<number, CoreAnswer | null>
}

export interface CoreAnswer {
  readonly next: LocalState
  readonly sent: readonly number[]
  readonly fault: ModelViolation | null
  readonly needsProof: boolean
}

export interface Cores {
  readonly keys: readonly Keys[]
  readonly messages: readonly SentMessage[]
  readonly locals: readonly LocalState[]
  readonly first: readonly LocalState[]
  readonly initialMessages: readonly number[]
  readonly stepCount: () => number
  claimsOf(envelope: number): readonly number[]
  claim(key: number, value: number): StatedValue
  deliver(local: LocalState, envelope: number): CoreAnswer | null
  moves(local: LocalState, move: number): CoreAnswer | null
  readonly moveNames: readonly string[]
}

/** Resets the sequence number, which grows with every start. The models do not gossip, so they do not need it. */
const withoutSeq = (durable: Durable): Durable => (durable.seq === 0 ? durable : { ...durable, seq: 0 })
/** An upper bound for all delays at start-up. */
const START_WAIT_MS = 600_000
/** The interval, in steps, at which the search checks that the core has not modified the original state. */
const CHECK_EVERY = 64

export const settingsOf = ({ expect, cluster }: Pick<Model, 'expect' | 'cluster'>): Settings => ({
  network: 'model',
  networkId: sha256(new TextEncoder().encode('network')),
  expect,
  pin: null,
  settleMs: 1,
  founders: null,
  serverPreference: 'neutral',
  allowEphemeral: false,
  cluster,
})

/** Creates deterministic keys, so that one model can start from the states of another. */
export async function keysOf(count: number): Promise<Keys[]> {
  const keymaker = symbolicKeyFactory()
  const keys: Keys[] = []
  for (let i = 0; i < count; i++) {
    keys.push(await keymaker(String.fromCharCode(97 + i), randomFrom(1, `keys ${i}`)))
  }
  return keys
}

/**
 * Derives entropy from the terms on disk, so that a restarted machine equals one that never stopped. The machine still
 * gets new random numbers when it needs them, because it writes a new term before it proposes or leads.
 */
const entropyOf = (machine: number, durable: Durable | null): Uint8Array =>
  randomBytes(randomFrom(durable?.founding.term ?? 0, `run of ${machine}, ${durable?.voting.term ?? 0}`), 32)

export function startCore(
  keys: Keys,
  machine: number,
  settings: Settings,
  durable: Durable | null,
): { state: NodeState; effects: Effect[] } {
  return start(keys.crypto, millis(NOW), {
    id: keys.id,
    settings,
    claim: {
      name: `host-${machine}`,
      sealKey: keys.sealKey,
      wireguardKey: keys.wireguardKey,
      lanAddress: null,
      serverPreference: 'neutral',
      cpus: 4,
      memoryMiB: 4_096,
    },
    version: 'model',
    fingerprint: sha256(new TextEncoder().encode(`machine ${machine}`)),
    ephemeral: null,
    damaged: null,
    boot: null,
    entropy: entropyOf(machine, durable),
    wallMs: NOW,
    durable,
    distribution: NO_DATASTORE,
  })
}

export function recordIn(state: NodeState): SignedRecord {
  const own = state.gossip.records.get(state.id)?.signed
  if (own === undefined) throw new Error('a core that started has signed no record')
  return own
}

export function createCores(model: Model, keys: readonly Keys[]): Cores {
  const settings = settingsOf(model)
  const locals: LocalState[] = []
  const messages: SentMessage[] = []
  const messageClaims: (readonly number[])[] = []
  const known = new Map<string, number>()
  const knownMessages = new Map<string, number>()
  const machineOf = new Map(keys.map(({ id }, i) => [id, i]))
  let asked = 0

  const rules: number[] = []
  const keyNumbers = new Map<string, number>()
  const valueNumbers = new Map<string, number>()
  const keyTexts: string[] = []
  const valueTexts: string[] = []
  const numberOf = (map: Map<string, number>, texts: string[], text: string): number => {
    let number = map.get(text)
    if (number === undefined) {
      number = texts.push(text) - 1
      map.set(text, number)
    }
    return number
  }
  const numbered = (claims: readonly StatedValue[]): number[] =>
    claims.flatMap(({ rule, key, value }) => {
      const number = numberOf(keyNumbers, keyTexts, key)
      rules[number] = rule
      return [number, numberOf(valueNumbers, valueTexts, value)]
    })

  const internMessage = (envelope: SentMessage): number => {
    const text = `${envelope.from} ${envelope.to} ${textOf(envelope.message)}`
    let number = knownMessages.get(text)
    if (number === undefined) {
      number = messages.push(envelope) - 1
      messageClaims.push(numbered(model.statedValues(envelope)))
      knownMessages.set(text, number)
    }
    return number
  }

  const keysAt = (machine: number): Keys => {
    const found = keys[machine]
    if (found === undefined) throw new RangeError('no such machine')
    return found
  }

  const settled = (machine: number, state: NodeState): NodeState => {
    model.settle(state)
    const durable = withoutSeq(state.durable)
    const { id, gossip } = state
    gossip.seq = 0
    const own = gossip.records.get(id)
    if (own !== undefined) {
      const record = { ...own.signed.record, seq: 0, session: '' }
      gossip.records.set(id, { ...own, signed: { record, signature: new Uint8Array() } })
    }
    return { ...state, durable, session: '', entropy: entropyOf(machine, durable) }
  }

  const localOf = (machine: number, state: NodeState, disk: Durable): LocalState => {
    const text = `${machine} ${textOf(state)} ${textOf({ durable: disk })}`
    const name = sha256(new TextEncoder().encode(text))
    const number = known.get(name)
    const found = number === undefined ? undefined : locals[number]
    if (found !== undefined) return found
    const claims = numbered(model.onDisk(keysAt(machine).id, disk))
    const local = { number: locals.length, machine, state, disk, claims, answers: new Map() }
    known.set(name, local.number)
    locals.push(local)
    return local
  }

  const sentMessagesIn = (effects: readonly Effect[]): { receiver: NodeId; message: Message }[] =>
    effects.flatMap((effect) =>
      effect.kind === 'send' &&
      model.deliveredKinds.has(effect.message.kind) &&
      (machineOf.get(effect.to) ?? FAR_FUTURE) < model.machines
        ? [{ receiver: effect.to, message: effect.message }]
        : [],
    )

  const internMessages = (
    machine: number,
    said: readonly { receiver: NodeId; message: Message }[],
  ): number[] => {
    const sender = keysAt(machine).id
    const heard = said.filter(({ receiver }) => model.reaches?.(sender, receiver) !== false)
    const numbers = heard.map(({ receiver, message }) =>
      internMessage({ from: machine, sender, to: machineOf.get(receiver) ?? -1, receiver, message }),
    )
    return [...new Set(numbers)].sort((a, b) => a - b)
  }

  const writtenBy = (effects: readonly Effect[], before: Durable): Durable => {
    const [first, ...rest] = effects
    if (rest.some(({ kind }) => kind === 'persist')) throw new Error('a write that is not the first effect')
    return first?.kind === 'persist' ? first.durable : before
  }

  const others = (id: NodeId): Keys[] => keys.slice(0, model.machines).filter((other) => other.id !== id)

  /** Starts a core that is connected to all other machines. */
  const boot = (machine: number, durable: Durable | null): CoreAnswer => {
    const { crypto, id } = keysAt(machine)
    const first = startCore(keysAt(machine), machine, settings, durable)
    const { state, effects } = first
    state.bootstrap.nextCandidacyAt = millis(FAR_FUTURE)
    for (const peer of others(id)) {
      effects.push(...step(crypto, state, millis(NOW), { kind: 'connected', peer: peer.id }))
      const record = records.get(peer.id)
      if (record === undefined) continue
      const message: Message = { kind: 'records', records: [record] }
      effects.push(...step(crypto, state, millis(NOW), { kind: 'message', from: peer.id, message }))
    }
    model.settle(state)
    // Skip the start-up delays, which only restrict behaviour.
    effects.push(...step(crypto, state, millis(NOW + START_WAIT_MS), { kind: 'timer' }))
    const said = sentMessagesIn(effects)
    const now = settled(machine, state)
    const next = localOf(machine, now, now.durable)
    const fault = durable === null ? null : model.checkStep(durable, state.durable, keysAt(machine).id, said)
    return { next, sent: internMessages(machine, said), fault, needsProof: false }
  }

  const records = new Map<NodeId, SignedRecord>()
  for (let i = 0; i < model.machines; i++) {
    records.set(keysAt(i).id, recordIn(startCore(keysAt(i), i, settings, null).state))
  }

  const ask = (local: LocalState, eventFor: (state: NodeState) => Event | null): CoreAnswer | null => {
    const { machine, disk } = local
    const { crypto, id } = keysAt(machine)
    asked += 1
    const state = copyOf(local.state)
    const event = eventFor(state)
    if (event === null) return null
    const before = asked % CHECK_EVERY === 0 ? textOf(local.state) : null
    const effects = step(crypto, state, millis(NOW), event)
    if (before !== null && textOf(local.state) !== before)
      throw new Error('a step changed what it was not given')
    const after = withoutSeq(writtenBy(effects, disk))
    const said = sentMessagesIn(effects)
    const next = localOf(machine, settled(machine, state), after)
    if (next === local && said.length === 0) return null
    const fault = model.checkStep(disk, after, id, said)
    const needsProof = model.needsProof(
      disk,
      after,
      said.map(({ message }) => message),
    )
    for (const message of model.shares(disk, after)) {
      for (const { id: receiver } of others(id)) said.push({ receiver, message })
    }
    return { next, sent: internMessages(machine, said), fault, needsProof }
  }

  const moveNames = [...model.moves.map(({ name }) => name), 'crash']
  const cached = (local: LocalState, code: number, answer: () => CoreAnswer | null): CoreAnswer | null => {
    const found = local.answers.get(code)
    if (found !== undefined) return found
    const made = answer()
    local.answers.set(code, made)
    return made
  }

  const begun = Array.from({ length: model.machines }, (_, i) => boot(i, model.disks[i] ?? null))
  return {
    keys,
    messages,
    locals,
    first: begun.map(({ next }) => next),
    initialMessages: [
      ...new Set([...begun.flatMap(({ sent }) => sent), ...model.messages.map(internMessage)]),
    ].sort((a, b) => a - b),
    stepCount: () => asked,
    claimsOf: (envelope) => messageClaims[envelope] ?? [],
    claim: (key, value) => ({
      rule: rules[key] ?? 0,
      key: keyTexts[key] ?? '',
      value: valueTexts[value] ?? '',
    }),
    deliver: (local, envelope) =>
      cached(local, envelope, () => {
        const { sender, message } = messages[envelope] ?? { sender: keysAt(0).id, message: null }
        return message === null ? null : ask(local, () => ({ kind: 'message', from: sender, message }))
      }),
    moves: (local, move) =>
      cached(local, -1 - move, () => {
        const comes = model.moves[move]
        if (comes !== undefined) return ask(local, (state) => comes.nextEvent(state))
        return boot(local.machine, local.disk)
      }),
    moveNames,
  }
}
