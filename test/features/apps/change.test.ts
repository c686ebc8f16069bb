import { describe, expect, it } from 'vitest'
import { extraValuesFiles } from '../../../src/config/manifest/chart-archive.ts'
import { chartManifest, chartOfManifest } from '../../../src/config/manifest/chart-manifest.ts'
import type { AppObject, AppReport } from '../../../src/features/apps/app-report.ts'
import { refuseMistakenName } from '../../../src/features/apps/cli/app-name.ts'
import {
  neutralValues,
  packChart,
  unreadValuesFiles,
} from '../../../src/features/apps/cli/charts/chart-files.ts'
import { setManifestNamespace, withEffectiveNamespace } from '../../../src/features/apps/cli/namespace.ts'

describe('given a manifest file that is named like an existing app, `muster app apply`', () => {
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
        { name: 'live', installedApp: old, otherApps: [], hasLeftovers: false, archives: [] },
        { text: '', summary: '', objects: objectsOf(wanted) },
      )
  }

  it.for<[string, string, string, string?]>([
    ['the file and the app share only a Namespace', 'Namespace/live PVC/shop', 'Namespace/live PVC/blog'],
    ['the file would replace the app’s only PVC', 'Deployment/web PVC/shop', 'Deployment/web PVC/blog'],
    [
      'the file shares only a Secret with the app and has no workload',
      'Secret/key Deployment/db PVC/db',
      'Secret/key ConfigMap/hours',
    ],
    ['the file and the app share only a Secret', 'Secret/pull PVC/shop', 'Secret/pull Deployment/blog'],
    ['the file and the app share only a PVC', 'PVC/data Deployment/shop', 'PVC/data Deployment/blog'],
    [
      'the file keeps only one of the app’s two Deployments and drops the PVC',
      'Deployment/redis Deployment/shop PVC/shop',
      'Deployment/redis Deployment/blog',
    ],
    [
      'the file shares no object with the app, even if the app failed to apply',
      'Deployment/shop PVC/shop',
      'Deployment/blog',
      'no matches for kind "Ingres"',
    ],
  ])('refuses to overwrite the app if %s', ([, ...given]) => {
    expect(check(...given)).toThrow('already exists')
  })

  it.for<[string, string, string, string?]>([
    ['only adds a Deployment', 'Namespace/live', 'Namespace/live Deployment/shop'],
    ['only drops a PVC', 'Deployment/shop PVC/old', 'Deployment/shop'],
    ['changes only a workload’s kind', 'Service/shop Deployment/shop', 'Service/shop StatefulSet/shop'],
    ['fixes an invalid object name', 'ConfigMap/Hours', 'ConfigMap/hours', 'metadata.name: Invalid value'],
  ])('treats the file as an update of the app if the file %s', ([, ...given]) => {
    expect(check(...given)).not.toThrow()
  })
})

it('`app apply --namespace` adds no namespace to objects whose kind the cluster reports as cluster-scoped', () => {
  const kinds = [{ apiVersion: 'example.org/v1', kind: 'ClusterIssuer', namespaced: false }]
  const text = 'apiVersion: example.org/v1\nkind: ClusterIssuer\nmetadata: {name: acme, namespace: other}\n'
  expect(setManifestNamespace(text, 'web', kinds).text).toBe(text)
  expect(
    withEffectiveNamespace(
      { group: 'example.org', kind: 'ClusterIssuer', name: 'acme', namespace: 'web' },
      kinds,
    ).namespace,
  ).toBeNull()
})

describe('when it prepares a Helm chart for upload, muster', () => {
  const filesOf = (files: Record<string, string>) =>
    Object.entries(files).map(([path, text]) => ({
      path,
      body: Buffer.from(text),
      header: { name: `till/${path}`, size: text.length },
    }))

  it.for<[string, string, string[]]>([
    ['omits all values files except values.yaml', 'kind: Pod', ['values-live.yaml', 'sites/rome.yml']],
    ['omits the unreferenced file values-live.yaml', 'tpl .Values.config .', ['values-live.yaml']],
    ['omits values-live.yaml but keeps sites/rome.yml', '.Files.Glob "sites/*"', ['values-live.yaml']],
    ['keeps every values file', '.Files.Get (printf "values-%s.yaml" .Values.site)', []],
  ])('%s if the chart’s only template is `%s`', ([, template, omitted]) => {
    const others = [
      'values.yaml',
      'values-live.yaml',
      'sites/rome.yml',
      'charts/db/values.yaml',
      'crds/secret.yaml',
    ]
    expect(
      unreadValuesFiles(
        filesOf({
          'templates/a.yaml': template,
          ...Object.fromEntries(others.map((path) => [path, 'a: 1'])),
        }),
        [],
      ),
    ).toEqual(omitted)
  })

  it('detects values-live.yaml, but not the default values.yaml, as an additional values file in the chart archive', async () => {
    const files = filesOf({ 'values.yaml': 'a', 'values-live.yaml': 'a', 'templates/secret.yaml': 'a' })
    expect(extraValuesFiles(await packChart(files))).toEqual(['values-live.yaml'])
  })

  it.for([
    ['contains a nested map', '---\nport: 80\nimage: {tag: 1}', '"image": {}\n'],
    ['contains only a boolean', 'debug: no', '"debug": false\n'],
    ['contains only a comment', '# none', '"global": {}\n'],
  ] as const)(
    'generates placeholder values that change none of the chart’s defaults if values.yaml %s',
    async ([, defaults, neutral]) => {
      expect(await neutralValues(await packChart(filesOf({ 'values.yaml': defaults })))).toBe(neutral)
    },
  )

  it.for([
    ['an archive', Buffer.from('archive')],
    ['a repository', { chart: 'till', repo: 'http://charts.example', version: '1.0.0', plainHTTP: true }],
  ] as const)(
    'writes a HelmChart manifest that preserves the source, values and timeout of a chart from %s',
    ([, source]) => {
      const chart = { source, values: ['a: 1', 'b: 2'], timeout: '9ms' }
      expect(chartOfManifest('till', chartManifest('till', 'shop', chart, 'again'))).toEqual({
        ...chart,
        namespace: 'shop',
      })
    },
  )
})
