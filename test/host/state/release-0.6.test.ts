/** Reads the stored formats that are new in release 0.6.0. level-17.test.ts covers the bucket and the webhook. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readHistory } from '../../../src/features/apps/history/store.ts'
import { readReleaseRecord } from '../../../src/features/apps/release-routes.ts'
import { readRecords } from '../../../src/features/volumes/kubernetes/records.ts'
import { REACHED_MEMBERS_FILE } from '../../../src/host/state/auxiliary-files.ts'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/0.6.0')
const read = (file: string): string => readFileSync(join(FIXTURE, file), 'utf8')

/** Fakes a Kubernetes API that has only the fixture's ConfigMap. */
const apiWith = (file: string) => ({
  async request(_method: string, path: string): Promise<string> {
    expect(path).toBe(`/api/v1/namespaces/kube-system/configmaps/${JSON.parse(read(file)).metadata.name}`)
    return read(file)
  },
})

it('a plan of release 0.6.0 has a valid certificate, and a history that marks the changes of apps', async () => {
  // Any identity can verify a plan.
  const identity = join(FIXTURE, '../level-17/server/identity')
  const { plan } = await openFixtureState(join(FIXTURE, 'server'), identity)
  expect(plan.history.slice(-2)).toMatchObject([{ app: 'shop' }, { changesApps: true }])
})

it('an only server reads the members that release 0.6.0 reached before a trial boot', () => {
  expect(REACHED_MEMBERS_FILE.read(join(FIXTURE, 'server'))).toEqual(
    JSON.parse(read('server/reached-members.json')),
  )
})

it('a volume record of release 0.6.0 shows that the volume is established and has a final backup', async () => {
  const records = await readRecords({ request: async () => `{"items": [${read('volume-record.json')}]}` })
  expect(records).toMatchObject([{ claim: 'default/till', hasFinalBackup: true, isEstablished: true }])
})

it('an app history of release 0.6.0 has a version’s outcome and an open rollback', async () => {
  const { apps } = await readHistory(apiWith('app-history.json'))
  expect(apps).toMatchObject([
    { versions: [{ number: 1 }, { number: 2, outcome: 'not-ready' }], rollback: { from: 2, to: 1 } },
  ])
})

it('a site’s release record of 0.6.0 has earlier faults, an unconfirmed site, and the digest of a change that has passed', async () => {
  expect(await readReleaseRecord(apiWith('release-record.json'))).toEqual({
    'app.shop': { faultsBefore: ['machine.node-2'] },
    'site.shop-4': { unconfirmed: true },
    settings: { passed: 'b'.repeat(64) },
  })
})
