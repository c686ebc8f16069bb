import { expect, it } from 'vitest'
import { driftedFields } from '../../../src/features/apps/core/drift.ts'

const SIGN = { name: 'sign', args: ['-v'], env: [{ name: 'GREETING', value: 'hello' }], limits: { cpu: 0.5 } }
const deployment = (containers: object[], replicas = 1) => ({ spec: { replicas, containers } })
const inContainer = (fields: object) => ({ 'f:spec': { 'f:containers': { 'k:{"name":"sign"}': fields } } })
const REPLICAS = { 'f:spec': { 'f:replicas': {} } }
const ENV = inContainer({
  'f:limits': { 'f:cpu': {} },
  'f:env': { 'k:{"name":"GREETING"}': { 'f:value': {} } },
})
const HOTFIX = { ...SIGN, limits: { cpu: '500m' }, env: [{ name: 'GREETING', value: 'hotfix' }] }

it.for<[string, object, string, object, string[]]>([
  [
    'reports a variable that kubectl has set, but not a quantity that the API server has normalized',
    deployment([HOTFIX]),
    'kubectl-set',
    ENV,
    ['spec.containers.sign.env.GREETING.value'],
  ],
  [
    'reports a variable that was removed',
    deployment([{ ...SIGN, env: [] }]),
    'helm',
    {},
    ['spec.containers.sign.env.GREETING'],
  ],
  [
    'reports an argument that kubectl has added',
    deployment([{ ...SIGN, args: ['-v', '-x'] }]),
    'kubectl-edit',
    inContainer({ 'f:args': {} }),
    ['spec.containers.sign.args'],
  ],
  ['reports replicas that kubectl has scaled', deployment([SIGN], 3), 'kubectl', REPLICAS, ['spec.replicas']],
  ['ignores replicas that an autoscaler has set', deployment([SIGN], 3), 'k3s', REPLICAS, []],
  ['ignores an injected sidecar', deployment([{ name: 'proxy' }, SIGN]), 'kubectl-set', ENV, []],
])('the drift check %s', ([, live, manager, fieldsV1, fields]) => {
  const metadata = { managedFields: [{ manager, fieldsV1 }] }
  expect(driftedFields(deployment([SIGN]), { ...live, metadata })).toEqual(fields)
})
