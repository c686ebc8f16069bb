import { describe, expect, it } from 'vitest'
import { cleanUpErrors } from './clean-up-hooks.ts'
import { compatibilityErrors } from './compatibility.ts'
import { featureErrors } from './features.ts'
import { coreLayerErrors, importCycles, importErrors } from './imports.ts'
import { mentionErrors, pageErrors } from './mentions.ts'
import { purityErrors } from './purity.ts'
import { sharedToolErrors, unusedExceptions } from './shared-tools.ts'
import { parseSource, type RuleViolation, type SourceFile } from './source.ts'
import { lockErrors, styleErrors } from './style.ts'

/** Runs a rule on a file that contains `text`, starting at line 2. */
const errorsOf = (
  rule: (source: SourceFile) => RuleViolation[],
  path: string,
  text: string,
): RuleViolation[] => rule(parseSource(path, `/** Planted. */\n${text}\n`))

it('the architecture check finds import cycles that go through type imports or dynamic imports', () => {
  const sources = [
    parseSource('a.ts', "import type { B } from './b.ts'"),
    parseSource('b.ts', "import('./a.ts')"),
  ]
  expect(importCycles(sources)).toEqual(['a.ts -> b.ts -> a.ts'])
})

describe('the check for forbidden imports between source directories', () => {
  it.for([
    ['src/core/planted.ts', "import { readFileSync } from 'node:fs'", 'core must not import node:fs'],
    ['src/core/planted.ts', "import 'execa'", 'core must not import execa'],
    [
      'src/core/planted.ts',
      "import type { Log } from '../host/log.ts'",
      'core must not import src/host/log.ts',
    ],
    [
      'src/core/planted.ts',
      "export { createLog } from '../host/log.ts'",
      'core must not import src/host/log.ts',
    ],
    ['src/core/planted.ts', "export * from '../host/log.ts'", 'core must not import src/host/log.ts'],
    ['src/core/planted.ts', "export const a = import('node:fs')", 'core must not import node:fs'],
    ['src/core/a/planted.ts', "import '../../config.ts'", 'core must not import src/config.ts'],
    ['src/host/os/planted.ts', "import '../../cli/command.ts'", 'host must not import src/cli/command.ts'],
    ['src/host/net/planted.ts', "import '../../config.ts'", 'host must not import src/config.ts'],
    ['src/host/os/planted.ts', "import '../../main.ts'", 'host must not import src/main.ts'],
    ['src/host/os/planted.ts', "import '../../../sim/random.ts'", 'host must not import sim/random.ts'],
    ['src/config/planted.ts', "import '../host/log.ts'", 'config must not import src/host/log.ts'],
    [
      'src/cli/planted.ts',
      "import '../host/net/mesh/mesh.ts'",
      'cli must not import src/host/net/mesh/mesh.ts',
    ],
    ['src/cli/planted.ts', "import '../host/driver.ts'", 'cli must not import src/host/driver.ts'],
    ['src/main.ts', "import '../test/lab/lab.ts'", 'main must not import test/lab/lab.ts'],
    ['sim/planted.ts', "import '../test/core/scenarios.ts'", 'sim must not import test/core/scenarios.ts'],
    ['scripts/planted.ts', "import '../src/main.ts'", 'scripts must not import src/main.ts'],
    ['src/host/os/planted.ts', 'export const a = (b: string) => import(b)', 'no tool can follow it'],
    ['src/host/net/planted.ts', "import type { A } from '../os/a.ts'", 'which is in a higher layer'],
    ['src/host/base/planted.ts', "export const a = import('../state/a.ts')", 'which is in a higher layer'],
    ['src/host/planted/planted.ts', 'export const a = 1', 'missing from HOST_LAYERS'],
    [
      'src/host/daemon.ts',
      "import '../features/apps/feature.ts'",
      'daemon must not import src/features/apps/feature.ts',
    ],
    [
      'src/core/planted.ts',
      "import '../features/volumes/core/jobs.ts'",
      'core must not import src/features/volumes/core/jobs.ts',
    ],
    [
      'src/features/alerts/planted.ts',
      "import '../volumes/api.ts'",
      'feature must not import src/features/volumes/api.ts',
    ],
    ['src/host/daemon.ts', "import '../tools/pxe/serve.ts'", 'daemon must not import src/tools/pxe/serve.ts'],
    ['src/planted/planted.ts', 'export const a = 1', 'belongs to no component'],
  ] as const)(
    'rejects a sample file %s that contains `%s`, and prints "%s" as part of the reason',
    ([path, text, message]) => {
      const violations = errorsOf(importErrors, path, text)
      expect(violations).toHaveLength(1)
      expect(violations[0]?.message).toContain(message)
    },
  )

  it('accepts permitted imports, such as an import of src/core by src/host', () => {
    const core = "import * as z from 'zod'\nimport { sha256 } from '@noble/hashes/sha2.js'\nimport './ids.ts'"
    expect(errorsOf(importErrors, 'src/core/planted.ts', core)).toEqual([])
    expect(errorsOf(importErrors, 'src/host/net/planted.ts', "import '../../core/ids.ts'")).toEqual([])
    expect(errorsOf(importErrors, 'src/cli/planted.ts', "import '../host/api/client.ts'")).toEqual([])
    expect(errorsOf(importErrors, 'src/host/daemon.ts', "import '../config.ts'")).toEqual([])
  })
})

describe('the check that every folder of src/core is assigned to a layer and imports no higher layer', () => {
  it.for([
    [
      'src/core/consensus/planted.ts',
      "import { isPermitted } from '../locks/permits.ts'",
      'src/core/locks/permits.ts',
    ],
    ['src/core/base/planted.ts', "export { step } from '../node.ts'", 'src/core/node.ts'],
    ['src/core/plan/changes/planted.ts', "import '../../gossip/gossip.ts'", 'src/core/gossip/gossip.ts'],
    ['src/core/attic/planted.ts', 'export const a = 1', 'missing from CORE_LAYERS'],
  ] as const)('rejects a sample file %s that contains `%s`', ([path, text, message]) => {
    expect(errorsOf(coreLayerErrors, path, text).map((violation) => violation.message)).toEqual([
      expect.stringContaining(message),
    ])
  })

  it('accepts type imports and imports from lower layers', () => {
    const text = "import { a } from '../base/ids.ts'\nimport type { B } from '../node.ts'\nimport 'zod'"
    expect(errorsOf(coreLayerErrors, 'src/core/locks/planted.ts', text)).toEqual([])
    expect(errorsOf(coreLayerErrors, 'src/core/node.ts', "import './status/report.ts'")).toEqual([])
    expect(errorsOf(coreLayerErrors, 'src/host/planted.ts', "import '../core/node.ts'")).toEqual([])
  })
})

describe('the static check that forbids nondeterministic code in src/core', () => {
  it.for([
    ['a call of Date.now()', 'export const a = Date.now()', 'Date.now reads the clock'],
    ['`new Date()` without arguments', 'export const a = new Date()', 'new Date() reads the clock'],
    ['a call of Date()', 'export const a = Date()', 'Date() reads the clock'],
    [
      'Date.parse',
      "export const a = Date.parse('2026-01-01')",
      'Date.parse reads the clock or the time zone',
    ],
    ['Date’s getHours()', 'export const a = new Date(0).getHours()', 'getHours depends on the time zone'],
    ['a call of Math.random()', 'export const a = Math.random()', 'Math.random() is not deterministic'],
    ['Math["random"]()', "export const a = Math['random']()", 'Math.random() is not deterministic'],
    ['Math.exp(), whose precision varies', 'export const a = Math.exp(1)', 'Math.exp may differ'],
    ['localeCompare()', "export const a = 'a'.localeCompare('b')", 'localeCompare depends'],
    ['toLocaleString()', 'export const a = (1).toLocaleString()', 'toLocaleString depends'],
    ['the locale-dependent Intl API', 'export const a = new Intl.Collator()', 'Intl: '],
    ['an async function', 'export const a = async () => 1', 'async function'],
    ['the use of a Promise', 'export const a = Promise.resolve(1)', 'Promise: '],
    ['the use of a WeakRef', 'export const a = new WeakRef({})', 'WeakRef: '],
    ['the use of globalThis', "export const a = globalThis['process']", 'globalThis: '],
    ['an exported `let` variable', 'export let a = 1', 'outlives the step'],
    ['a module-level `let` variable', 'let a = 1\nexport const b = () => a++', 'outlives the step'],
    ['a for…in loop', 'export const a = (b: object) => { for (const c in b) return c }', 'for…in'],
    [
      'an import of randomBytes',
      "import { randomBytes } from '@noble/hashes/utils.js'\nexport const a = randomBytes",
      'randomBytes is impure',
    ],
    [
      'an import of randomBytes under another name',
      "import { randomBytes as hash } from '@noble/hashes/utils.js'\nexport const a = hash",
      'randomBytes is impure',
    ],
  ] as const)('reports %s', ([, text, message]) => {
    const violations = errorsOf(purityErrors, 'src/core/planted.ts', text)
    expect(violations.map((violation) => violation.message).join('\n')).toContain(message)
    expect(violations[0]?.at).toBe('src/core/planted.ts:2')
  })

  it('accepts deterministic code', () => {
    const text = `
      export const a = (now: number) => new Date(now).toISOString()
      export const b = Math.max(1, Math.floor(2.5))
      export const c = Date.UTC(2026, 0)
      export const d = ['b', 'a'].sort()
      export function* e() { let f = 1; yield f++ }`
    expect(errorsOf(purityErrors, 'src/core/planted.ts', text)).toEqual([])
  })
})

describe('the code style check', () => {
  it.for([
    ['src/core/planted.ts', `// ${'TO' + 'DO'}: later`, 'unfinished'],
    ['src/core/planted.ts', `// @ts-${'expect-error'}`, 'silences a checker'],
    ['test/planted.test.ts', "it.skip('a', () => undefined)", 'it.skip: every test runs'],
    ['test/planted.test.ts', "describe.only('a', () => undefined)", 'describe.only: every test runs'],
    ['test/planted.test.ts', "it.skipIf(true)('a', () => undefined)", 'it.skipIf: every test runs'],
    ['test/planted.test.ts', "test.todo('a')", 'test.todo: every test runs'],
    ['test/planted.test.ts', 'expect(a).toMatchObject({ b: [{ c: /d/ }] })', 'a bare regular expression'],
    ['test/planted.test.ts', 'expect.objectContaining({ b: new RegExp(c) })', 'a bare regular expression'],
    ['src/host/planted.ts', "class A extends Error { name = 'B' }", 'A calls itself B'],
  ] as const)('reports a sample file %s for the banned pattern `%s`', ([path, text, message]) => {
    expect(errorsOf(styleErrors, path, text).map((violation) => violation.message)).toEqual([
      expect.stringContaining(message),
    ])
  })

  it('reports a clean-up hook that uses the result of a set-up without checking for it', () => {
    const found = (statement: string) =>
      errorsOf(cleanUpErrors, 'test/planted.test.ts', `let lab: Lab; afterAll(() => { ${statement} })`)
    expect(found('lab.destroy()')).toHaveLength(1)
    expect(found('lab?.destroy()')).toEqual([])
    expect(found('if (lab !== undefined) remove(lab.directory)')).toEqual([])
  })

  it('reports compatibility code whose `@until` comment names a release that is no longer supported', () => {
    const found = (text: string): string[] =>
      errorsOf((source) => compatibilityErrors('0.10.0', source), 'src/core/planted.ts', text).map(
        ({ message }) => message,
      )
    expect(found('// It knows no such key. @until 0.9.0')).toEqual([
      expect.stringContaining('is for release 0.9.0'),
    ])
    expect(found('/** @until 19 */')).toEqual([expect.stringContaining('names no release')])
    expect(found('// It knows no such key. @until 0.10.0')).toEqual([])
  })

  it('reports a package-lock.json entry that has a registry URL and lacks a checksum', () => {
    const lock = { packages: { '': {}, 'node_modules/a': { resolved: 'https://a.example/a.tgz' } } }
    expect(lockErrors(JSON.stringify(lock))).toEqual([
      'node_modules/a has a registry URL: https://a.example/a.tgz',
      'node_modules/a has no checksum',
    ])
  })
})

describe('the check for broken references in comments and docs', () => {
  const known = {
    files: ['src/core/plan/os.ts', 'docs/protocol.md'],
    headings: new Set(['docs/protocol.md#words']),
    rules: new Set([1, 2]),
    names: new Set(['countVotes']),
  }

  it.for([
    ['a missing Markdown file', '// see LOST.md', 'this repository has no file LOST.md'],
    ['a missing source file', '// decided in changes/os.ts', 'this repository has no file changes/os.ts'],
    ['a rule number that docs/protocol.md lacks', '/** One vote (rule 3). */', 'has no rule 3'],
    ['a nonexistent protocol rule after a line break', '/** Both (rules 1\n * and 4). */', 'has no rule 4'],
  ] as const)('reports a comment that refers to %s', ([, text, message]) => {
    const violations = errorsOf((source) => mentionErrors(known, source), 'src/core/planted.ts', text)
    expect(violations.map((violation) => violation.message)).toEqual([expect.stringContaining(message)])
    expect(violations[0]?.at).toBe('src/core/planted.ts:2')
  })

  it('reports a docs page that links to a missing file or cites a rule number that docs/protocol.md lacks', () => {
    const text = 'By rule 7, see [the plan](../src/core/plan/os.ts) and [more](lost.md#here).'
    expect(pageErrors(known, { path: 'docs/planted.md', text })).toEqual([
      'docs/planted.md links to docs/lost.md#here, which does not exist',
      'docs/planted.md: docs/protocol.md has no rule 7',
    ])
  })

  it('reports a docs page that mentions a source path or an identifier that does not exist', () => {
    const text =
      '`src/core/plan/os.ts`, `plan/lost.ts`, `src/lost`, `/etc/muster`, `countVotes` and `whyDenied`'
    expect(pageErrors(known, { path: 'docs/protocol.md', text })).toEqual([
      'docs/protocol.md names plan/lost.ts, which does not exist',
      'docs/protocol.md names src/lost, which does not exist',
      'docs/protocol.md names whyDenied, which does not exist',
    ])
  })

  it('reports a link to a heading that does not exist', () => {
    const text = '[Words](protocol.md#words) and [terms](protocol.md#terms)'
    expect(pageErrors(known, { path: 'docs/planted.md', text })).toEqual([
      'docs/planted.md links to docs/protocol.md#terms, which does not exist',
    ])
  })

  it('accepts a comment that mentions only existing files, existing protocol rules and files of other projects', () => {
    const text = '// plan/os.ts, ../docs/protocol.md, rules 1 and 2, k0s: docs/nllb.md, dist/muster.mjs'
    expect(errorsOf((source) => mentionErrors(known, source), 'src/core/planted.ts', text)).toEqual([])
  })
})

describe('a source file with a syntax error', () => {
  it('fails the architecture check', () => {
    expect(() => parseSource('src/core/planted.ts', 'export const = 1')).toThrow('src/core/planted.ts')
  })
})

it.for([
  ['Date.now()', 'context.clock'],
  ['performance.now()', 'context.clock'],
  ['new Date()', 'context.clock'],
  ['context.status().nodes', 'context.members()'],
  ['const { nodes, self } = context.status()', 'context.members()'],
  ['const a = ({ nodes }: StatusDocument) => nodes', 'context.members()'],
] as const)(
  'the architecture check rejects `%s` in daemon code under src/features, but allows it in CLI code',
  ([text, fix]) => {
    expect(errorsOf(featureErrors, 'src/features/a/planted.ts', text)).toMatchObject([
      { message: expect.stringContaining(fix) },
    ])
    expect(errorsOf(featureErrors, 'src/features/a/cli/planted.ts', text)).toEqual([])
  },
)

it.for([
  ["import { execa } from 'execa'", 'runProgram', 'host/base/run-program.ts'],
  ["import { spawn } from 'node:child_process'", 'runProgram', 'host/base/start-program.ts'],
  [
    "import { setTimeout as sleep } from 'node:timers/promises'",
    'context.clock',
    'features/backups/peers.ts',
  ],
  ['setInterval(poll, 1)', 'context.clock', 'features/backups/peers.ts'],
] as const)(
  'the architecture check rejects `%s` in daemon code and suggests `%s` instead, except in the exempted file src/%s',
  ([text, fix, exempt]) => {
    expect(errorsOf(sharedToolErrors, 'src/features/a/planted.ts', text)).toMatchObject([
      { message: expect.stringContaining(fix) },
    ])
    expect(errorsOf(sharedToolErrors, `src/${exempt}`, text)).toEqual([])
    expect(unusedExceptions([parseSource(`src/${exempt}`, text)])).not.toContain(exempt)
    expect(unusedExceptions([parseSource(`src/${exempt}`, '')])).toContain(exempt)
  },
)
