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

  it('come from the backup if the configuration file is unchanged or does not set them', () => {
    expect(merge(one, two, one)).toEqual({ wanted: { ...CLUSTER, ...two }, missing: [] })
    expect(merge(one, one, {}, { unset: ['address'] }).wanted).toMatchObject(one)
    expect(merge(one, {}, one).wanted).toStrictEqual(CLUSTER)
  })

  it('keep a value that was chosen for the new cluster, or that cannot be restored, and say why', () => {
    expect(merge(one, one, two)).toMatchObject({
      wanted: two,
      missing: [{ what: 'the setting address (192.0.2.1)' }],
    })
    const { wanted, missing } = merge({}, one, {}, { obstacles: { address: 'it is in use' } })
    expect([wanted.address, missing[0]?.why]).toEqual([undefined, 'it is in use'])
  })

  it('include the arguments of k3s, but not its version', () => {
    const k3s = plainKubernetes()
    const server = { ...k3s.server, args: ['--disable=traefik'] }
    const { wanted, missing } = merge({ k3s }, { k3s: { ...k3s, server, version: 'v1.36.3+k3s1' } }, { k3s })
    expect(wanted.k3s).toEqual({ ...k3s, server })
    expect(missing).toMatchObject([{ what: 'the setting distribution.version (v1.36.3+k3s1)' }])
  })
})

describe('in a disaster recovery, the operator keys', () => {
  const keys = (...names: string[]) => ({ operators: names.map(nodeId) })

  it('exclude a key that the lost cluster had removed, even if the configuration lists it, and include a new key', () => {
    expect(merge(keys('stolen'), keys('anna'), keys('stolen', 'new')).wanted.operators).toEqual([
      'new',
      'anna',
    ])
  })

  it.each([
    ['the backup is not the newest', merge({}, keys('anna'), {}, { mayBeOutdated: true })],
    ['the backup is from this cluster', merge({}, keys('anna'), {}, { isInPlace: true })],
    ['it was deleted from the configuration file', merge(keys('anna'), keys('anna'), keys())],
    ['it is now read-only', merge({}, keys('anna'), { readers: [nodeId('anna')] })],
  ])('do not get a key back from the backup if %s', (_, { wanted, missing }) => {
    expect(wanted.operators).toEqual([])
    expect(missing[0]?.why).toContain('`muster operator add anna`')
  })
})

// A backup is written as its cluster's letter and its hour. `b2<a2` is from a cluster that was recovered from a2.
it.each([
  ['ignores the new cluster', 'z2 z1 a2 a1', 'a2'],
  ['ignores a replacement that was never used', 'b1 a2 a1', 'a2'],
  ['follows an earlier recovery', 'b2<a2 b1 a2 a1', 'b2'],
  ['does not mistake a trial cluster for a successor', 'b2<a1 a2 b1 a1', 'b2 a2'],
  ['prefers the cluster whose token it has', 'x2 x1 a2 a1', 'a2'],
  ['does not guess between two clusters', 'b2 b1 a2 a1', 'b2 a2'],
  ['does not prefer a test cluster that restored the newest backup', 'x2<a2 a2 a1', 'x2 a2'],
  ['does not pass over a much newer backup', 'b99 a2 a1', 'b99 a2'],
  ['ignores the much newer backups of another site', 'x99 x98 a2 a1', 'a2'],
])('choosing the backup for a disaster recovery %s', (_, listed, expected) => {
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
  expect(recoveryCandidates(backups, 'z', ({ about }) => about.cluster !== 'x').map(({ id }) => id)).toEqual(
    expected.split(' '),
  )
})

it.each([
  ['recovered restored', undefined],
  ['restore restored restore', 'running'],
  ['restore restored act-broken', 'done'],
  ['restore act-broken restored', 'cancelled'],
])('the last datastore restore counts as $1 after the history events "%s"', (causes, state) => {
  const history = causes
    .split(' ')
    .map((cause, index) => ({ cause, index, term: 1, node: null, at: 0, by: null }))
  expect(lastRestore({ history, settings: CLUSTER })?.state).toBe(state)
})

it('disaster recovery does not prefer a backup that is dated in the future, unless all backups of its cluster are', () => {
  const dated = (minutes: number, cluster = 'lost') => ({
    id: '',
    about: { at: minutes * 60_000, cluster, isScheduled: true },
  })
  expect(isMisdated(dated(600), [dated(600), dated(-60)], 0)).toBe(true)
  expect(isMisdated(dated(2), [dated(2), dated(-60)], 0)).toBe(false)
  expect(isMisdated(dated(600), [dated(600), dated(300), dated(0, 'new')], 0)).toBe(false)
})

it('disaster recovery treats an unreadable backup as much newer than the chosen one only if the date in its name says so', () => {
  const names = ['shop-20261221-073018', 'shop-20261220-080000', 'last']
  expect(names.filter((name) => isNamedMuchNewer(name, Date.UTC(2026, 11, 20, 7)))).toEqual([names[0]])
})
