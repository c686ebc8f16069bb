/** Compares muster's YAML parser with the real Helm and kubectl, on seeded documents with random typos. */
import { execFileSync, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { yamlDocuments } from '../../src/config/manifest/kubernetes-yaml.ts'
import { parseManifestValues, readManifest } from '../../src/config/manifest/read-manifest.ts'
import { putFile, testDirectory } from '../directories.ts'
import { leaveOut } from '../left-out.ts'

const TOOLS = process.env.APP_TOOLS ?? ''
const DOCUMENTS = process.env.TEST_LONG ? 30_000 : 2_000
const MANIFESTS = 300

const WORDS = [
  ...'a|two words|-|-O|--|a:b|a:|:a|?a|a#b|http://a/b?c=d|it\'s|say "hi"|é😀|=|<<|a,b|a]|%a|a - b|\\n'.split(
    '|',
  ),
  ...'~ null NULL nULL y N yes No on OFF oN true False tRue'.split(' '),
  ...'0 -0 +7 0644 089 0o17 0x1F 0X1f -0x1 0b101 2_000 _1 8__ 1e3 1E+3 1. .5 -.5 ._5 1.10 1e400 0.00001'.split(
    ' ',
  ),
  ...'12:30 1.2.3 2026-01-02 2026-01-02T03:04:05Z 9223372036854775808 0x10000000000000000 12345678.9'.split(
    ' ',
  ),
]
const QUOTED = [
  ...[
    '""',
    "''",
    '"yes"',
    "'it''s'",
    '"Today\\\'s"',
    '"\\\\\'"',
    '"\\t\\x41\\u00e9\\e\\ \\_\\N\\0"',
    '"a # b"',
  ],
  ...['"a\nb"', "'a \n\n  b'", '"a\\\n b"', '"a\n\tb"', '"a\u2028b"', '"a\u0085b"', '"a\uFEFFb"'],
]
const TAGGED = [
  '!!str 2',
  '!!int "3"',
  '!!float 4',
  '!!bool yes',
  '!!null ~',
  '!!binary aGk=',
  '!own 5',
  '! 6',
]
const TYPOS = [...' \t\n-:,?#"\'[]{}|>', '\n ', '\n\n', ': ', '- ', ' #c', '&x ', '*x', '']

const scalar = fc.oneof(
  { arbitrary: fc.constantFrom(...WORDS), weight: 4 },
  { arbitrary: fc.constantFrom(...QUOTED), weight: 2 },
  { arbitrary: fc.constantFrom(...TAGGED, '*x', '*m', '&x b', ''), weight: 1 },
)
const key = fc.oneof(
  { arbitrary: fc.constantFrom('a', 'b', 'c', '"d"', '*x'), weight: 3 },
  { arbitrary: scalar, weight: 1 },
)
const few = <T>(item: fc.Arbitrary<T>): fc.Arbitrary<T[]> => fc.array(item, { minLength: 1, maxLength: 3 })

function flow(depth: number): fc.Arbitrary<string> {
  if (depth === 0) return scalar
  const item = fc.oneof(scalar, flow(depth - 1))
  const pair = fc.tuple(key, fc.constantFrom(': ', ': ', ':', ' : '), item).map((parts) => parts.join(''))
  const comma = fc.constantFrom(', ', ',', ',\n', ', # c\n  ', '\n\t,')
  return fc
    .tuple(fc.constantFrom('[]', '{}'), few(fc.oneof(item, pair)), comma, fc.constantFrom('', '', '\n', ','))
    .map(([[open, close], items, between, end]) => `${open}${items.join(between)}${end}${close}`)
}

const blockScalar = fc
  .tuple(
    fc.constantFrom('|', '>', '|-', '>+', '|+', '|2', '>1-', '| # c', '|#c', '\n|'),
    few(fc.constantFrom('  a', '  b: "c', '    [d', '', '  ', '    ', '  \te', '  # f', ' # g')),
  )
  .map(([header, lines]) => [header, ...lines].join('\n'))

function block(depth: number): fc.Arbitrary<string> {
  const leaf = fc
    .oneof(scalar, flow(2), blockScalar, fc.constant('a\n  "b\n\n  - c'))
    .map((text) => ` ${text}`)
  const indent = fc.constantFrom('\n  ', '\n  ', '\n ', '\n')
  const nested = (): fc.Arbitrary<string> =>
    fc.tuple(indent, block(depth - 1)).map(([start, text]) => `\n${text}`.replaceAll('\n', start))
  const value = depth === 0 ? leaf : fc.oneof(leaf, nested())
  const pair = fc.tuple(key, value).map(([name, text]) => `${name}:${text}`)
  const other = fc.constantFrom('<<: *m', '<<: [*m, {a: 2, e: 3}]', '? a\n: b', '# c', 'a:\tb\t# c')
  const map = few(fc.oneof({ arbitrary: pair, weight: 4 }, { arbitrary: other, weight: 1 }))
  return fc.oneof(map, few(value.map((text) => `-${text}`))).map((lines) => lines.join('\n'))
}

const typo = fc.tuple(fc.nat(1_000), fc.constantFrom(...TYPOS), fc.nat(1))
const document = fc.tuple(block(2), fc.array(typo, { maxLength: 2 })).map(([text, typos]) => {
  const characters = [...`  ${text.replaceAll('\n', '\n  ')}`]
  for (const [at, typed, deleted] of typos) characters.splice(at % characters.length, deleted, typed)
  return `anchors: [&x x, &m {a: 1, b: 1}]\nspec:\n${characters.join('')}\n`
})

/** Returns what Helm makes of each document, or null if it rejects the document. `fromYaml` is its parser for values. */
function readByHelm(texts: readonly string[]): unknown[] {
  const chart = testDirectory()
  putFile(join(chart, 'Chart.yaml'), 'apiVersion: v2\nname: yaml\nversion: 1.0.0\n')
  putFile(join(chart, 'texts.txt'), texts.map((text) => Buffer.from(text).toString('base64')).join(' '))
  putFile(
    join(chart, 'templates/values.yaml'),
    '{{ range splitList " " (.Files.Get "texts.txt") }}\n# = {{ b64dec . | fromYaml | toJson | b64enc }}{{ end }}\nkind: Result',
  )
  const output = execFileSync(join(TOOLS, 'helm'), ['template', chart], {
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
  })
  const values = [...output.matchAll(/^# = (.*)/gm)].map(([, json = '']) =>
    JSON.parse(Buffer.from(json, 'base64').toString()),
  )
  expect(values).toHaveLength(texts.length)
  return values.map((value) => ('Error' in value ? null : value))
}

/** Returns the objects that kubectl reads from a manifest. */
function readByKubectl(manifest: string): unknown[] {
  const args = ['label', '--local', '--filename=-', '--output=json', 'unused-']
  const options = {
    input: manifest,
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
    env: { KUBECONFIG: '/dev/null' },
  } as const
  const { stdout, stderr } = spawnSync(join(TOOLS, 'kubectl'), args, options)
  expect(stderr).toBe('')
  return stdout.match(/^\{$[\s\S]*?^\}$/gm)?.map((json) => JSON.parse(json)) ?? []
}

const asJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value))

async function differentialTests(): Promise<void> {
  const texts = await fc.sample(document, { numRuns: DOCUMENTS })

  it('reads every values file that Helm accepts, with the same meaning', () => {
    const accepted = readByHelm(texts).flatMap((helm, index) =>
      helm === null ? [] : { helm, text: texts[index] ?? '' },
    )
    const differences = accepted.flatMap(({ helm, text }) => {
      const [read] = yamlDocuments(text)
      const muster = read !== undefined && 'value' in read ? asJson(read.value) : read
      return isDeepStrictEqual(muster, asJson(helm)) ? [] : { text, helm, muster }
    })
    expect(accepted.length).toBeGreaterThan(DOCUMENTS / 10)
    expect(differences.toSorted((a, b) => a.text.length - b.text.length).slice(0, 5)).toEqual([])
  })

  it('reads a manifest that kubectl accepts, and gives the cluster a text with the same meaning', () => {
    const accepted = readByHelm(texts).flatMap((value, index) => (value === null ? [] : (texts[index] ?? [])))
    const manifest = accepted
      .slice(0, MANIFESTS)
      .map((text) => `apiVersion: example.org/v1\nkind: Sample\nmetadata: {name: a, labels: {a: b}}\n${text}`)
      .join('--- # next\n')
    const reading = readManifest(Buffer.from(manifest), 'the samples')
    if (reading.kind === 'error') throw new Error(reading.message)
    const objects = asJson(readByKubectl(manifest))
    expect(asJson(parseManifestValues(reading.text))).toEqual(objects)
    expect(asJson(readByKubectl(reading.text))).toEqual(objects)
  })
}

if (TOOLS === '') leaveOut('the comparison with the YAML parsers of Helm and kubectl', 'APP_TOOLS')
else describe('muster', differentialTests)
