import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { mutants } from '../../sim/mutants/list.ts'
import { patchesOf } from '../../sim/mutants/mutant.ts'

describe('the list of planted bugs', () => {
  const core = new URL('../../src/core/', import.meta.url)

  test.each(mutants.map((mutant) => [mutant.name, mutant] as const))(
    'has exactly one match in the source for "%s"',
    (_name, mutant) => {
      for (const { file, from, to } of patchesOf(mutant)) {
        expect(readFileSync(new URL(file, core), 'utf8').split(from)).toHaveLength(2)
        expect(to).not.toBe(from)
      }
    },
  )

  test('has at least fifty entries with unique names', () => {
    expect(mutants.length).toBeGreaterThanOrEqual(50)
    expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
  })
})
