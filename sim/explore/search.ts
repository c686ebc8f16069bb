/**
 * A breadth-first search of the state space. A state consists of one number per machine and one for the set of
 * messages. States are compared in full, so a hash collision cannot hide one.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Durable } from '../../src/core/state.ts'
import type { CoreAnswer, Cores, LocalState } from './cores.ts'
import type { Model, ModelViolation, SentMessage } from './model.ts'

export interface Counterexample extends ModelViolation {
  readonly path: readonly SearchStep[]
}

export interface SearchStep {
  readonly machine: number
  /** The delivered message, or null for a timer expiry. */
  readonly received: SentMessage | null
  readonly move: string
  readonly sent: readonly SentMessage[]
}

export interface SearchResult {
  readonly states: number
  readonly transitions: number
  /** The number of states with no crash, with one crash, and so on. */
  readonly perCrash: readonly number[]
  readonly localStates: number
  readonly steps: number
  readonly messages: number
  readonly seconds: number
  readonly exhausted: boolean
  readonly found: Counterexample | null
}

interface MessageSet {
  readonly messages: readonly number[]
  readonly to: readonly (readonly number[])[]
  /** For each machine, the messages that it sent or may receive. */
  readonly near: readonly (readonly number[])[]
  readonly claims: readonly number[]
}

export function search(model: Model, cores: Cores, maxStates: number): SearchResult {
  const started = performance.now()
  const { machines } = model
  const width = machines + 1
  let rows = new Int32Array(width << 16)
  /** Origin of each state: the earlier state, the machine, and the number of the message or transition. */
  let origins = new Int32Array(3 << 16)
  let table = new Int32Array(1 << 18)
  let count = 0
  let transitions = 0
  let found: Counterexample | null = null
  let modelError: string | null = null

  const messageSets: MessageSet[] = []
  const messageSetNumbers = new Map<string, number>()
  const internMessageSet = (messages: readonly number[]): number => {
    const text = messages.join()
    const number = messageSetNumbers.get(text)
    if (number !== undefined) return number
    const to: number[][] = Array.from({ length: machines }, () => [])
    const near: number[][] = to.map(() => [])
    for (const number of messages) {
      const envelope = cores.messages[number]
      if (envelope === undefined) continue
      to[envelope.to]?.push(number)
      near[envelope.to]?.push(number)
      near[envelope.from]?.push(number)
    }
    const claims = messages.flatMap((envelope) => cores.claimsOf(envelope))
    messageSets.push({ messages, to, near, claims })
    messageSetNumbers.set(text, messageSets.length - 1)
    return messageSets.length - 1
  }
  /** Only messages from or to `machine` can have become irrelevant. */
  const messagesAfter = (
    row: Int32Array,
    number: number,
    machine: number,
    said: readonly number[],
  ): number => {
    const messageSet = messageSets[number]
    if (messageSet === undefined) return number
    const gone = messageSet.near[machine]?.filter((envelope) => isOver(row, envelope)) ?? []
    const added = said.filter((envelope) => !messageSet.messages.includes(envelope) && !isOver(row, envelope))
    if (gone.length === 0 && added.length === 0) return number
    const left =
      gone.length === 0
        ? messageSet.messages
        : messageSet.messages.filter((envelope) => !gone.includes(envelope))
    return internMessageSet([...left, ...added].sort((a, b) => a - b))
  }
  const isOver = (row: Int32Array, number: number): boolean => {
    const envelope = cores.messages[number]
    if (envelope === undefined) return false
    const receiver = cores.locals[row[envelope.to] ?? -1]
    // A sender outside the model has no state, and the check does not need it.
    const sender = envelope.from < machines ? cores.locals[row[envelope.from] ?? -1] : receiver
    if (receiver === undefined || sender === undefined) return false
    if (!model.isOver(envelope, receiver.state, sender.state)) return false
    return isReallyOver(row, number, receiver)
  }
  /** A message that counts as irrelevant must change nothing, and neither may any answer to it. */
  const isReallyOver = (row: Int32Array, number: number, receiver: LocalState): boolean => {
    const answer = cores.deliver(receiver, number)
    if (answer === null) return true
    if (answer.next === receiver && answer.sent.every((envelope) => isOver(row, envelope))) return true
    modelError ??= `a discarded message still has an effect: ${cores.messages[number]?.message.kind}`
    return false
  }

  const hashOf = (of: Int32Array, from: number): number => {
    let hash = 0x811c9dc5
    for (let i = 0; i < width; i++) {
      hash = Math.imul(hash ^ (of[from + i] ?? 0), 0x85ebca6b)
      hash ^= hash >>> 13
    }
    return hash >>> 0
  }
  const isSame = (row: Int32Array, at: number): boolean => {
    for (let i = 0; i < width; i++) if (rows[at * width + i] !== row[i]) return false
    return true
  }
  const grow = (): void => {
    if ((count + 1) * width > rows.length) {
      const wider = new Int32Array(rows.length * 2)
      wider.set(rows)
      rows = wider
    }
    if ((count + 1) * 3 > origins.length) {
      const wider = new Int32Array(origins.length * 2)
      wider.set(origins)
      origins = wider
    }
    if (count * 2 < table.length) return
    table = new Int32Array(table.length * 2)
    for (let i = 0; i < count; i++) {
      let slot = hashOf(rows, i * width) & (table.length - 1)
      while (table[slot] !== 0) slot = (slot + 1) & (table.length - 1)
      table[slot] = i + 1
    }
  }
  const add = (row: Int32Array, from: number, machine: number, code: number): boolean => {
    let slot = hashOf(row, 0) & (table.length - 1)
    for (;;) {
      const at = table[slot] ?? 0
      if (at === 0) break
      if (isSame(row, at - 1)) return false
      slot = (slot + 1) & (table.length - 1)
    }
    table[slot] = count + 1
    rows.set(row, count * width)
    origins[count * 3] = from
    origins[count * 3 + 1] = machine
    origins[count * 3 + 2] = code
    count += 1
    grow()
    return true
  }

  const pathTo = (last: number): SearchStep[] => {
    const path: SearchStep[] = []
    for (let at = last; (origins[at * 3] ?? -1) >= 0; at = origins[at * 3] ?? -1) {
      const [from = 0, machine = 0, code = 0] = origins.subarray(at * 3, at * 3 + 3)
      const local = cores.locals[rows[from * width + machine] ?? 0]
      const answer = local?.answers.get(code) ?? null
      path.unshift({
        machine,
        received: code >= 0 ? (cores.messages[code] ?? null) : null,
        move: code >= 0 ? '' : (cores.moveNames[-1 - code] ?? ''),
        sent: (answer?.sent ?? []).flatMap((envelope) => cores.messages[envelope] ?? []),
      })
    }
    return path
  }

  const conflictOf = (a: readonly number[], b: readonly number[]): ModelViolation | null => {
    for (let i = 0; i < a.length; i += 2) {
      for (let j = 0; j < b.length; j += 2) {
        if (a[i] !== b[j] || a[i + 1] === b[j + 1]) continue
        const { rule, key, value } = cores.claim(a[i] ?? 0, a[i + 1] ?? 0)
        const other = cores.claim(b[j] ?? 0, b[j + 1] ?? 0)
        return { rule, message: `${key}: ${value.slice(0, 60)} and ${other.value.slice(0, 60)}` }
      }
    }
    return null
  }

  const violationIn = (row: Int32Array, machine: number, answer: CoreAnswer): ModelViolation | null => {
    if (answer.fault !== null) return answer.fault
    const messageSet = messageSets[row[machines] ?? 0]
    const { next } = answer
    if (messageSet === undefined) return null
    const own = conflictOf(next.claims, messageSet.claims)
    if (own !== null) return own
    for (let other = 0; other < machines; other++) {
      const local = cores.locals[row[other] ?? 0]
      if (other === machine || local === undefined) continue
      const theirs = conflictOf(next.claims, local.claims)
      if (theirs !== null) return theirs
    }
    for (const envelope of answer.sent) {
      const claims = cores.claimsOf(envelope)
      const said = conflictOf(claims, messageSet.claims)
      if (said !== null) return said
      for (let other = 0; other < machines; other++) {
        const disk = conflictOf(claims, cores.locals[row[other] ?? 0]?.claims ?? [])
        if (disk !== null) return disk
      }
    }
    if (!answer.needsProof) return null
    const id = cores.keys[machine]?.id
    if (id === undefined) return null
    const disks = new Map<NodeId, Durable>()
    for (let i = 0; i < machines; i++) {
      const local = cores.locals[row[i] ?? 0]
      if (local !== undefined) disks.set(local.state.id, local.disk)
    }
    return model.checkProof(next.disk, id, disks)
  }

  const row = new Int32Array(width)
  cores.first.forEach((local, i) => {
    row[i] = local.number
  })
  row[machines] = internMessageSet(cores.initialMessages)
  add(row, -1, 0, 0)

  const moves = cores.moveNames.length
  const crash = moves - 1
  const take = (at: number, machine: number, code: number, answer: CoreAnswer | null): void => {
    if (answer === null || found !== null) return
    transitions += 1
    for (let i = 0; i < width; i++) row[i] = rows[at * width + i] ?? 0
    row[machine] = answer.next.number
    row[machines] = messagesAfter(row, row[machines] ?? 0, machine, answer.sent)
    if (!add(row, at, machine, code)) return
    const wrong = violationIn(row, machine, answer)
    if (wrong !== null) found = { ...wrong, path: pathTo(count - 1) }
  }
  const takeAll = (
    at: number,
    test: (machine: number, local: LocalState, messageSet: MessageSet) => void,
  ): void => {
    const messageSet = messageSets[rows[at * width + machines] ?? 0]
    for (let machine = 0; machine < machines && found === null; machine++) {
      const local = cores.locals[rows[at * width + machine] ?? 0]
      if (local !== undefined && messageSet !== undefined) test(machine, local, messageSet)
    }
  }
  let at = 0
  let crashes = 0
  let layer = 0
  const perCrash: number[] = []
  const isRunning = (): boolean => found === null && count < maxStates
  while (isRunning()) {
    for (; at < count && isRunning(); at++) {
      takeAll(at, (machine, local, messageSet) => {
        for (const envelope of messageSet.to[machine] ?? [])
          take(at, machine, envelope, cores.deliver(local, envelope))
        for (let move = 0; move < crash; move++) take(at, machine, -1 - move, cores.moves(local, move))
      })
    }
    perCrash.push(count - layer)
    if (crashes === model.bounds.crashes) break
    crashes += 1
    const from = layer
    layer = count
    for (let i = from; i < layer && isRunning(); i++)
      takeAll(i, (machine, local) => take(i, machine, -1 - crash, cores.moves(local, crash)))
  }
  // Prefer to report a violation. This error only means that the model does not match the core.
  if (found === null && modelError !== null) throw new Error(modelError)
  return {
    states: count,
    transitions,
    perCrash,
    localStates: cores.locals.length,
    steps: cores.stepCount(),
    messages: cores.messages.length,
    seconds: (performance.now() - started) / 1000,
    exhausted: found === null && at === count,
    found,
  }
}
