import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { mutants } from '../../sim/mutants/list.ts'
import { patchesOf } from '../../sim/mutants/mutant.ts'

describe('the list of bugs that mutation testing injects', () => {
  const core = new URL('../../src/core/', import.meta.url)

  test('is up to date: each bug changes a piece of code that occurs exactly once in its source file', () => {
    const outdated = mutants.filter((mutant) =>
      patchesOf(mutant).some(
        ({ file, from, to }) =>
          to === from || readFileSync(new URL(file, core), 'utf8').split(from).length !== 2,
      ),
    )
    expect(outdated.map(({ name }) => name)).toEqual([])
  })

  test('has at least fifty entries with unique names', () => {
    expect(mutants.length).toBeGreaterThanOrEqual(50)
    expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
  })
})
