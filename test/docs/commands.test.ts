import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { allPages, command, commandsIn, type DocCommand, filled } from '../../lab/manual/pages.ts'
import { SCENARIO } from '../boot/end-to-end-script.ts'
import { PLAYED } from '../manual/script.ts'
import { NOT_RUN } from './not-run.ts'

const ROOT = join(import.meta.dirname, '../..')

const withoutSudo = (text: string): string => text.replace(/^sudo /, '')
const PLAYED_TEXTS = [...PLAYED, ...Object.values(SCENARIO)]
  .flatMap(({ text }) => [text, ...text.split(' && ')])
  .map(withoutSudo)

/** A table may give only the beginning of a command, and words in capitals for its arguments. */
function isPlayed({ text, place }: DocCommand): boolean {
  if (place === 'block') return PLAYED_TEXTS.includes(withoutSudo(text))
  const words = withoutSudo(text).split(' ')
  return PLAYED_TEXTS.map((played) => played.split(' ')).some((played) =>
    words.every((word, i) => word === played[i] || (/^[A-Z]+$/.test(word) && i < played.length)),
  )
}

describe('the commands in the code blocks and tables of the pages', () => {
  const unplayed = allPages()
    .flatMap((page) => commandsIn(page))
    .filter((each) => each.place !== 'prose' && !isPlayed(each))
  const listed = Object.values(NOT_RUN).flat()
  const begins = ({ text }: DocCommand, beginning: string): boolean => withoutSudo(text).startsWith(beginning)

  it('are played by the manual’s end-to-end test, or listed with a reason', () => {
    const missing = unplayed.filter((each) => !listed.some((beginning) => begins(each, beginning)))
    expect(
      missing.map(({ page, line, text }) => `${page}:${line}: ${text}`),
      'add each to test/manual/script.ts and type it in walkthrough.test.ts, or add its beginning to test/docs/not-run.ts',
    ).toEqual([])
  })

  it('include all that are listed', () => {
    const stale = listed.filter((beginning) => !unplayed.some((each) => begins(each, beginning)))
    expect(stale, 'these are played, or on no page: take them out of test/docs/not-run.ts').toEqual([])
  })

  it('are listed with tests that exist', () => {
    const named = Object.keys(NOT_RUN).flatMap((reason) => reason.match(/\S+\.ts\b/g) ?? [])
    expect(named.filter((path) => !existsSync(join(ROOT, path)))).toEqual([])
  })
})

describe('reading a page', () => {
  const found = (...lines: string[]): string[] =>
    commandsIn('page.md', `${lines.join('\n')}\n`).map(({ place, text }) => `${place}: ${text}`)

  it('takes the commands of a block without comments, also those of several lines', () => {
    const block = ['```sh', 'one # first', '# alone', "two '", "  more'", 'for a; do', '  b', 'done', '```']
    expect(found(...block)).toEqual(['block: one', "block: two '\n  more'", 'block: for a; do\n  b\ndone'])
  })

  it('takes what follows the prompt in an indented block, and nothing of a file', () => {
    const terminal = ['1. Type:', '   ```text', '   $ muster status', '   formed', '   ```']
    expect(found(...terminal, '```yaml', 'a: `b`', '```')).toEqual(['block: muster status'])
  })

  it('takes the verbs of a table, also the abbreviated ones', () => {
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

  it('fails where a command or a placeholder is gone, or a beginning fits several', () => {
    expect(() => command('README.md', 'muster gone')).toThrow('README.md has 0 commands that begin with')
    expect(() => command('docs/getting-started.md', 'muster node')).toThrow('and a test wants one')
    expect(() => filled('muster logs MACHINE', { NODE: 'rack-1' })).toThrow('there is no NODE in')
  })
})
