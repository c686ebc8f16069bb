import { describe, expect, test } from 'vitest'
import { bootstrapModel } from '../../sim/explore/bootstrap.ts'
import { castOf, createCores } from '../../sim/explore/cores.ts'
import { planModel } from '../../sim/explore/initial-states.ts'
import { search } from '../../sim/explore/search.ts'
import { copyOf, textOf } from '../../sim/explore/state-copies.ts'

describe('the models of the core as it is', () => {
  test.each([
    [3, 1, 2],
    [3, 2, 0],
  ])(
    'founding with expect %i, terms up to %i and %i crashes: all is seen, nothing breaks',
    async (expected, terms, crashes) => {
      const model = bootstrapModel(3, expected, { terms, crashes })
      const outcome = search(model, createCores(model, await castOf(3)), 1_000_000)
      expect(outcome.found).toBeNull()
      expect(outcome.exhausted).toBe(true)
      expect(outcome.states).toBeGreaterThan(300)
    },
  )

  test('a plan with a crash: all is seen, nothing breaks, and who starts again is where it was, unless it stood or led', async () => {
    const cast = await castOf(4)
    const model = planModel(cast, { terms: 1, crashes: 1 })
    const cores = createCores(model, cast)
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

  test('a letter that still matters is not taken out', async () => {
    const model = { ...bootstrapModel(3, 2, { terms: 1, crashes: 0 }), isOver: () => true }
    const cores = createCores(model, await castOf(3))
    expect(() => search(model, cores, 1_000)).toThrow('a letter that was taken for over is not: prepare')
  })

  test('what does not fit is not called exhausted', async () => {
    const model = bootstrapModel(3, 2, { terms: 1, crashes: 0 })
    const outcome = search(model, createCores(model, await castOf(3)), 100)
    expect(outcome).toMatchObject({ exhausted: false, found: null })
  })
})

describe('a state as a value', () => {
  const value = { b: new Map([['y', [1]]]), a: new Set([2, 1]), bytes: new Uint8Array([7]), none: null }

  test('has a copy that shares nothing which is changed in place', () => {
    const copy = copyOf(value)
    expect(copy).toEqual(value)
    copy.b.get('y')?.push(2)
    copy.a.add(3)
    expect(value.b.get('y')).toEqual([1])
    expect(value.a.size).toBe(2)
  })

  test('has one text, whatever the order it was made in; and another where anything differs', () => {
    expect(textOf({ none: null, a: new Set([1, 2]), b: value.b, bytes: value.bytes })).toBe(textOf(value))
    expect(textOf({ ...value, bytes: new Uint8Array([8]) })).not.toBe(textOf(value))
    expect(textOf({ ...value, b: new Map([['y', ['1']]]) })).not.toBe(textOf(value))
  })
})
