import { describe, expect, it } from 'vitest'
import { insertNamespace, rewriteForK3s } from '../../src/config/manifest/kubernetes-yaml.ts'
import { parseManifestValues, readManifest } from '../../src/config/manifest/read-manifest.ts'

const OBJECTS = Array.from({ length: 300 }, (_, index) => ({
  apiVersion: 'v1',
  kind: 'ConfigMap',
  metadata: { name: `till-${index}`, finalizers: ['a', 'b'] },
  data: { text: `${index}\n` },
}))
const LIST = { apiVersion: 'v1', kind: 'List', items: OBJECTS }
const HEAD = 'apiVersion: v1\nkind: List\nitems:\n'

/** Each item has seven lines, and the first begins at line 4. */
const blockItems = OBJECTS.map(
  ({ metadata, data }) =>
    `- apiVersion: v1\n  kind: ConfigMap\n  metadata:\n    name: ${metadata.name} # comment\n    finalizers: [a, b]\n  data:\n    text: ${JSON.stringify(data.text)}\n`,
).join('')

const read = (text: string) => readManifest(Buffer.from(text), 'app.yaml')

describe('a List that is parsed in batches', () => {
  const forms = [
    ['as kubectl exports it', HEAD + blockItems],
    [
      'with indented items and a key after them',
      `${HEAD}${blockItems.replace(/^(?=.)/gm, '  ')}metadata: {}\n`,
    ],
    ['in brackets', `${HEAD}  ${JSON.stringify(OBJECTS)}\n`],
    ['as JSON', JSON.stringify(LIST, null, 2)],
  ]

  it.each(forms)('has all its objects in order if it is written %s', (_, text) => {
    expect(parseManifestValues(text)).toEqual(OBJECTS)
  })

  it.each(forms)('gets a namespace in every object if it is written %s', (_, text) => {
    expect(parseManifestValues(insertNamespace(text, 'shop', () => true))).toEqual(
      OBJECTS.map((object) => ({ ...object, metadata: { ...object.metadata, namespace: 'shop' } })),
    )
  })

  it('resolves an alias to the latest anchor before it, in whichever batch that is', () => {
    const items = blockItems
      .replaceAll('[a, b]', '*list')
      .replace(/(till-(0|100) .*\n.*)\*list/g, '$1&list [n$2]')
    expect(parseManifestValues(HEAD + items)).toMatchObject(
      OBJECTS.map((_, index) => ({ metadata: { finalizers: [index < 100 ? 'n0' : 'n100'] } })),
    )
  })

  it.each([0, 150, 299])('names the line of a mistake in item %i', (index) => {
    const withLine = (line: string) =>
      read(HEAD + blockItems.replace(`till-${index} # comment`, `a\n    ${line}`))
    const message = expect.stringMatching(`line ${8 + 7 * index}\\b`)

    expect(withLine('labels: @a')).toMatchObject({ kind: 'error', message })
    expect(withLine('labels: *a')).toMatchObject({ kind: 'error', message })
    expect(withLine('name: b')).toMatchObject({ warnings: [{ message }] })
  })
})

describe('the limits of a manifest', () => {
  const OBJECT = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n'
  const asJson = (data: string): string => `{"apiVersion": "v1", "kind": "ConfigMap", "data": ${data}}`
  const deepJson = asJson(`${'['.repeat(600)}${']'.repeat(600)}`)
  const repeatingYaml = `${OBJECT}data:\n${'  a: b\n'.repeat(2_000)}`

  it.each([
    ['nested brackets', `${OBJECT}data: ${'['.repeat(600)}`, 'line 4 on: it is nested too deeply'],
    ['nested dashes', `${OBJECT}data:\n${'- '.repeat(600)}a`, 'line 5 on: it is nested too deeply'],
    ['nested JSON', deepJson, 'line 1 on: it is nested too deeply'],
    ['a repeated key', repeatingYaml, 'line 1006 on: it repeats keys'],
    ['a repeated key in JSON', asJson(`{${'"a": 1,'.repeat(2_000)} "b": 1}`), 'it repeats keys'],
    [
      'a long string with many aliases',
      `${OBJECT}a: &a ${'x'.repeat(500_000)}\nb: [${'*a,'.repeat(5_000)}]`,
      'aliases',
    ],
  ])('refuse %s', (_, text, message) => {
    expect(read(rewriteForK3s(text))).toMatchObject({
      kind: 'error',
      message: expect.stringContaining(message),
    })
  })

  it('do not count the same key in different maps', () => {
    const lists = `a:\n${'- name: a\n'.repeat(1_100)}b: [${'name: a, {name: a}, '.repeat(1_100)}]\n`
    expect(read(OBJECT + lists)).toMatchObject({ kind: 'manifest' })
  })

  it('do not apply to a manifest that a cluster already has', () => {
    expect(parseManifestValues(repeatingYaml)).toMatchObject([{ data: { a: 'b' } }])
    expect(parseManifestValues(deepJson)).toMatchObject([{ kind: 'ConfigMap' }])
  })
})
