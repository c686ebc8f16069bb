import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { allPages, command, commandsIn, type DocCommand, fillPlaceholders } from '../../lab/manual/pages.ts'
import { SCENARIO } from '../boot/end-to-end-script.ts'
import { TESTED } from '../manual/script.ts'
import { NOT_RUN } from './not-run.ts'

const ROOT = join(import.meta.dirname, '../..')

const withoutSudo = (text: string): string => text.replace(/^sudo /, '')
const TESTED_TEXTS = [...TESTED, ...Object.values(SCENARIO)]
  .flatMap(({ text }) => [text, ...text.split(' && ')])
  .map(withoutSudo)

/** A command in a table of the manual may be only a prefix, and may have upper-case placeholders as arguments. */
function isTested({ text, place }: DocCommand): boolean {
  if (place === 'block') return TESTED_TEXTS.includes(withoutSudo(text))
  const words = withoutSudo(text).split(' ')
  return TESTED_TEXTS.map((completed) => completed.split(' ')).some((completed) =>
    words.every((word, i) => word === completed[i] || (/^[A-Z]+$/.test(word) && i < completed.length)),
  )
}

describe('test coverage of the manual:', () => {
  const untested = allPages()
    .flatMap((page) => commandsIn(page))
    .filter((each) => each.place !== 'prose' && !isTested(each))
  const listed = Object.values(NOT_RUN).flat()
  const begins = ({ text }: DocCommand, beginning: string): boolean => withoutSudo(text).startsWith(beginning)

  it('every shell command is either run by the manual’s end-to-end test or exempted with a stated reason', () => {
    const missing = untested.filter((each) => !listed.some((beginning) => begins(each, beginning)))
    expect(
      missing.map(({ page, line, text }) => `${page}:${line}: ${text}`),
      'add each to test/manual/script.ts and type it in walkthrough.test.ts, or add its beginning to test/docs/not-run.ts',
    ).toEqual([])
  })

  it('the exemption list (test/docs/not-run.ts) contains only commands that are in the manual and that the manual’s test does not run', () => {
    const stale = listed.filter((beginning) => !untested.some((each) => begins(each, beginning)))
    expect(stale, 'these are run by a test, or on no page: take them out of test/docs/not-run.ts').toEqual([])
  })

  it('every test file that the exemption list (test/docs/not-run.ts) mentions exists', () => {
    const named = Object.keys(NOT_RUN).flatMap((reason) => reason.match(/\S+\.ts\b/g) ?? [])
    expect(named.filter((path) => !existsSync(join(ROOT, path)))).toEqual([])
  })
})

describe('extracting commands from Markdown', () => {
  const found = (...lines: string[]): string[] =>
    commandsIn('page.md', `${lines.join('\n')}\n`).map(({ place, text }) => `${place}: ${text}`)

  it('strips comments and joins multi-line commands in a shell block', () => {
    const block = ['```sh', 'one # first', '# alone', "two '", "  more'", 'for a; do', '  b', 'done', '```']
    expect(found(...block)).toEqual(['block: one', "block: two '\n  more'", 'block: for a; do\n  b\ndone'])
  })

  it('reads commands after a $ prompt, and ignores YAML blocks', () => {
    const terminal = ['1. Type:', '   ```text', '   $ muster status', '   formed', '   ```']
    expect(found(...terminal, '```yaml', 'a: `b`', '```')).toEqual(['block: muster status'])
  })

  it('reads "`muster doctor`, `logs`" in a table cell as `muster doctor` and `muster logs`', () => {
    expect(
      found(
        '| `key` | [`muster app apply a.yaml`, `list`](a.md) | `muster doctor`, `logs` |',
        'Run `muster',
        'reset`.',
      ),
    ).toEqual([
      'table: muster app apply a.yaml',
      'table: muster app list',
      'table: muster doctor',
      'table: muster logs',
      'prose: muster reset',
    ])
  })

  it('throws if a test looks up a documented command by a prefix that matches no command or several commands', () => {
    expect(() => command('README.md', 'muster gone')).toThrow('README.md has 0 commands that begin with')
    expect(() => command('docs/machines.md', 'muster node')).toThrow(/has [1-9]\d* commands/)
    expect(() => fillPlaceholders('muster logs MACHINE', { NODE: 'rack-1' })).toThrow('there is no NODE in')
  })
})
