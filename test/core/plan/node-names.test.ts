import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { NAME_PATTERN } from '../../../src/core/base/record.ts'
import { addressCapacity, meshAddress } from '../../../src/core/plan/mesh-addresses.ts'
import { uniqueName } from '../../../src/core/plan/node-names.ts'
import { chooseServers, targetServerCount } from '../../../src/core/plan/server-choice.ts'
import { createWorld, type TestWorld } from '../harness.ts'

describe('the node name that muster assigns to a new member', () => {
  test('is the requested name if that is free', () => {
    expect(uniqueName('shop', nodeId('12D3KooWabc'), new Set(['shop-1']))).toBe('shop')
  })

  test('stays within 63 characters when a suffix is added', () => {
    const requested = 'x'.repeat(63)
    const id = nodeId('12D3KooWabcdefgh')
    const first = uniqueName(requested, id, new Set([requested]))
    expect(first).toBe(`${'x'.repeat(58)}-efgh`)
    expect(uniqueName(requested, id, new Set([requested, first]))).toMatch(NAME_PATTERN)
    const allTails = new Set(
      Array.from({ length: 30 }, (_, n) => `${'x'.repeat(62 - n)}-${id.toLowerCase().slice(-n)}`),
    )
    expect(uniqueName(requested, id, new Set([requested, ...allTails]))).toBe(`${'x'.repeat(50)}-2`)
  })

  test('is always a unique, valid DNS label', async () => {
    const label = fc.stringMatching(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/)
    const id = fc.stringMatching(/^12D3KooW[1-9A-HJ-NP-Za-km-z]{20,44}$/)
    await fc.assert(
      fc.property(label, fc.array(id, { minLength: 1, maxLength: 30 }), (requested, ids) => {
        const taken = new Set<string>()
        for (const each of ids) {
          const name = uniqueName(requested, nodeId(each), taken)
          expect(name).toMatch(NAME_PATTERN)
          expect(taken.has(name)).toBe(false)
          taken.add(name)
        }
      }),
    )
  })
})

describe('mesh address allocation', () => {
  test('returns the n-th address of the mesh CIDR, such as 10.86.1.0 for n = 256 in 10.86.0.0/16', () => {
    expect(meshAddress('10.86.0.0/16', 1)).toBe('10.86.0.1')
    expect(meshAddress('10.86.0.0/16', 256)).toBe('10.86.1.0')
    expect(meshAddress('192.168.255.0/24', 254)).toBe('192.168.255.254')
  })

  test.each([
    ['10.86.0.0/16', 65_534],
    ['10.86.0.0/24', 254],
    ['10.0.0.0/8', 16_777_214],
  ])('treats the range %s as having %i usable addresses', (cidr, count) => {
    expect(addressCapacity(cidr)).toBe(count)
  })
})

describe('the number of servers:', () => {
  test.each([
    ['auto', 1, 1],
    ['auto', 2, 1],
    ['auto', 3, 3],
    ['auto', 6, 3],
    ['auto', 7, 5],
    ['auto', 100, 5],
    [3, 100, 3],
    [7, 100, 7],
  ] as const)('`servers: %s` gives a %i-machine cluster a server count of %i', (target, nodes, count) => {
    expect(targetServerCount(target, nodes)).toBe(count)
  })

  test.each([
    [7, 6, 5],
    [5, 4, 3],
    [3, 2, 1],
    [7, 1, 1],
  ] as const)(
    '`servers: %i` is too high for a %i-machine cluster, so muster uses %i, the largest odd number that fits',
    async (target, count, servers) => {
      const world: TestWorld = await createWorld({ count, expect: 9 })
      const ranked = world.actors.map(({ id, claim }) => ({ node: id, claim }))
      expect(chooseServers(ranked, target, 'minimum-first')).toHaveLength(servers)
    },
  )
})
