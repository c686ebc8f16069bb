import { expect, it, onTestFinished, vi } from 'vitest'
import { Lexer } from 'yaml'
import { setUp } from './fake-fleet.ts'

/** Updates an app with a ConfigMap and a port at these sites, and counts how often the YAML parser reads the app. */
async function countParses(sites: string, flags: string, exitCode: number): Promise<number> {
  const { a, b, c, write, apply } = await setUp()
  const marker = `marker-${crypto.randomUUID()}`
  write(
    'fleet.yaml',
    `waves: [{name: all, sites: [${sites}]}]\nsoak: 1ms\napps: {till: {source: till.yaml, namespace: shop}}`,
  )
  write(
    'till.yaml',
    `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: till}\ndata: {id: ${marker}}\n---
apiVersion: v1\nkind: Service\nmetadata: {name: ${marker}}\nspec: {ports: [{port: 80, nodePort: 30080}]}\n`,
  )

  const lex = vi.spyOn(Lexer.prototype, 'lex').mockClear()
  onTestFinished(() => lex.mockRestore())
  const parseCount = () => lex.mock.calls.filter(([source]) => source.includes(marker)).length

  // The fake sites run in this process, and parse the app when they receive it.
  let parsesBySites = 0
  for (const site of [a, b, c]) {
    const setApp = site.setApp.bind(site)
    site.setApp = (name, text) => {
      const countBefore = parseCount()
      setApp(name, text)
      parsesBySites += parseCount() - countBefore
    }
  }

  const { code, stderr } = await apply(flags)
  expect(code, stderr).toBe(exitCode)
  return parseCount() - parsesBySites
}

it.each([
  ['--dry-run --diff', 4],
  ['--yes', 0],
])('`sites apply %s` parses an app no more often for three sites than for one', async (flags, exitCode) => {
  const parsesForOneSite = await countParses('a', flags, exitCode)
  expect(parsesForOneSite).toBeGreaterThan(0)
  expect(await countParses('a, b, c', flags, exitCode)).toBe(parsesForOneSite)
})
