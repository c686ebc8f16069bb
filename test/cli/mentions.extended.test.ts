import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Visitor } from 'oxc-parser'
import { expect, it } from 'vitest'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { readSources, type SourceFile } from '../architecture/source.ts'
import { run } from './run.ts'

const ROOT = join(import.meta.dirname, '../..')

/** Returns a source file's comments and strings, with `…` in place of interpolated values. */
function textsOf({ program, comments }: SourceFile): string[] {
  const texts = comments.map(({ value }) => value)
  new Visitor({
    Literal: ({ value }) => void (typeof value === 'string' && texts.push(value)),
    TemplateLiteral: ({ quasis }) => void texts.push(quasis.map(({ value }) => value.cooked).join('…')),
  }).visit(program)
  return texts
}

/** Finds muster command lines in backticks, and returns them without the program name. */
const mentionsIn = (text: string): string[] =>
  [...text.matchAll(/`(?:sudo |npx )?muster ([^`]+)`/g)].map(([, line = '']) =>
    line.replace(/\s+(\* )?/g, ' '),
  )

/** Finds muster command lines in help examples and in the manual's code blocks. */
const examplesIn = (text: string): string[] =>
  [
    ...text.matchAll(/^(?: {2}|\$ |)(?:sudo |fakeroot )?muster ([a-z-][^:].*?)(?= {2,}| #| [|&>]|\)|$)/gm),
  ].map(([, line = '']) => line)

const helpExamples = (text: string): string[] => (text.includes('\nExamples:') ? examplesIn(text) : [])

const codeIn = (page: string): string =>
  [...page.matchAll(/^( *)```(\w*)\n([\s\S]*?)^\1```/gm)]
    .filter(([, , language = '']) => ['', 'sh', 'text'].includes(language))
    .map(([, , , code = '']) => code.replace(/^ +/gm, ''))
    .join('\n')

const helps = new Map<string, Promise<string>>()
/** Returns a command's help. For an unknown command, returns its group's help or an empty string. */
function helpOf(commands: readonly string[]): Promise<string> {
  const key = commands.join(' ')
  const known = helps.get(key) ?? run([...commands, '--help']).then(({ stdout }) => stdout)
  helps.set(key, known)
  return known
}

/** Returns the unknown command or flag, or null if all exist. */
async function unknownIn(mention: string): Promise<string | null> {
  // --cluster comes before the command.
  const words =
    mention
      .replace(/^--cluster \S+ /, '')
      .split(' -- ')[0]
      ?.split(' ') ?? []
  const commands: string[] = []
  for (const word of words) {
    const help = await helpOf(commands)
    if (!/^[a-z][a-z-]*$/.test(word) || !/^(Commands|.* commands):$/m.test(help)) break
    if (!(await helpOf([...commands, word])).startsWith(`Usage: muster ${[...commands, word].join(' ')} `))
      return word
    commands.push(word)
  }
  // The arguments of `muster kubectl` belong to kubectl.
  if (commands[0] === 'kubectl') return null
  const help = await helpOf(commands)
  // These keys accept k3s arguments as values.
  const own = words.findIndex((word) => /^distribution\.(agent\.)?args$/.test(word))
  const flags = (own < 0 ? words : words.toSpliced(own + 1, 1)).flatMap(
    (word) => /^--[a-z0-9-]+/.exec(word) ?? [],
  )
  return flags.find((flag) => !new RegExp(`(^|\\s)${flag}\\b(?!-)`, 'm').test(help)) ?? null
}

it('every muster command and flag mentioned in the source or the manual exists', async () => {
  const documents = ['README.md', ...globSync(['docs/*.md', 'config/**/*.yaml'], { cwd: ROOT })]
  const told = [
    ...readSources(ROOT, ['src']).map((source) => ({ path: source.path, texts: textsOf(source) })),
    ...documents.map((path) => ({ path, texts: [readFileSync(join(ROOT, path), 'utf8')] })),
  ]
  const errors: string[] = []
  let count = 0
  for (const { path, texts } of told) {
    const examples = texts.flatMap((text) =>
      path.endsWith('.md') ? examplesIn(codeIn(text)) : helpExamples(text),
    )
    for (const mention of [...texts.flatMap(mentionsIn), ...examples]) {
      count += 1
      const unknown = await unknownIn(mention)
      if (unknown !== null) errors.push(`${path}: \`muster ${mention}\`: there is no ${unknown}`)
    }
  }
  expect(errors).toEqual([])
  expect(count).toBeGreaterThan(100)
})

it.each([
  ['reports the unknown command in', 'surgeon', 'surgeon'],
  ['reports the unknown subcommand in', 'rollout stop', 'stop'],
  ['reports the misspelt flag in', 'status --wiat ready', '--wiat'],
  ['reports the misspelt flag in', 'node approve NODE --serve', '--serve'],
  ['accepts', 'node approve rack --server', null],
  ['accepts', 'run -- reboot --force', null],
  ['accepts', 'rollout …', null],
])('the check of CLI examples in the docs %s `muster %s`', async (_, mention, unknown) => {
  expect(await unknownIn(mention)).toBe(unknown)
})

const KEYS = musterKeys().map((key) => `muster.${key}.`)
const isKey = (name: string): boolean =>
  KEYS.some((key) => key.startsWith(`${name}.`) || `${name}.`.startsWith(key))

/** Only keys below an existing section are checked, because names such as `muster.service` are file names. */
const unknownKeysIn = (text: string): string[] =>
  [...text.matchAll(/\b(muster\.\w+)(?:\.\w+)+/g)].flatMap(([name, top = '']) =>
    isKey(top) && !isKey(name) ? [name] : [],
  )

it('every nested configuration key mentioned in the source or the manual exists', () => {
  const paths = globSync(['src/**/*.ts', 'README.md', 'docs/*.md'], { cwd: ROOT })
  const errors = paths.flatMap((path) =>
    unknownKeysIn(readFileSync(join(ROOT, path), 'utf8')).map((key) => `${path}: there is no ${key}`),
  )
  expect(errors).toEqual([])
  expect(unknownKeysIn('set muster.vpn.range or muster.vpn.cidr in muster.told.yaml')).toEqual([
    'muster.vpn.range',
  ])
})
