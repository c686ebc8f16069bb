import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { configDifferenceProblems } from '../../../src/core/status/config-differs.ts'
import { makeFiles, read, TOKEN } from '../../config/config-files.ts'
import { formed, planIn } from '../harness.ts'

const files = makeFiles()
afterAll(() => files.remove())
let plan: Plan
beforeAll(async () => {
  plan = planIn((await formed({ count: 1 })).actor(0)).plan
})

const configOf = (keys: string) =>
  read([files.write('muster.yaml', `muster: {token: ${TOKEN}, ${keys}}`)], { mayBeMember: true })

function mismatches(keys: string, settings: ClusterSettings): string[] {
  const own = configOf(keys)
  return configDifferenceProblems(
    { ...own.settings, omittedKeys: own.omittedKeys },
    { ...plan, settings },
  ).flatMap(({ message }) => message.replace(/^.*?: /, '').split('; '))
}

const SUM = 'a'.repeat(64)
const LATER = `address: 192.0.2.10, admission: approve, replace_after: never, distribution: {
  version: v1.36.4+k3s1, download: {amd64: {checksum: ${SUM}}}, args: [--disable=traefik], env: {A: b},
  agent: {args: [--debug]}, registry: true, manifests: [{name: shop, checksum: ${SUM}}]}`

test('no configuration mismatch is reported for a setting that the cluster has but a machine’s configuration file omits', () => {
  expect(mismatches('', configOf(LATER).settings.cluster)).toEqual([])
})

test('the report of a mismatch between a machine’s configuration file and the cluster’s settings names each key that differs', () => {
  const keys = 'replace_after: 10m, distribution: {version: v1.36.3+k3s1, args: [], env: {A: b}}'
  expect(mismatches(keys, configOf(LATER).settings.cluster)).toEqual([
    'replace_after is 600s here, never in the cluster',
    'distribution.version is v1.36.3+k3s1 here, v1.36.4+k3s1 in the cluster',
    'different distribution.args',
  ])
})

test('a configuration mismatch is reported if a machine’s configuration file sets an optional key, such as `address`, that is unset in the cluster', () => {
  expect(mismatches(LATER, configOf('').settings.cluster)).toEqual(
    expect.arrayContaining([
      'address is 192.0.2.10 here, none in the cluster',
      'different distribution.manifests',
    ]),
  )
})

test('a missing file in a member’s `distribution.manifests` causes neither an error nor a report of a configuration mismatch', () => {
  expect(mismatches('distribution: {manifests: [gone.yaml]}', configOf(LATER).settings.cluster)).toEqual([])
})
