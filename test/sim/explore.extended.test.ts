import { describe, expect, test } from 'vitest'
import { bootstrapModel } from '../../sim/explore/bootstrap.ts'
import { createCores, keysOf } from '../../sim/explore/cores.ts'
import { planModel } from '../../sim/explore/initial-states.ts'
import { search } from '../../sim/explore/search.ts'
import { copyOf, textOf } from '../../sim/explore/state-copies.ts'

describe('the model checker', () => {
  test.each([
    [3, 1, 2],
    [3, 2, 0],
  ])(
    'finds no safety violation in an exhaustive search of bootstrap with %i machines, %i Paxos term(s) and up to %i crashes',
    async (expected, terms, crashes) => {
      const model = bootstrapModel(3, expected, { terms, crashes })
      const outcome = search(model, createCores(model, await keysOf(3)), 1_000_000)
      expect(outcome.found).toBeNull()
      expect(outcome.exhausted).toBe(true)
      expect(outcome.states).toBeGreaterThan(300)
    },
  )

  test('finds no safety violation in an exhaustive search of Raft replication with up to one crash', async () => {
    const keys = await keysOf(4)
    const model = planModel(keys, { terms: 1, crashes: 1 })
    const cores = createCores(model, keys)
    const { found, exhausted, perCrash } = search(model, cores, 1_000_000)
    expect({ found, exhausted }).toEqual({ found: null, exhausted: true })
    const admitted = cores.locals.filter(({ disk }) => disk.certified?.plan.members.length === 4)
    expect(new Set(admitted.map(({ machine }) => machine)).size).toBe(3)
    expect(perCrash).toHaveLength(2)
    const crash = cores.moveNames.indexOf('crash')
    for (const local of cores.locals) {
      const { role } = local.state.replication
      const again = cores.moves(local, crash)?.next
      expect(again === local).toBe(role === 'follower')
      expect(again?.disk).toEqual(local.disk)
    }
  })

  test('throws an error if it prunes a message as obsolete although delivery would still change the recipient’s state', async () => {
    const model = { ...bootstrapModel(3, 2, { terms: 1, crashes: 0 }), isOver: () => true }
    const cores = createCores(model, await keysOf(3))
    expect(() => search(model, cores, 1_000)).toThrow('a discarded message still has an effect: prepare')
  })

  test('does not report a search as exhaustive if it hit the state limit', async () => {
    const model = bootstrapModel(3, 2, { terms: 1, crashes: 0 })
    const outcome = search(model, createCores(model, await keysOf(3)), 100)
    expect(outcome).toMatchObject({ exhausted: false, found: null })
  })
})

describe('a model checker state', () => {
  const value = { b: new Map([['y', [1]]]), a: new Set([2, 1]), bytes: new Uint8Array([7]), none: null }

  test('is deep-copied, so that changes to the copy do not affect the original', () => {
    const copy = copyOf(value)
    expect(copy).toEqual(value)
    copy.b.get('y')?.push(2)
    copy.a.add(3)
    expect(value.b.get('y')).toEqual([1])
    expect(value.a.size).toBe(2)
  })

  test('serialises to the same string regardless of the order of its keys and set elements', () => {
    expect(textOf({ none: null, a: new Set([1, 2]), b: value.b, bytes: value.bytes })).toBe(textOf(value))
    expect(textOf({ ...value, bytes: new Uint8Array([8]) })).not.toBe(textOf(value))
    expect(textOf({ ...value, b: new Map([['y', ['1']]]) })).not.toBe(textOf(value))
  })
})
