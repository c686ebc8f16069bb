import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, expectTypeOf, it } from 'vitest'
import type { ProblemCode } from '../../src/core/base/problem.ts'
import type { ProblemKind } from '../../src/core/base/problem-kind.ts'
import { PROBLEMS } from '../../src/core/base/problem-table.ts'

const ROOT = join(import.meta.dirname, '../..')

const ALERT_TEXTS: Readonly<Record<ProblemKind['alert'], string>> = {
  'if-error': 'if an error',
  always: 'yes',
  'at-once': 'at once',
  'own-event': 'its own event',
}

function describeKind({ summary, severity, scope, alert }: ProblemKind): string {
  const alertText = ALERT_TEXTS[alert === 'if-error' && severity === 'error' ? 'always' : alert]
  return [summary, severity, scope === 'machine' ? scope : 'cluster', alertText].join(' | ')
}

const page = (): string => `<!-- Generated from src/core/base/problem-table.ts. -->
# Problems

Every problem in \`muster status\` and \`muster doctor\` has a code, a message that describes the problem, and a hint
that says how to fix it. Codes are stable across releases, so scripts and alerts can rely on them. Some codes appear
only in the response to a command. See also [Troubleshooting](troubleshooting.md).

In the codes below, \`KIND\` stands for \`k3s\` or \`k0s\`. Other words in capitals stand for a name.

The severity is the usual one; some problems are milder or worse in particular cases. The scope is \`machine\` if each
machine reports and alerts for itself. A problem with the scope \`cluster\` is shown once, and sends one
[alert](monitoring.md#alerts).

| Code | Meaning | Severity | Scope | Alert |
|---|---|---|---|---|
${Object.entries(PROBLEMS)
  .map(([row, kind]) => `| \`${row}\` | ${describeKind(kind)} |\n`)
  .join('')}`

/**
 * Matches a string literal that is used as a value: after `(`, `:`, `?` or `=`, but not in a comparison, list or type.
 */
const VALUE = /(?:[(:?]| =)\s*['`]([\w./${}()-]+)['`]/g

/** Returns the string literals that the source uses as values, with each `${…}` replaced by `*`. */
const valuesIn = (source: string): string[] =>
  [...source.matchAll(VALUE)].map(([, text = '']) => text.replace(/\$\{.*?\}/g, '*').replace('*/*', '*'))

describe('the table of status problem codes', () => {
  it('matches docs/problems.md', async () => {
    await expect(page(), 'rewrite the page with `npx vitest run test/hints -u`').toMatchFileSnapshot(
      join(ROOT, 'docs/problems.md'),
    )
  })

  it('is sorted by code', () => {
    expect(Object.keys(PROBLEMS)).toEqual(Object.keys(PROBLEMS).sort())
  })

  it('lists only codes that muster’s source code can report', () => {
    const raised = new Set(
      globSync('src/**/*.ts', { cwd: ROOT }).flatMap((path) =>
        valuesIn(readFileSync(join(ROOT, path), 'utf8')),
      ),
    )
    expect(
      Object.keys(PROBLEMS).filter((row) => !raised.has(row.replace(/[A-Z]+/g, '*'))),
      'remove these rows from src/core/base/problem-table.ts, or write each code out where it is raised',
    ).toEqual([])
  })

  it('counts a code as used if the source passes it to `failure()`, but not if the source only compares against it', () => {
    expect(valuesIn("failure(\n  'mesh.no-wg',")).toEqual(['mesh.no-wg'])
    expect(valuesIn("code === 'mesh.no-wg' || new Set(['mesh.no-ip']).has(code)")).toEqual([])
  })

  it('defines the ProblemCode type, so that TypeScript rejects a code that is not in the table, even in a template string', () => {
    expectTypeOf<'mesh.no-wg' | 'k0s.no-binary' | `node.silent.${string}`>().toExtend<ProblemCode>()
    expectTypeOf<'mesh.invented'>().not.toExtend<ProblemCode>()
    expectTypeOf<'etcd.no-binary'>().not.toExtend<ProblemCode>()
    expectTypeOf<`k3s.${string}`>().not.toExtend<ProblemCode>()
  })
})
