import { describe, expect, it } from 'vitest'
import {
  chartManifest,
  chartOfManifest,
  extraValuesFiles,
} from '../../../src/config/manifest/chart-manifest.ts'
import type { AppObject, AppReport } from '../../../src/features/apps/app-report.ts'
import { refuseMistakenName } from '../../../src/features/apps/cli/app-name.ts'
import { neutralValues, packChart, unreadValues } from '../../../src/features/apps/cli/charts/chart-files.ts'
import { inNamespace, scoped } from '../../../src/features/apps/cli/namespace.ts'

describe('`app apply` of a file with the same name as an existing app', () => {
  const objectsOf = (list: string): AppObject[] =>
    list.split(' ').map((word) => {
      const [kind = '', name = ''] = word.replace('PVC', 'PersistentVolumeClaim').split('/')
      return { group: '', kind, name, namespace: 'live' }
    })
  const check = (stored: string, wanted: string, reason: string | null = null) => {
    const old: AppReport = {
      name: 'live',
      sha256: '',
      state: reason ? 'refused' : 'applied',
      reason,
      objects: objectsOf(stored),
    }
    return () =>
      refuseMistakenName(
        { name: 'live', old, others: [], hasLeftovers: false, archives: [] },
        { text: '', summary: '', objects: objectsOf(wanted) },
      )
  }

  it.for<[string, string, string?]>([
    ['Namespace/live PVC/shop', 'Namespace/live PVC/blog'],
    ['Deployment/web PVC/shop', 'Deployment/web PVC/blog'],
    ['Secret/key Deployment/db PVC/db', 'Secret/key ConfigMap/hours'],
    ['Secret/pull PVC/shop', 'Secret/pull Deployment/blog'],
    ['PVC/data Deployment/shop', 'PVC/data Deployment/blog'],
    ['Deployment/redis Deployment/shop PVC/shop', 'Deployment/redis Deployment/blog'],
    ['Deployment/shop PVC/shop', 'Deployment/blog', 'no matches for kind "Ingres"'],
  ])(
    'is refused as a name clash with an unrelated app if the app has the objects [%s] and the file has [%s]',
    (given) => {
      expect(check(...given)).toThrow('already exists')
    },
  )

  it.for<[string, string, string?]>([
    ['Namespace/live', 'Namespace/live Deployment/shop'],
    ['Deployment/shop PVC/old', 'Deployment/shop'],
    ['Service/shop Deployment/shop', 'Service/shop StatefulSet/shop'],
    ['ConfigMap/Hours', 'ConfigMap/hours', 'metadata.name: Invalid value'],
  ])('is accepted as an update if the existing app has the objects [%s] and the file has [%s]', (given) => {
    expect(check(...given)).not.toThrow()
  })
})

it('`app apply --namespace` adds no namespace to objects whose kind the cluster reports as cluster-scoped', () => {
  const kinds = [{ apiVersion: 'example.org/v1', kind: 'ClusterIssuer', namespaced: false }]
  const text = 'apiVersion: example.org/v1\nkind: ClusterIssuer\nmetadata: {name: acme, namespace: other}\n'
  expect(inNamespace(text, 'web', kinds).text).toBe(text)
  expect(
    scoped({ group: 'example.org', kind: 'ClusterIssuer', name: 'acme', namespace: 'web' }, kinds).namespace,
  ).toBeNull()
})

describe('a Helm chart', () => {
  const filesOf = (files: Record<string, string>) =>
    Object.entries(files).map(([path, text]) => ({
      path,
      body: Buffer.from(text),
      header: { name: `till/${path}`, size: text.length },
    }))

  it.for<[string, string, string[]]>([
    ['without its extra values files', 'kind: Pod', ['values-live.yaml', 'sites/rome.yml']],
    ['without the unused values-live.yaml', 'tpl .Values.config .', ['values-live.yaml']],
    ['without the unused values-live.yaml', '.Files.Glob "sites/*"', ['values-live.yaml']],
    ['with all of its extra values files', '.Files.Get (printf "values-%s.yaml" .Values.site)', []],
  ])('is uploaded %s if its only template is `%s`', ([, template, omitted]) => {
    const others = [
      'values.yaml',
      'values-live.yaml',
      'sites/rome.yml',
      'charts/db/values.yaml',
      'crds/secret.yaml',
    ]
    expect(
      unreadValues(
        filesOf({
          'templates/a.yaml': template,
          ...Object.fromEntries(others.map((path) => [path, 'a: 1'])),
        }),
        [],
      ),
    ).toEqual(omitted)
  })

  it('archive is scanned for extra values files, and the scan finds values-live.yaml but ignores the default values.yaml', async () => {
    const files = filesOf({ 'values.yaml': 'a', 'values-live.yaml': 'a', 'templates/secret.yaml': 'a' })
    expect(extraValuesFiles(await packChart(files))).toEqual(['values-live.yaml'])
  })

  it.for([
    ['contains a nested map', '---\nport: 80\nimage: {tag: 1}', '"image": {}\n'],
    ['contains only a boolean', 'debug: no', '"debug": false\n'],
    ['has no values', '# none', '"global": {}\n'],
  ] as const)(
    'gets a no-op override, so that Helm does not reuse earlier values, if its values.yaml %s',
    async ([, defaults, neutral]) => {
      expect(await neutralValues(await packChart(filesOf({ 'values.yaml': defaults })))).toBe(neutral)
    },
  )

  it.for([
    Buffer.from('archive'),
    { chart: 'till', repo: 'http://charts.example', version: '1.0.0', plainHTTP: true },
  ])(
    'keeps its source, values and timeout when it is written to a HelmChart manifest and read back (sample chart %$)',
    (source) => {
      const chart = { source, values: ['a: 1', 'b: 2'], timeout: '9ms' }
      expect(chartOfManifest('till', chartManifest('till', 'shop', chart, 'again'))).toEqual({
        ...chart,
        namespace: 'shop',
      })
    },
  )
})
