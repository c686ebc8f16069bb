import { describe, expect, test } from 'vitest'
import { RECORD_BYTES_MAX, recordSchema, signRecord, verifyRecord } from '../../../src/core/base/record.ts'
import { createWorld } from '../harness.ts'

async function setUp() {
  const world = await createWorld({ count: 2, expect: 9 })
  const [a, b] = [world.actor(0), world.actor(1)]
  const signed = a.state.gossip.records.get(a.id)?.signed
  if (signed === undefined) throw new Error('no record')
  return { a, b, signed }
}

describe('a node’s signed gossip record', () => {
  test('passes verification if the signer is the node that the record describes', async () => {
    const { a, b, signed } = await setUp()
    expect(verifyRecord(b.keys.crypto, signed)).toBe(true)
    expect(verifyRecord(b.keys.crypto, signRecord(a.keys.crypto, signed.record))).toBe(true)
  })

  test('fails verification if it is signed by another node, modified or unsigned', async () => {
    const { b, signed } = await setUp()
    const { crypto } = b.keys
    expect(verifyRecord(crypto, signRecord(crypto, signed.record))).toBe(false)
    expect(
      verifyRecord(crypto, { ...signed, record: { ...signed.record, seq: signed.record.seq + 1 } }),
    ).toBe(false)
    expect(
      verifyRecord(crypto, { ...signed, record: { ...signed.record, genesis: signed.record.network } }),
    ).toBe(false)
    expect(verifyRecord(crypto, { ...signed, signature: new Uint8Array() })).toBe(false)
  })

  test('is rejected if it exceeds the size limit, even with a valid signature', async () => {
    const { a, signed } = await setUp()
    const addresses = Array.from({ length: 32 }, () => '/'.repeat(256))
    const large = signRecord(a.keys.crypto, {
      ...signed.record,
      addresses,
      endpoints: Array.from({ length: 16 }, () => 'e'.repeat(64)),
    })
    expect(recordSchema.safeParse(large.record).success).toBe(true)
    expect(JSON.stringify(large.record.addresses).length).toBeGreaterThan(RECORD_BYTES_MAX)
    expect(verifyRecord(a.keys.crypto, large)).toBe(false)
  })

  test.each([
    ['node name (upper case and underscore)', { name: 'Host_1' }],
    ['node name (empty)', { name: '' }],
    ['node name (64 characters)', { name: 'n'.repeat(64) }],
    ['encryption key (31 bytes)', { sealKey: new Uint8Array(31) }],
    ['LAN address (octet above 255)', { lanAddress: '192.168.0.256' }],
    ['LAN address (a host name)', { lanAddress: 'router.example' }],
    ['CPU count (zero)', { cpus: 0 }],
    ['memory size (too large)', { memoryMiB: 2 ** 41 }],
  ])('fails schema validation with an invalid %s', async (_what, changes) => {
    const { signed } = await setUp()
    const { record } = signed
    expect(recordSchema.safeParse(record).success).toBe(true)
    expect(recordSchema.safeParse({ ...record, claim: { ...record.claim, ...changes } }).success).toBe(false)
  })
})
