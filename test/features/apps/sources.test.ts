import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Context } from '../../../src/cli/framework/context.ts'
import { parseManifestValues } from '../../../src/config/manifest/read-manifest.ts'
import { parseAppSource, type SourceOptions } from '../../../src/features/apps/cli/app-source.ts'
import { loadManifest } from '../../../src/features/apps/cli/manifest-source.ts'
import { parseNamespaceName, setManifestNamespace } from '../../../src/features/apps/cli/namespace.ts'
import { readApp } from '../../../src/features/apps/cli/read-app.ts'
import { putFile, testDirectory } from '../../directories.ts'

const HEAD = 'apiVersion: v1\nkind: ConfigMap\n'
const map = (name: string): string => `${HEAD}metadata:\n  name: ${name}\n`
const json = (name: string): string =>
  JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name } })

async function read(files: Record<string, string>, paths = ['.'], options: SourceOptions = {}) {
  const root = testDirectory()
  const pathOf = (name: string): string => join(root, 'shop', name)
  for (const [name, text] of Object.entries(files)) {
    putFile(pathOf(name), text)
  }
  const notes: string[] = []
  const env = { PATH: root, MUSTER_CONFIG: join(root, 'missing.yaml') }
  const context = { io: { env }, printNote: (note: string) => notes.push(note) } as unknown as Context
  const sources = paths
    .map((path) => parseAppSource(pathOf(path), options))
    .filter((source) => !source.isChart)
  const given = await loadManifest(sources, options, context)
  return { ...given, notes, names: given.objects.map(({ name }) => name) }
}

describe('a folder passed to `app apply`', () => {
  const FILES = {
    'b.json': json('b'),
    'a.yaml': map('a').trim(),
    'c.yml': `\uFEFF---\r\n${map('c').replaceAll('\n', '\r\n')}`,
    'disabled.yaml': '---\n# kind: Secret\n',
    'README.md': 'Shop',
    'extra/d.yaml': map('d'),
  }

  it('becomes one app that consists of the manifests that `kubectl apply -f` would read there', async () => {
    const { fileName, text, notes } = await read(FILES)
    expect(parseManifestValues(text)).toEqual(['a', 'b', 'c'].map((name) => JSON.parse(json(name))))
    expect([fileName, notes]).toEqual(['shop', [expect.stringContaining('--recursive')]])
  })

  it('includes subfolders with --recursive', async () => {
    expect((await read(FILES, ['.'], { recursive: true })).names).toEqual(['a', 'b', 'c', 'd'])
  })

  it('can be combined with other files, in which case no app name is derived from the folder', async () => {
    expect(await read(FILES, ['extra', 'a.yaml'])).toMatchObject({ fileName: null, names: ['d', 'a'] })
  })

  it.for([
    ['a Helm values file', 'values.yaml', 'replicas: 2', 'values.yaml lacks apiVersion or kind'],
    [
      'a Docker Compose file',
      'compose.yaml',
      'services:\n  web: {image: shop}',
      'compose.yaml is a Docker Compose file',
    ],
    [
      'a kustomization.yaml, and neither kubectl nor kustomize is installed',
      'kustomization.yaml',
      'resources: [a.yaml]',
      'neither kubectl nor kustomize is installed',
    ],
    ['a README.md', 'README.md', 'Shop', 'contains no .yaml, .yml or .json files'],
  ] as const)('is rejected if it contains only %s', async ([, name, text, message]) => {
    await expect(read({ [name]: text })).rejects.toThrow(message)
  })
})

it('`app apply` reads a Flux Kustomization in kustomization.yaml as a plain manifest, without running kustomize', async () => {
  const text = 'apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {name: a}'
  expect(await read({ 'kustomization.yaml': text }, ['kustomization.yaml'])).toMatchObject({
    text,
    fileName: 'kustomization.yaml',
  })
})

it('`app apply` fails if one of the given manifest files is empty', async () => {
  await expect(read({ 'a.yaml': map('a'), 'b.yaml': '' }, ['a.yaml', 'b.yaml'])).rejects.toThrow('is empty')
})

it('`app apply` warns if an object in a plain manifest has the annotation `helm.sh/hook: pre-delete`', async () => {
  const { notes } = await read({ 'a.yaml': `${map('a')}  annotations: {helm.sh/hook: pre-delete}` })
  expect(notes).toEqual([expect.stringContaining('a Helm hook')])
})

it.for([
  ['git-crypt', '\0GITCRYPT\0abc'],
  ['Ansible Vault', '\uFEFF$ANSIBLE_VAULT;1.1;AES256\r\n6162\r\n'],
  ['age', '-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n'],
  ['OpenPGP', '-----BEGIN PGP MESSAGE-----\n\nhQEM\n'],
  ['OpenSSL or transcrypt', 'U2FsdGVkX1+abc\n'],
] as const)('`app apply` refuses a folder with a file that %s has encrypted', async ([tool, text]) => {
  await expect(read({ 'a.yaml': map('a'), 'b.yaml': text })).rejects.toThrow(
    `b.yaml is encrypted with ${tool}`,
  )
})

describe('the source of an app in a file such as fleet.yaml', () => {
  it.for<[string, SourceOptions, object]>([
    ['sign', {}, { form: 'folder', isChart: true }],
    ['sign', { repo: 'https://charts.example' }, { form: 'repository', chart: 'sign' }],
    ['old.tgz', {}, { form: 'folder', isChart: false }],
    ['shop/till', { version: '1.0.0' }, { form: 'file', isChart: false }],
    ['-', {}, { form: 'file' }],
    ['https://charts.example/till.tgz?key=1', {}, { form: 'url', isChart: true }],
    ['oci://registry.example/till', {}, { form: 'repository' }],
  ])('%s with the options %j has the form %j', ([word, options, form]) => {
    const directory = testDirectory()
    for (const name of ['sign/Chart.yaml', 'old.tgz/a.yaml']) putFile(join(directory, name), '')
    expect(parseAppSource(word, { ...options, directory })).toMatchObject(form)
  })

  it('cannot be a path in a repository', () => {
    const options = { repo: 'https://charts.example', directory: '.' }
    expect(() => parseAppSource('./charts/sign', options)).toThrow('with `repo`, the source must be the name')
  })
})

it('`app apply` names a missing temporary directory instead of blaming the chart', async () => {
  const path = testDirectory()
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('TMPDIR', join(path, 'missing'))
  const reading = readApp([{ form: 'folder', path, isChart: true }], {}, {} as Context)
  await expect(reading).rejects.toThrow(`the temporary directory ${path}/missing does not exist`)
})

describe('app apply --namespace', () => {
  it.for([
    ['no namespace', map('a')],
    ['JSON syntax', json('a')],
    ['flow-style YAML metadata', `${HEAD}metadata: {\nname: a}`],
    ['a YAML anchor and a comment in its metadata', `${HEAD}metadata: &shared\n    # comment\n    name: a`],
    ['a YAML anchor on its first metadata key', `${HEAD}metadata:\n  &key name: a`],
    ['a namespace key without a value', `${HEAD}metadata:\n  namespace:\n  name: a`],
    ['only a comment after its namespace key', `${map('a')}  namespace: # none`],
    ['an empty string as its namespace', `${map('a')}  namespace: ''`],
    ['the requested namespace already set', `${map('a')}  namespace: "no"`],
    ['a List of two objects', `apiVersion: v1\nkind: List\nitems:\n- ${json('a')}\n- ${json('a')}`],
  ] as const)('sets metadata.namespace, and changes no other field, in a manifest with %s', ([, text]) => {
    const expected = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'a', namespace: 'no' } }
    expect(parseManifestValues(setManifestNamespace(text, 'no').text)).toEqual(
      parseManifestValues(text).map(() => expected),
    )
  })

  it('leaves octal numbers and comments in a YAML manifest unchanged, and keeps a JSON manifest valid JSON', () => {
    expect(setManifestNamespace(`${map('a')}mode: 0644 # shop:1\n`, 'dns').text).toContain(
      'mode: 0644 # shop:1\n',
    )
    expect(JSON.parse(setManifestNamespace(json('a'), 'dns').text).metadata.namespace).toBe('dns')
  })

  it('adds no namespace to a CRD or to a cluster-scoped custom resource', () => {
    const text = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tills.shop.example}
spec: {scope: Cluster, group: shop.example, names: {kind: Till}}
---
apiVersion: shop.example/v1
kind: Till
metadata: {name: a}
`
    expect(setManifestNamespace(text, 'dns').text).toBe(text)
  })

  it('fails if an object in the manifest names a different namespace, or if the option’s value is not a valid namespace name', () => {
    expect(() => setManifestNamespace(`${map('a')}  namespace: shop`, 'dns')).toThrow(
      'ConfigMap shop/a does not match',
    )
    expect(() => parseNamespaceName('My "shop"')).toThrow('cannot be named')
  })
})
