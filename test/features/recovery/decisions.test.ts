import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { lastRestore } from '../../../src/features/backups/core/last-restore.ts'
import {
  isMisdated,
  isNamedMuchNewer,
  recoveryCandidates,
} from '../../../src/features/recovery/core/earlier-clusters.ts'
import {
  type MergeInputs,
  mergeSettings,
  withLaterProtections,
} from '../../../src/features/recovery/core/merge-settings.ts'

type Some = Partial<ClusterSettings>
const setup = (configured: Some, settings: Some) => ({
  configured: { ...CLUSTER, ...configured },
  settings: { ...CLUSTER, ...settings },
  archives: [],
})
const merge = (oldFile: Some, backup: Some, newFile: Some, more: Partial<MergeInputs> = {}) =>
  mergeSettings({
    savedSetup: setup(oldFile, backup),
    current: setup(newFile, newFile),
    unset: [],
    isInPlace: false,
    mayBeOutdated: false,
    obstacles: {},
    ...more,
  })

describe('in a disaster recovery, the cluster settings', () => {
  const [one, two] = [{ address: '192.0.2.1' }, { address: '192.0.2.2' }]

  it('are restored from the backup if the configuration file omits them or still has the lost cluster’s initial values', () => {
    expect(merge(one, two, one)).toEqual({ wanted: { ...CLUSTER, ...two }, missing: [] })
    expect(merge(one, one, {}, { unset: ['address'] }).wanted).toMatchObject(one)
    expect(merge(one, {}, one).wanted).toStrictEqual(CLUSTER)
  })

  it('do not get the backup’s shared address if the user has configured a new address or the old address is in use', () => {
    expect(merge(one, one, two)).toMatchObject({
      wanted: two,
      missing: [{ what: 'the setting address (192.0.2.1)' }],
    })
    const { wanted, missing } = merge({}, one, {}, { obstacles: { address: 'it is in use' } })
    expect([wanted.address, missing[0]?.why]).toEqual([undefined, 'it is in use'])
  })

  it('take the k3s arguments from the backup, but keep the k3s version of the new cluster', () => {
    const k3s = defaultKubernetesSettings()
    const server = { ...k3s.server, args: ['--disable=traefik'] }
    const { wanted, missing } = merge({ k3s }, { k3s: { ...k3s, server, version: 'v1.36.3+k3s1' } }, { k3s })
    expect(wanted.k3s).toEqual({ ...k3s, server })
    expect(missing).toMatchObject([{ what: 'the setting distribution.version (v1.36.3+k3s1)' }])
  })
})

describe('a disaster recovery', () => {
  const [strict, relaxed] = [
    { admission: 'approve', promote: 'founders' },
    { admission: 'open', promote: 'any' },
  ] as const

  it.each([false, true])(
    'does not relax admission or promotion, and names the commands (in place: %s)',
    (isInPlace) => {
      const { wanted, missing } = merge(strict, relaxed, strict, { isInPlace })
      expect(wanted).toMatchObject(strict)
      expect(missing.map(({ why }) => why).join()).toMatch(
        /config set admission open.*config set promote any/,
      )
    },
  )

  it('closes admission as in the backup, even if the new cluster’s file opens it', () => {
    expect(merge(strict, strict, relaxed).wanted).toMatchObject(strict)
  })

  it('reduces a key to read-only as in the backup, even if only the new cluster’s file lists it', () => {
    const anna = [nodeId('anna')]
    expect(merge({}, { readers: anna }, { operators: anna })).toEqual({
      wanted: { ...CLUSTER, readers: anna },
      missing: [],
    })
  })

  it('from an older backup keeps the protections of the newest backup, and gains none of its keys', () => {
    const [anna, ben, stolen, added, fresh] = ['anna', 'ben', 'stolen', 'added', 'fresh'].map(nodeId) as [
      NodeId,
      NodeId,
      NodeId,
      NodeId,
      NodeId,
    ]
    const older = { ...CLUSTER, operators: [anna, ben, stolen] }
    const newest = setup({}, { ...strict, operators: [anna, added], readers: [ben] })
    expect(withLaterProtections({ ...older, operators: [...older.operators, fresh] }, older, newest)).toEqual(
      {
        ...CLUSTER,
        ...strict,
        operators: [anna, fresh],
        readers: [ben],
      },
    )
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
    ['a newer backup may exist', merge({}, keys('anna'), {}, { mayBeOutdated: true })],
    ['the backup was made by the same, surviving cluster', merge({}, keys('anna'), {}, { isInPlace: true })],
    ['that key was deleted from the configuration file', merge(keys('anna'), keys('anna'), keys())],
    ['that key is now configured as a reader key', merge({}, keys('anna'), { readers: [nodeId('anna')] })],
  ])('do not include a key from the backup if %s', (_, { wanted, missing }) => {
    expect(wanted.operators).toEqual([])
    expect(missing[0]?.why).toContain('`muster operator add anna`')
  })
})

// A backup is written as its cluster's letter and its hour. `b2<a2` is from a cluster that was recovered from a2.
it.each([
  ['ignores the backups of the new cluster that it runs on', 'z2 z1 a2 a1', 'a2'],
  ['prefers a cluster with two backups to a cluster with a single backup of similar age', 'b1 a2 a1', 'a2'],
  [
    'prefers a cluster that was itself recovered from the original cluster’s last backup',
    'b2<a2 b1 a2 a1',
    'b2',
  ],
  [
    'offers both the original cluster and a clone when the original kept making backups after the cloning',
    'b2<a1 a2 b1 a1',
    'b2 a2',
  ],
  ['prefers the cluster that used the configured network token', 'x2 x1 a2 a1', 'a2'],
  ['offers the newest backup of each cluster that used the network token', 'b2 b1 a2 a1', 'b2 a2'],
  [
    'offers both the original cluster and a cluster restored from the original under another network token',
    'x2<a2 a2 a1',
    'x2 a2',
  ],
  [
    'offers a cluster’s only backup as an extra choice when it is much newer than all other backups',
    'b99 a2 a1',
    'b99 a2',
  ],
  [
    'ignores an unrelated cluster with another token, even if its backups are much newer',
    'x99 x98 a2 a1',
    'a2',
  ],
])('if several clusters have datastore backups, disaster recovery %s', (_, listed, expected) => {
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
  ['`undefined` if no restore was ever started', 'recovered restored', undefined],
  ['"running" if the cluster history records a start but no end', 'restore restored restore', 'running'],
  [
    '"done" if the disruption lock was forcibly released only after the restore finished',
    'restore restored act-broken',
    'done',
  ],
  [
    '"cancelled" if the disruption lock was forcibly released during the restore',
    'restore act-broken restored',
    'cancelled',
  ],
])('muster reports the state of the last datastore restore as %s', (_, causes, state) => {
  const history = causes
    .split(' ')
    .map((cause, index) => ({ cause, index, term: 1, node: null, at: 0, by: null }))
  expect(lastRestore({ history, settings: CLUSTER })?.state).toBe(state)
})

it('disaster recovery treats a backup as misdated if its date is hours in the future and the same cluster also has a backup dated in the past', () => {
  const dated = (minutes: number, cluster = 'lost') => ({
    id: '',
    about: { at: minutes * 60_000, cluster, isScheduled: true },
  })
  expect(isMisdated(dated(600), [dated(600), dated(-60)], 0)).toBe(true)
  expect(isMisdated(dated(2), [dated(2), dated(-60)], 0)).toBe(false)
  expect(isMisdated(dated(600), [dated(600), dated(300), dated(0, 'new')], 0)).toBe(false)
})

it('disaster recovery flags a backup as much newer than the selected backup if the timestamp in its name is a day later, but not an hour later', () => {
  const names = ['shop-20261221-073018', 'shop-20261220-080000', 'last']
  expect(names.filter((name) => isNamedMuchNewer(name, Date.UTC(2026, 11, 20, 7)))).toEqual([names[0]])
})
