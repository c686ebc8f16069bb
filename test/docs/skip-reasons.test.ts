import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'

const TESTS = join(import.meta.dirname, '..')
const read = (file: string): string => readFileSync(join(TESTS, file), 'utf8')

/** Matches a call of `leaveOut` up to its reason, and the table of reasons that `describeNeeds` and `itNeeds` give. */
const SKIP_REASONS = /leaveOut\(\s*(?:'[^']*'|[^,]*),\s*('[^']*')|const SKIP_REASONS: [^{]*(\{[^}]*\})/g
const VARIABLE = /\b[A-Z][A-Z0-9]*(?:_[A-Z0-9]+)+\b/g

it('test/README.md describes every variable that the reason for a skipped test names', () => {
  const named = globSync('**/*.ts', { cwd: TESTS })
    .flatMap((file) => [...read(file).matchAll(SKIP_REASONS)])
    .flatMap(([, reason, table]) => (reason ?? table ?? '').match(VARIABLE) ?? [])
  expect(named).toEqual(expect.arrayContaining(['HELM_BIN', 'SNAPD_ROOT', 'K3S_BIN_NEXT_MINOR']))

  const tableRows = read('README.md').match(/^\| `[A-Z].*/gm) ?? []
  const described = new Set(tableRows.join('\n').match(VARIABLE))
  expect([...new Set(named)].filter((variable) => !described.has(variable))).toEqual([])
})
