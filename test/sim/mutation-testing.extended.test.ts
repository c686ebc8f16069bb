import { readFileSync } from 'node:fs'
import { parseSync } from 'oxc-parser'
import { describe, expect, test } from 'vitest'
import { equivalents } from '../../sim/mutation-testing/equivalent.ts'
import { changed, type MutationSite } from '../../sim/mutation-testing/site.ts'
import { allSites, CORE, drawSites, sitesIn } from '../../sim/mutation-testing/sites.ts'

const sites = allSites()
const siteOf = (text: string, change: string): MutationSite | undefined =>
  sitesIn('x.ts', text).find((site) => site.change === change)
const slipped = (text: string, change: string): string => {
  const site = siteOf(text, change)
  if (site === undefined)
    throw new Error(
      sitesIn('x.ts', text)
        .map((one) => one.change)
        .join('\n'),
    )
  return changed(text, site)
}

describe('a slip', () => {
  test.each([
    ['a < b', 'boundary: < → <=', 'a <= b'],
    ['a === b', 'comparison negated: === → !==', 'a !== b'],
    ['if (a && b) go()', 'and, or: a && b → (a || b)', 'if ((a || b)) go()'],
    ['if (a && b) go()', 'half a condition: a && b → b', 'if (b) go()'],
    ['x = a ?? b', 'fallback only: a ?? b → b', 'x = b'],
    ['x = () => a ?? { b }', 'fallback only: a ?? { b } → ({ b })', 'x = () => ({ b })'],
    ['x = a + 1', 'arithmetic: + → -', 'x = a - 1'],
    ['x = a + 1', 'constant: 1 → 0', 'x = a + 0'],
    ['persist(turn)', 'statement dropped: persist(turn) → ;', ';'],
    ['x = !a', 'not dropped: !a → a', 'x = a'],
    ['x = a.filter(b).map(c)', 'call dropped: a.filter(b) → a', 'x = a.map(c)'],
    ['x = a.some(b)', 'method: some → every', 'x = a.every(b)'],
    ['x = { ...a, term: 1 }', 'field unchanged: term: 1 → ...{}', 'x = { ...a, ...{} }'],
    ['x = [...a, b]', 'part dropped: ...a → ...[]', 'x = [...[], b]'],
    ['x = a ? b : c', 'never: a → false', 'x = false ? b : c'],
    ['function f(): void { a(); b() }', 'returns early: return;', 'function f(): void { return; a(); b() }'],
  ])('in %j may be %s', (text, change, expected) => {
    expect(slipped(text, change)).toBe(expected)
  })

  test.each([
    'const x: 1 | 2 = y',
    "log(turn, 'info', 'leader.lost')",
    "const x = 'a' + b",
    'type X = { readonly a: boolean }',
  ])('is not looked for in %j', (text) => {
    expect(sitesIn('x.ts', text)).toEqual([])
  })

  test('is TypeScript as before, wherever it is made', () => {
    for (let i = 0; i < sites.length; i += 23) {
      const site = sites[i]
      if (site === undefined) continue
      const text = changed(readFileSync(`${CORE}${site.file}`, 'utf8'), site)
      expect(parseSync(site.file, text).errors, `${site.file}:${site.line} ${site.change}`).toEqual([])
    }
  })

  test('that is called equivalent is still possible', () => {
    for (const { file, at, change, why } of equivalents) {
      const there = sites.filter((site) => site.file === file && site.at === at && site.change === change)
      expect(there.length, `${file}: ${change}`).toBeGreaterThan(0)
      expect(why).not.toBe('')
    }
  })
})

describe('a sample', () => {
  test('is the same for its seed, and another for another', () => {
    expect(drawSites(sites, 1)).toEqual(drawSites(sites, 1))
    expect(drawSites(sites, 1).slice(0, 50)).not.toEqual(drawSites(sites, 2).slice(0, 50))
    expect(new Set(drawSites(sites, 1)).size).toBe(sites.length)
  })

  test('begins with one slip of every kind', () => {
    const kinds = new Set(sites.map(({ operator }) => operator))
    expect(
      new Set(
        drawSites(sites, 3)
          .slice(0, kinds.size)
          .map(({ operator }) => operator),
      ),
    ).toEqual(kinds)
  })
})
