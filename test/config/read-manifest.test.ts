import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { rewriteForK3s } from '../../src/config/manifest/kubernetes-yaml.ts'
import { parseManifestValues, readManifest } from '../../src/config/manifest/read-manifest.ts'

const HEAD = 'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: shop\n'
const SHOP = { apiVersion: 'v1', kind: 'ConfigMap', namespace: null, name: 'shop' }
const read = (text: string | Uint8Array) => readManifest(Buffer.from(text), 'app.yaml')
const pod = (container: string): string =>
  `apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: shop}\nspec: {template: {spec: {containers: [${container}]}}}`

const bomb = (use: (anchor: string) => string): string =>
  Array.from({ length: 40 }, (_, n) => `a${n + 1}: &a${n + 1} ${use(`*a${n}`)}`).join('\n')

describe('reading a Kubernetes manifest', () => {
  it('returns every object in the file, including the items of a List or SecretList', () => {
    const lists = `apiVersion: v1
kind: List
items:
- {apiVersion: apps/v1, kind: Deployment, metadata: {name: till, namespace: shop}}
--- # A typed list implies the kind.
{"apiVersion": "v1", "kind": "SecretList", "items": [{"metadata": {"name": "db"}}]}`
    expect(read(`---\n${HEAD}---\n# nothing\n---\n${lists}`)).toMatchObject({
      objects: [
        SHOP,
        { apiVersion: 'apps/v1', kind: 'Deployment', namespace: 'shop', name: 'till' },
        { apiVersion: 'v1', kind: 'Secret', namespace: null, name: 'db' },
      ],
      warnings: [],
    })
  })

  it.for([
    ['warns', 'at the start of the file', '', 1],
    ['warns', 'after another document', `${HEAD}---\n`, 6],
    ['does not warn', 'after a leading `---` line', '---\n', null],
    ['does not warn', 'after a comment', '# a comment\n', null],
  ])('%s that k3s may misread YAML as JSON if a document in curly braces comes %s', ([, , before, line]) => {
    expect(read(`${before}{apiVersion: v1, kind: Secret, metadata: {name: till}}`)).toMatchObject({
      warnings: line === null ? [] : [{ message: expect.stringContaining(`{ at line ${line}:`) }],
    })
  })

  it('converts UTF-16 with CRLF to UTF-8 with LF', () => {
    expect(read(Buffer.from(`\ufeff${HEAD.replaceAll('\n', '\r\n')}`, 'utf16le'))).toMatchObject({
      text: HEAD,
    })
  })

  it.for<[string, unknown]>([
    ['[wget, -O, -, a:]', ['wget', '-O', '-', 'a:']],
    ['"Today\\\'s soup"', "Today's soup"],
    ['[0644, 1_000, 0b11, 089, 1:30]', [420, 1000, 3, 89, '1:30']],
    ['{on: 1, 1.10: 2}', { true: 1, '1.1': 2 }],
    ['!!binary aGk=', 'hi'],
    ['"a\u2028b\uFEFF"', 'a\u2028b\uFEFF'],
  ])('reads %s as Kubernetes does', ([yaml, value]) => {
    const reading = read(`${HEAD}value: ${yaml}\n`)
    expect(reading.kind === 'manifest' && parseManifestValues(reading.text)).toMatchObject([{ value }])
  })

  it('rewrites a stream of JSON objects, and YAML in braces, so that k3s reads them as kubectl does', () => {
    const json = JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'shop' } }, null, 2)
    const text = rewriteForK3s(`${json}\n${json}\n---\n${json.replaceAll('"', '')}\n`)
    expect(read(text)).toMatchObject({ objects: [SHOP, SHOP, SHOP], warnings: [] })
  })

  // kubectl 1.32 accepts each of these manifests.
  it.for([
    [
      'a YAML list in square brackets whose continuation lines are not indented',
      '  finalizers: [\n  "example.org/one",\n"a/b"\n  ]\n',
    ],
    [
      'a YAML map in curly braces whose continuation lines are not indented',
      '  labels: {\na: "b\nc", d: e\n}\ndata:\n  text: |\n    "open [\n',
    ],
    [
      'multi-line quoted strings',
      `data:\n  a: "one\n  two"\n  b: >\n    it's\n  c: 'one\ntwo''s'\n  d: it's\n`,
    ],
    ['a comment with no space before its #', 'data:\n  a: "one"# two\n'],
    ['a YAML anchor that is referenced 500 times', `  labels: &l {a: b}\nmore: [${'*l, '.repeat(500)}]\n`],
    [
      'a map with repeated YAML merge keys (<<)',
      '  labels: &l {a: b}\n  annotations:\n    <<: *l\n    <<: *l\n    a: c\n',
    ],
    ['template placeholders in a block scalar', `data:\n  a: |\n    echo \${HOME} {{ .Values.a }}\n`],
    ['a Markdown code fence in a block scalar', 'data:\n  a: |\n    ```\n    5\u00a0kg\n    ```\n'],
    ['an unquoted date and time of day as ConfigMap values', 'data: {a: 2026-01-02, b: 12:30, c: "yes"}\n'],
  ])('accepts %s, without a warning', ([, rest]) => {
    expect(read(HEAD + rest)).toMatchObject({ kind: 'manifest', objects: [SHOP], warnings: [] })
  })

  it.for([
    [
      'a YAML map has the same key twice',
      `${HEAD}---\n${HEAD}  labels:\n    app: a\n    app: b\n`,
      'has the key "app" twice in one map, at line 12',
    ],
    [
      'an object sets metadata.resourceVersion',
      `${HEAD}  resourceVersion: "48213"\n`,
      'has a resourceVersion in ConfigMap shop',
    ],
    [
      'a ConfigMap value is an unquoted number',
      `${HEAD}data: {port: 80}\n`,
      'has a number for port in ConfigMap shop',
    ],
    [
      'a label value is an unquoted boolean',
      `${HEAD}  labels: {open: yes}\n`,
      'has a boolean for open in ConfigMap shop',
    ],
    [
      'the value of a container’s environment variable is an unquoted number',
      pod('{env: [{name: PORT, value: 80}]}'),
      'has a number for PORT in Deployment shop',
    ],
    [
      'an image name contains an unexpanded variable',
      pod(`{image: "shop:\${version}"}`),
      'has a template’s placeholder',
    ],
    [
      'a line is indented with a no-break space',
      `${HEAD}data:\n\u00a0 a: b\n`,
      'has a no-break space or another unusual space at line 6',
    ],
    [
      'a merge overrides an earlier key',
      `${HEAD}  <<: {name: till}\n`,
      'has << at line 5, which overrides the earlier key "name"',
    ],
    ['an unquoted URL in brackets has a query', `${HEAD}args: [http://a/?b]\n`, 'has a question mark'],
    [
      'a value is in typographic quotes',
      `${HEAD}data:\n  a: “1.10”\n`,
      'has a typographic quotation mark or dash at line 6',
    ],
    [
      'a ConfigMap contains an encrypted file',
      `${HEAD}data: {a: $ANSIBLE_VAULT;1.1;AES256}\n`,
      'has a ConfigMap that contains a file encrypted with Ansible Vault',
    ],
    ['a Pod has no name', 'apiVersion: v1\nkind: Pod\n', 'has a Pod without a name'],
  ] as const)('warns if %s', ([, text, message]) => {
    expect(read(text)).toMatchObject({
      warnings: [{ message: expect.stringContaining(`app.yaml ${message}`) }],
    })
  })

  it.for([
    [
      'an unquoted YAML value that starts with *',
      `${HEAD}data:\n  host: *.example.org\n`,
      /at line 6: a value that begins with \*/,
    ],
    ['an unclosed quote', `${HEAD}data:\n  a: "one\n  b: two\n`, /is not valid YAML at line/],
    ['wrongly indented YAML', `${HEAD}---\n${HEAD} a: b\n`, /is not valid YAML at line 10/],
    ['a Kustomization', 'apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n', /kustomize/],
    ['a kustomization.yaml without apiVersion and kind', 'resources: [app.yaml]\n', /kustomize/],
    ['a Docker Compose file', 'services: {web: {image: nginx}}\n', /is a Docker Compose file/],
    ['YAML wrapped in a Markdown code fence', `\`\`\`yaml\n${HEAD}\`\`\`\n`, /code fence at line 1/],
    ['a no-break space after `kind:`', HEAD.replace('kind: ', 'kind:\u00a0'), /no-break space .* at line 2/],
    ['an HTML page', '<!DOCTYPE html>\n<html></html>\n', /web page/],
    [
      'an unrendered Helm template',
      `${HEAD}  namespace: {{ .Release.Namespace }}\n`,
      /folder or archive.*muster app apply/,
    ],
    [
      'an unrendered {{ … }} placeholder',
      `${HEAD}  namespace: {{ site }}\n`,
      /template’s \{\{ … \}\} at line 5/,
    ],
    ['a Windows path in double quotes', `${HEAD}data: {a: "C:\\data"}\n`, /use single quotes/],
    ['a document after `...`, which Kubernetes ignores', `${HEAD}...\n${HEAD}`, /only ---/],
    [
      'an Ansible Vault value',
      `${HEAD}data:\n  a: !vault |\n    $ANSIBLE_VAULT;1.1;AES256\n    6162\n`,
      /Ansible Vault/,
    ],
    [
      'data that git-crypt has locked',
      `${HEAD}binaryData: {a: ${btoa('\0GITCRYPT\0a')}}\n`,
      /git-crypt unlock/,
    ],
    ['deeply nested lists', `${HEAD}a: ${'['.repeat(20_000)}${']'.repeat(20_000)}\n`, /nested too deeply/],
    ['a compressed file', gzipSync(HEAD), /gzip/],
    ['a YAML alias bomb', `${HEAD}a0: &a0 [x]\n${bomb((a) => `[${a}, ${a}]`)}`, /expand to more values/],
    [
      'a YAML merge bomb',
      `${HEAD}a0: &a0 {a: b}\n${bomb((a) => `{<<: [${a}, ${a}]}`)}`,
      /expand to more values/,
    ],
  ] as const)('rejects %s, and names the file in the error', ([, text, cause]) => {
    const reading = read(text)
    expect(reading).toMatchObject({ kind: 'error', message: expect.stringMatching(/^app\.yaml /) })
    expect(JSON.stringify(reading)).toMatch(cause)
  })
})

it.each([
  ['UTF-16 without a byte-order mark', Buffer.from(HEAD, 'utf16le'), 1],
  ['Latin-1', Buffer.from(`# a\n# Büro\n${HEAD}`, 'latin1'), 2],
  ['NUL bytes', Buffer.from(`# a\n\n\0\0${HEAD}`), 3],
])('a manifest with %s is refused, and the error names the line', (_, bytes, line) => {
  expect(readManifest(bytes, 'app.yaml')).toMatchObject({
    message: expect.stringContaining(`is not UTF-8 text: line ${line} `),
    hint: 'save it as UTF-8',
  })
})
