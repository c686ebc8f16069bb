/** Reads what a cluster of release 0.10.0 has stored. test/e2e/released-data.test.ts restores its volume backups. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readPlacements } from '../../../src/features/volumes/kubernetes/placements.ts'
import { readRecords } from '../../../src/features/volumes/kubernetes/records.ts'
import { PlacementFiles } from '../../../src/features/volumes/placement/placement-files.ts'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/0.10.0')
const CLUSTER = '56b3f9a131d5f0528bfc67811204b5624c860f298b82a858f8eae6542c01699f'

const read = (name: string): string => readFileSync(join(FIXTURE, name), 'utf8')
const apiWith = (name: string) => ({ request: async () => `{"items": [${read(name)}]}` })

it('a plan of release 0.10.0 has a valid certificate', async () => {
  const { plan } = await openFixtureState(join(FIXTURE, 'node-2'))
  expect(plan).toMatchObject({ level: 19, voters: { length: 3 } })
})

it('a volume record of release 0.10.0 keeps all its fields, including the two servers that store the backup', async () => {
  const stored: object = JSON.parse(JSON.parse(read('volume-record.json')).data.record)
  const records = await readRecords(apiWith('volume-record.json'))
  expect(records).toMatchObject([stored])
  expect(records).toMatchObject([{ storedOn: { servers: { length: 2 } }, secondCopy: { place: 'node-2' } }])
})

it('the placement of a volume that release 0.10.0 has moved is read from the disk and from Kubernetes', async () => {
  const placement = {
    claim: 'default/till',
    machine: 'node-2',
    former: [{ machine: 'node-1' }],
    generation: 3,
  }
  expect(new PlacementFiles(join(FIXTURE, 'node-2/volumes/placements')).all()).toMatchObject([placement])

  const placements = await readPlacements(apiWith('volume-placement.json'), CLUSTER)
  expect(placements.get('default/till')).toMatchObject({ placement, isRepairing: false })
})
