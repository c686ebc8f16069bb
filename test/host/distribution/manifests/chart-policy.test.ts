import { expect, it } from 'vitest'
import type { StatusDocument } from '../../../../src/core/status/status.ts'
import { chooseChartPolicy } from '../../../../src/host/distribution/manifests/chart-policy.ts'

const SELF = { id: 'self', role: 'server', distributionVersion: 'v1.36.5+k3s1' }

it.for([
  ['retry', 'is like this one', {}],
  ['retry', 'is unreachable', { distributionVersion: undefined }],
  ['retry', 'is an old agent', { role: 'agent', distributionVersion: 'v1.35.1+k3s1' }],
  ['abort', 'is a server with an older k3s', { distributionVersion: 'v1.35.1+k3s1' }],
] as const)('the policy for HelmCharts is %s if the other machine %s', ([policy, , other]) => {
  const status = { self: SELF, nodes: [SELF, { ...SELF, id: 'other', ...other }] }
  expect(chooseChartPolicy(status as unknown as StatusDocument)).toBe(policy)
})

it('the policy for HelmCharts is unknown until a server reports its k3s version', () => {
  const status = { self: SELF, nodes: [{ ...SELF, distributionVersion: undefined }] }
  expect(chooseChartPolicy(status as unknown as StatusDocument)).toBe('unknown')
})
