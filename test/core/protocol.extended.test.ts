import * as fc from 'fast-check'
import { beforeAll, describe, expect, test } from 'vitest'
import { decode, encode } from '../../src/core/base/codec.ts'
import { type Digest, digest, MAX_TERM, nodeId, term } from '../../src/core/base/ids.ts'
import type { SignedRecord } from '../../src/core/base/record.ts'
import { RECORD_BYTES_MAX } from '../../src/core/base/record.ts'
import { RECORDS_MAX, RECORDS_PER_MESSAGE } from '../../src/core/base/timing.ts'
import type { CommittedPlan } from '../../src/core/plan/plan.ts'
import {
  decodeMessage,
  encodeMessage,
  MESSAGE_BYTES_MAX,
  type Message,
  messageSchema,
  ProtocolError,
} from '../../src/core/protocol.ts'
import { defined } from '../defined.ts'
import { formed, planIn } from './harness.ts'

let messages: Message[] = []
let plan: CommittedPlan
let record: SignedRecord

/** Collects the messages of a bootstrap, a leader crash and a join. */
beforeAll(async () => {
  const world = await formed({ count: 5, expect: 4, cluster: { distribution: 'etcd' }, off: (i) => i === 4 })
  world.switchOn(world.actor(4))
  world.pass(10_000)
  const leader = world.actors.find(({ state }) => state.replication.leadership !== null)
  if (leader !== undefined) world.switchOff(leader)
  world.pass(10_000)
  messages = world.actors.flatMap((actor) => actor.outbox.map(({ message }) => message))
  plan = planIn(world.actor(0))
  const signed = defined(world.actor(0).state.gossip.records.get(world.actor(0).id)?.signed)
  record = signed
})

/** Decodes a message, and returns null on a ProtocolError. */
function read(bytes: Uint8Array): Message | null {
  try {
    return decodeMessage(bytes)
  } catch (error) {
    expect(error).toBeInstanceOf(ProtocolError)
    return null
  }
}

describe('decoding a peer message', () => {
  test('gives back the message that was encoded, for every message sent during a bootstrap, a join and a leader crash', () => {
    const kinds = new Map(messages.map((message) => [message.kind, message]))
    expect(kinds.size).toBeGreaterThan(20)
    for (const message of messages) expect(decodeMessage(encodeMessage(message))).toEqual(message)
  })

  test('either succeeds or throws ProtocolError, never another error, if the input is random bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 400 }), (bytes) => {
        read(bytes)
      }),
      { numRuns: 2_000 },
    )
  })

  test('throws no error other than ProtocolError for a known message type with random fields', async () => {
    const anything = fc.anything({
      withNullPrototype: false,
      maxDepth: 3,
      values: [fc.string(), fc.integer(), fc.boolean(), fc.constant(null), fc.uint8Array()],
    })
    const kinds = fc.constantFrom(...new Set(messages.map(({ kind }) => kind)))
    await fc.assert(
      fc.property(kinds, fc.dictionary(fc.string(), anything), (kind, fields) => {
        let bytes: Uint8Array
        try {
          bytes = encode({ ...fields, kind })
        } catch {
          return
        }
        read(bytes)
      }),
      { numRuns: 1_000 },
    )
  })

  test('either succeeds or throws ProtocolError, never another error, if one byte of a valid message is changed', async () => {
    await fc.assert(
      fc.property(fc.nat(), fc.nat(), fc.integer({ min: 1, max: 255 }), (which, at, by) => {
        const message = messages[which % messages.length]
        if (message === undefined) return
        const bytes = encodeMessage(message)
        const place = at % bytes.length
        bytes[place] = (bytes[place] ?? 0) ^ by
        read(bytes)
      }),
      { numRuns: 3_000 },
    )
  })

  test('throws ProtocolError if the message is truncated', async () => {
    await fc.assert(
      fc.property(fc.nat(), fc.nat(), (which, at) => {
        const message = messages[which % messages.length]
        if (message === undefined) return
        const bytes = encodeMessage(message)
        expect(read(bytes.subarray(0, at % bytes.length))).toBeNull()
      }),
      { numRuns: 1_000 },
    )
  })

  test('drops an unknown field, and rejects a missing or mistyped field', () => {
    for (const message of messages.slice(0, 500)) {
      const fields: Record<string, unknown> = { ...message }
      expect(read(encode({ ...fields, more: 1 }))).toEqual(message)
      for (const key of Object.keys(fields)) {
        const { [key]: _gone, ...less } = fields
        expect(read(encode(less))).toBeNull()
        expect(read(encode({ ...fields, [key]: [[1]] }))).toBeNull()
      }
    }
  })

  test('rejects a log index that is out of range or not an integer', () => {
    const pull = (index: number): Uint8Array => encode({ kind: 'plan.pull', era: 'a'.repeat(64), index })
    expect(read(pull(MAX_TERM))).not.toBeNull()
    for (const index of [MAX_TERM + 1, 2 ** 53, -1, 0.5]) expect(read(pull(index))).toBeNull()
  })

  test('rejects an oversized message before parsing it', () => {
    expect(() => decodeMessage(new Uint8Array(MESSAGE_BYTES_MAX + 1))).toThrow(/too large/)
  })

  test('drops a `__proto__` key, so that the message cannot modify object prototypes', () => {
    const bytes = encode(JSON.parse('{"kind":"genesis.pull","__proto__":{"polluted":true}}'))
    expect(read(bytes)).toStrictEqual({ kind: 'genesis.pull' })
    expect(read(bytes)).not.toHaveProperty('polluted')
    expect((decode(encode({ a: 1 })) as { polluted?: boolean }).polluted).toBeUndefined()
  })
})

describe('the size limits for peer messages', () => {
  const hash = (n: number): Digest => digest(n.toString(16).padStart(64, '0'))
  const idOf = (n: number) => nodeId(`12D3KooW${n.toString().padStart(44, 'x')}`)

  test('leave room for a full batch of gossiped node records, even if every record has the maximum size', () => {
    expect(RECORDS_PER_MESSAGE * RECORD_BYTES_MAX).toBeLessThan(MESSAGE_BYTES_MAX)
  })

  test('leave room for an `inventory` gossip message that lists the maximum number of nodes', () => {
    const seqs = Array.from({ length: RECORDS_MAX }, (_, i): [ReturnType<typeof idOf>, number] => [
      idOf(i),
      MAX_TERM,
    ])
    const bytes = encodeMessage({ kind: 'inventory', seqs, parts: null, pull: true })
    expect(bytes.length).toBeLessThan(MESSAGE_BYTES_MAX)
    expect(read(bytes)).not.toBeNull()
  })

  test('allow a plan with the maximum number of members', () => {
    const { maxNodes } = maximumSettings()
    const member = defined(plan.plan.members[0])
    const members = Array.from({ length: maxNodes }, (_, i) => ({
      ...member,
      id: idOf(i),
      name: `${'n'.repeat(55)}-${i.toString().padStart(4, '0')}`,
      address: '10.255.255.255',
    }))
    const certified: CommittedPlan = { ...plan, plan: { ...plan.plan, members } }
    const bytes = encodeMessage({ kind: 'plan.share', certified })
    expect(bytes.length).toBeLessThan(MESSAGE_BYTES_MAX)
    expect(read(bytes)).not.toBeNull()
  })

  /** Finds the highest `maxNodes` that the message schema accepts. */
  function maximumSettings(): { maxNodes: number } {
    const fits = (maxNodes: number): boolean =>
      messageSchema.safeParse({
        kind: 'plan.share',
        certified: { ...plan, plan: { ...plan.plan, settings: { ...plan.plan.settings, maxNodes } } },
      }).success
    let most = 1
    for (let step = 4_096; step >= 1; step /= 2) while (fits(most + step)) most += step
    return { maxNodes: most }
  }

  test('make decoding fail if a message has one more node record or signature than the maximum', () => {
    const records = (count: number): Message => ({
      kind: 'records',
      records: Array.from({ length: count }, () => record),
    })
    expect(read(encodeMessage(records(RECORDS_PER_MESSAGE)))).not.toBeNull()
    expect(read(encodeMessage(records(RECORDS_PER_MESSAGE + 1)))).toBeNull()
    const certify = (count: number): Message => ({
      kind: 'certify',
      era: hash(1),
      term: term(1),
      index: 1,
      plan: hash(2),
      signatures: Array.from({ length: count }, (_, i) => ({ node: idOf(i), signature: new Uint8Array(64) })),
    })
    expect(read(encodeMessage(certify(16)))).not.toBeNull()
    expect(read(encodeMessage(certify(17)))).toBeNull()
  })
})
