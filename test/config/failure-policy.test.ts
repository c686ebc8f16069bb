import { expect, it } from 'vitest'
import { withFailurePolicy } from '../../src/config/manifest/failure-policy.ts'
import { parseManifestValues } from '../../src/config/manifest/read-manifest.ts'

const head = (kind = 'HelmChart'): string =>
  `apiVersion: helm.cattle.io/v1\nkind: ${kind}\nmetadata: {name: till}\n`

function edit(manifest: string): string {
  const result = withFailurePolicy(Buffer.from(manifest), 'retry')
  return typeof result === 'string' ? result : result.text
}

it.for([
  ['a block map', `${head()}spec:\n  # The till.\n  chart: till\n`],
  ['Windows line endings', `---\n${head()}spec:\n  chart: till\n`.replaceAll('\n', '\r\n')],
  ['an anchored map', `${head()}spec: &spec\n  chart: till\n`],
  ['an empty policy', `${head()}spec:\n  failurePolicy:\n  chart: till\n`],
  ['the kind HelmChartConfig', `${head('HelmChartConfig')}spec: {valuesContent: 'a: 1'}`],
  ['an empty JSON map', '{"apiVersion": "helm.cattle.io/v1", "kind": "HelmChartConfig", "spec": {}}'],
  ['a List', 'kind: List\nitems:\n- {apiVersion: helm.cattle.io/v1, kind: HelmChart, spec: {chart: till}}'],
] as const)('a HelmChart with %s gets the failure policy', ([, manifest]) => {
  expect(parseManifestValues(edit(manifest))).toMatchObject([{ spec: { failurePolicy: 'retry' } }])
})

it('setting the failure policy changes no other character of a manifest', () => {
  const before = `kind: ConfigMap # first\n--- # second\n${head()}spec:\n`
  const after = '  set: {mode: 0644, id: 12345678901234567890}\n---\nkind: Secret\n'
  expect(edit(before + after)).toBe(`${before}  "failurePolicy": "retry"\n${after}`)
})

it.for([
  ['names a policy', `${head()}spec: {failurePolicy: reinstall}`],
  ['merges a policy', `${head()}x: &x {failurePolicy: abort}\nspec: {<<: *x}`],
  ['only mentions the API group', 'apiVersion: v1\nkind: Service\nspec: {name: helm.cattle.io/v1}'],
] as const)('a manifest that %s stays unchanged', ([, manifest]) => {
  expect(edit(manifest)).toBe('unchanged')
})
