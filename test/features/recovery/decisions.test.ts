import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { nodeId } from '../../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { lastRestore } from '../../../src/features/backups/core/last-restore.ts'
import {
  isMisdated,
  isNamedMuchNewer,
  recoveryCandidates,
} from '../../../src/features/recovery/core/earlier-clusters.ts'
import { type MergeInputs, mergeSettings } from '../../../src/features/recovery/core/merge-settings.ts'

type Some = Partial<ClusterSettings>
const setup = (configured: Some, settings: Some) => ({
  configured: { ...CLUSTER, ...configured },
  settings: { ...CLUSTER, ...settings },
  archives: [],
})
const merge = (oldFile: Some, backup: Some, newFile: Some, more: Partial<MergeInputs> = {}) =>
  mergeSettings({
    saved: setup(oldFile, backup),
    current: setup(newFile, newFile),
    unset: [],
    isInPlace: false,
    mayBeOutdated: false,
    obstacles: {},
    ...more,
  })

describe('in a disaster recovery, the cluster settings', () => {
  const [one, two] = [{ address: '192.0.2.1' }, { address: '192.0.2.2' }]

  it('take their values from the backup if the new cluster’s configuration file is unchanged or omits those settings', () => {
    expect(merge(one, two, one)).toEqual({ wanted: { ...CLUSTER, ...two }, missing: [] })
    expect(merge(one, one, {}, { unset: ['address'] }).wanted).toMatchObject(one)
    expect(merge(one, {}, one).wanted).toStrictEqual(CLUSTER)
  })

  it('are not restored from the backup where the user has configured a new value or the backup’s value is unusable', () => {
    expect(merge(one, one, two)).toMatchObject({
      wanted: two,
      missing: [{ what: 'the setting address (192.0.2.1)' }],
    })
    const { wanted, missing } = merge({}, one, {}, { obstacles: { address: 'it is in use' } })
    expect([wanted.address, missing[0]?.why]).toEqual([undefined, 'it is in use'])
  })

  it('take the k3s arguments from the backup, but keep the k3s version of the new cluster', () => {
    const k3s = plainKubernetes()
    const server = { ...k3s.server, args: ['--disable=traefik'] }
    const { wanted, missing } = merge({ k3s }, { k3s: { ...k3s, server, version: 'v1.36.3+k3s1' } }, { k3s })
    expect(wanted.k3s).toEqual({ ...k3s, server })
    expect(missing).toMatchObject([{ what: 'the setting distribution.version (v1.36.3+k3s1)' }])
  })
})

describe('after a disaster recovery, the authorized operator keys', () => {
  const keys = (...names: string[]) => ({ operators: names.map(nodeId) })

  it('exclude a key that was removed from the lost cluster, even if the configuration file still lists that key', () => {
    expect(merge(keys('stolen'), keys('anna'), keys('stolen', 'new')).wanted.operators).toEqual([
      'new',
      'anna',
    ])
  })

  it.each([
    ['the backup is not the newest', merge({}, keys('anna'), {}, { mayBeOutdated: true })],
    ['the backup is from this cluster', merge({}, keys('anna'), {}, { isInPlace: true })],
    ['that key was deleted from the configuration file', merge(keys('anna'), keys('anna'), keys())],
    ['that key is now configured as a reader key', merge({}, keys('anna'), { readers: [nodeId('anna')] })],
  ])('do not include a key that the backup lists if %s', (_, { wanted, missing }) => {
    expect(wanted.operators).toEqual([])
    expect(missing[0]?.why).toContain('`muster operator add anna`')
  })
})

// A backup is written as its cluster's letter and its hour. `b2<a2` is from a cluster that was recovered from a2.
it.each([
  ['ignores the backups of the new cluster that it runs on', 'z2 z1 a2 a1', 'a2'],
  ['ignores an abandoned replacement cluster that made only one backup', 'b1 a2 a1', 'a2'],
  [
    'prefers a cluster that was itself recovered from the original cluster’s last backup',
    'b2<a2 b1 a2 a1',
    'b2',
  ],
  [
    'offers both clusters if the original kept making backups after a copy was recovered from it',
    'b2<a1 a2 b1 a1',
    'b2 a2',
  ],
  ['prefers the cluster that used the configured network token', 'x2 x1 a2 a1', 'a2'],
  [
    'offers the newest backup of each of two equally likely clusters instead of guessing',
    'b2 b1 a2 a1',
    'b2 a2',
  ],
  [
    'offers both clusters if one with another token was recovered from the original’s last backup',
    'x2<a2 a2 a1',
    'x2 a2',
  ],
  [
    'also offers a cluster with only one backup if that backup is much newer than the rest',
    'b99 a2 a1',
    'b99 a2',
  ],
  [
    'ignores an unrelated cluster with another token, even if its backups are much newer',
    'x99 x98 a2 a1',
    'a2',
  ],
])(
  'when it chooses among the datastore backups of several clusters, disaster recovery %s',
  (_, listed, expected) => {
    const backups = listed.split(' ').map((word) => {
      const [id = '', restoredFrom] = word.split('<')
      return {
        id,
        about: {
          at: Number(id.slice(1)) * 3_600_000,
          network: id.charAt(0),
          cluster: id.charAt(0),
          isScheduled: true,
          restoredFrom,
        },
      }
    })
    expect(
      recoveryCandidates(backups, 'z', ({ about }) => about.cluster !== 'x').map(({ id }) => id),
    ).toEqual(expected.split(' '))
  },
)

it.each([
  ['is undefined if no restore was ever started', 'recovered restored', undefined],
  ['is running if its start is recorded but its end is not', 'restore restored restore', 'running'],
  ['is done if it ended before a user broke the disruption lock', 'restore restored act-broken', 'done'],
  ['is cancelled if a user broke its disruption lock midway', 'restore act-broken restored', 'cancelled'],
])('according to the cluster history, the latest datastore restore %s', (_, causes, state) => {
  const history = causes
    .split(' ')
    .map((cause, index) => ({ cause, index, term: 1, node: null, at: 0, by: null }))
  expect(lastRestore({ history, settings: CLUSTER })?.state).toBe(state)
})

it('disaster recovery treats a backup dated hours in the future as misdated, unless all backups of the same cluster are dated in the future', () => {
  const dated = (minutes: number, cluster = 'lost') => ({
    id: '',
    about: { at: minutes * 60_000, cluster, isScheduled: true },
  })
  expect(isMisdated(dated(600), [dated(600), dated(-60)], 0)).toBe(true)
  expect(isMisdated(dated(2), [dated(2), dated(-60)], 0)).toBe(false)
  expect(isMisdated(dated(600), [dated(600), dated(300), dated(0, 'new')], 0)).toBe(false)
})

it('disaster recovery recognises from the date in a backup’s name that the backup is much newer than the one being restored', () => {
  const names = ['shop-20261221-073018', 'shop-20261220-080000', 'last']
  expect(names.filter((name) => isNamedMuchNewer(name, Date.UTC(2026, 11, 20, 7)))).toEqual([names[0]])
})
