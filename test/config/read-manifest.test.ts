import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { readManifest } from '../../src/config/manifest/read-manifest.ts'

const HEAD = 'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: shop\n'
const SHOP = { apiVersion: 'v1', kind: 'ConfigMap', namespace: null, name: 'shop' }
const read = (text: string | Uint8Array) => readManifest(Buffer.from(text), 'app.yaml')
const pod = (container: string): string =>
  `apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: shop}\nspec: {template: {spec: {containers: [${container}]}}}`

const bomb = (use: (anchor: string) => string): string =>
  Array.from({ length: 40 }, (_, n) => `a${n + 1}: &a${n + 1} ${use(`*a${n}`)}`).join('\n')

describe('reading a Kubernetes manifest', () => {
  it('returns its objects, and expands lists into their items', () => {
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
    ['', 1],
    [`${HEAD}---\n`, 6],
    ['---\n', null],
    ['# a comment\n', null],
  ])(
    'warns about a YAML document in braces if and only if k3s would misread it as JSON (text before the document: %j)',
    ([before, line]) => {
      expect(read(`${before}{apiVersion: v1, kind: Secret, metadata: {name: till}}`)).toMatchObject({
        warnings: line === null ? [] : [{ message: expect.stringContaining(`{ at line ${line}:`) }],
      })
    },
  )

  it('converts UTF-16 with CRLF to UTF-8 with LF', () => {
    expect(read(Buffer.from(`\ufeff${HEAD.replaceAll('\n', '\r\n')}`, 'utf16le'))).toMatchObject({
      text: HEAD,
    })
  })

  // kubectl 1.32 reads each of these.
  it.for([
    ['a list in brackets, not indented', '  finalizers: [\n  "example.org/one",\n"a/b"\n  ]\n'],
    ['a map in braces, not indented', '  labels: {\na: "b\nc", d: e\n}\ndata:\n  text: |\n    "open [\n'],
    [
      'multi-line quoted strings',
      `data:\n  a: "one\n  two"\n  b: >\n    it's\n  c: 'one\ntwo''s'\n  d: it's\n`,
    ],
    ['a comment without a space', 'data:\n  a: "one"# two\n'],
    ['an anchor that is used often', `  labels: &l {a: b}\nmore: [${'*l, '.repeat(500)}]\n`],
    ['merged maps', '  labels: &l {a: b}\n  annotations:\n    <<: *l\n    <<: *l\n    a: c\n'],
    ['placeholders in a script', `data:\n  a: |\n    echo \${HOME} {{ .Values.a }}\n`],
    ['HTML in a value', 'data:\n  a: |\n    ```\n    5\u00a0kg\n    ```\n'],
    ['a date and a time of day', 'data: {a: 2026-01-02, b: 12:30, c: "yes"}\n'],
  ])('accepts %s', ([, rest]) => {
    expect(read(HEAD + rest)).toMatchObject({ kind: 'manifest', objects: [SHOP], warnings: [] })
  })

  it.for([
    [
      `${HEAD}---\n${HEAD}  labels:\n    app: a\n    app: b\n`,
      'has the key "app" twice in one map, at line 12',
    ],
    [`${HEAD}  resourceVersion: "48213"\n`, 'has a resourceVersion in ConfigMap shop'],
    [`${HEAD}data: {port: 80}\n`, 'has a number for port in ConfigMap shop'],
    [`${HEAD}  labels: {open: yes}\n`, 'has a boolean for open in ConfigMap shop'],
    [pod('{env: [{name: PORT, value: 80}]}'), 'has a number for PORT in Deployment shop'],
    [pod(`{image: "shop:\${version}"}`), 'has a template’s placeholder'],
    [`${HEAD}data:\n\u00a0 a: b\n`, 'has a no-break space or another unusual space at line 6'],
    ['apiVersion: v1\nkind: Pod\n', 'has a Pod without a name'],
  ] as const)('succeeds, with the warning that the file $1', ([text, message]) => {
    expect(read(text)).toMatchObject({
      warnings: [{ message: expect.stringContaining(`app.yaml ${message}`) }],
    })
  })

  it.for([
    ['an unquoted *', `${HEAD}data:\n  host: *.example.org\n`, /at line 6: a value that begins with \*/],
    ['a quote that never ends', `${HEAD}data:\n  a: "one\n  b: two\n`, /is not valid YAML at line/],
    ['a wrong indentation', `${HEAD}---\n${HEAD} a: b\n`, /is not valid YAML at line 10/],
    ['a kustomization', 'apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n', /kustomize/],
    ['a bare kustomization', 'resources: [app.yaml]\n', /kustomize/],
    ['a compose file', 'services: {web: {image: nginx}}\n', /is a Docker Compose file/],
    ['a code fence', `\`\`\`yaml\n${HEAD}\`\`\`\n`, /code fence at line 1/],
    ['a no-break space', HEAD.replace('kind: ', 'kind:\u00a0'), /no-break space .* at line 2/],
    ['a web page', '<!DOCTYPE html>\n<html></html>\n', /web page/],
    [
      'a template of Helm',
      `${HEAD}  namespace: {{ .Release.Namespace }}\n`,
      /folder or archive.*muster app apply/,
    ],
    ['a non-Helm template', `${HEAD}  namespace: {{ site }}\n`, /template’s \{\{ … \}\} at line 5/],
    ['a compressed file', gzipSync(HEAD), /gzip/],
    ['an alias bomb', `${HEAD}a0: &a0 [x]\n${bomb((a) => `[${a}, ${a}]`)}`, /more than 10000 times/],
    ['a YAML merge bomb', `${HEAD}a0: &a0 {a: b}\n${bomb((a) => `{<<: [${a}, ${a}]}`)}`, /more than 10000/],
  ] as const)('refuses %s, and names the file', ([, text, cause]) => {
    const reading = read(text)
    expect(reading).toMatchObject({ kind: 'error', message: expect.stringMatching(/^app\.yaml /) })
    expect(JSON.stringify(reading)).toMatch(cause)
  })
})
