/** Tests which servers count as having a volume's backups, and which servers get them (rule 33). */
import { expect, it } from 'vitest'
import { isLate, volumeProblems } from '../../../src/features/volumes/core/problems.ts'
import {
  existingBackupTime,
  findOtherBackupServer,
  isBackupOnSameMachine,
} from '../../../src/features/volumes/core/protection.ts'
import type { ClusterView, Machine, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import {
  backupsMissingFrom,
  needsServerCopy,
  rankServers,
  serversWithNewestBackup,
} from '../../../src/features/volumes/core/server-copies.ts'
import { defined } from '../../defined.ts'
import { backupOn, copyOn, savedOn, till, viewOf } from './backup-fixtures.ts'

const recordOf = (fields: Partial<VolumeRecord>) => till('d', fields).record
const namesOf = (machines: readonly Machine[]): string => machines.map(({ name }) => name).join('')
const changed = (name: string, changes: Partial<Machine>, self = 'b'): ClusterView =>
  viewOf(self, {
    machines: viewOf(self).machines.map((one) => (one.name === name ? { ...one, ...changes } : one)),
  })

it.each<[string, Partial<VolumeRecord>, ClusterView, string]>([
  ['the backup server comes first', savedOn('ba', 1), viewOf('a'), 'ba'],
  ['a demoted server does not count', savedOn('ab', 1), changed('a', { isServer: false }), 'b'],
  ['a new server with the same name does not count', savedOn('ab', 1), changed('a', { id: 'new' }), 'b'],
  ['0.9.0 keeps one copy', { ...savedOn('ab', 1), storedOn: undefined }, viewOf('a'), 'a'],
  [
    'its copy leaves with its server too',
    { ...savedOn('a', 1), storedOn: undefined },
    changed('a', { id: 'new' }),
    '',
  ],
  [
    'the servers of an earlier backup do not count',
    { ...savedOn('a', 2), storedOn: { at: 1, servers: ['b'] } },
    viewOf('a'),
    'a',
  ],
])('the servers with the newest backup: %s', (_, fields, view, names) => {
  expect(namesOf(serversWithNewestBackup(recordOf(fields), view))).toBe(names)
})

it.each<[string, string, ClusterView, boolean]>([
  ['the only server with the backup', 'b', viewOf('b'), true],
  ['no server that lacks the backup', 'a', viewOf('b'), false],
  ['nobody if two servers have the backup', 'ba', viewOf('b'), false],
  ['nobody while no other server is reachable', 'b', viewOf('b', {}, 'ac'), false],
  ['the second server once the backup server has left', 'abc', changed('a', { isServer: false }), true],
])('a further copy is made by %s', (_, servers, view, isNeeded) => {
  expect(needsServerCopy(recordOf(savedOn(servers, 1)), view)).toBe(isNeeded)
})

it('a backup that has left the cluster is not reported, and the volume is late unless a recent one is off site', () => {
  const now = 10 * 3_600_000
  const view = { ...changed('a', { id: 'new' }), now }
  const failedCopy = { ...copyOn('bucket'), fault: { message: 'no answer', hint: '' } }
  const volumes = [
    savedOn('a', now),
    { ...savedOn('a', now), copies: [copyOn('a'), failedCopy], copiedAt: { bucket: now - 1 } },
    { ...savedOn('a', now), copies: [copyOn('a'), copyOn('bucket')] },
    savedOn('ab', now),
  ].map((fields) => till('d', fields))

  expect(volumes.map(({ record }) => existingBackupTime(record, view))).toEqual([null, now - 1, now, now])
  expect(volumes.map((volume) => isLate(volume, view))).toEqual([true, false, false, false])
})

it('the second server counts as another server, unless its repository is damaged', () => {
  const damaged = till('a', { ...savedOn('ab', 0), secondCopy: { ...copyOn('b'), damage: 'it has errors' } })
  const volumes = [till('a', savedOn('a', 0)), till('a', savedOn('ab', 0)), damaged]
  expect(volumes.map((volume) => findOtherBackupServer(volume, viewOf('a')))).toEqual([null, 'b', null])
  expect(volumes.map((volume) => isBackupOnSameMachine(volume, viewOf('a')))).toEqual([true, false, false])

  const codes = (view: ClusterView) => volumeProblems([damaged], view).map(({ code }) => code)
  expect(codes(viewOf('a'))).toEqual(['volume.damaged.shop/till'])
  expect(codes(changed('b', { isServer: false }))).not.toContain('volume.damaged.shop/till')
})

it('a server is offered every copy of the retained backups that it lacks, newest first', () => {
  const backups = [...[1, 2, 3, 4, 5, 6].map((at) => backupOn('a', at)), backupOn('b', 6), backupOn('c', 2)]
  const missing = backupsMissingFrom(defined(viewOf('a').machines[1]), backups)
  expect(missing.map(({ server, at }) => `${server}${at}`)).toEqual(['a5', 'a4', 'a3', 'a2', 'c2'])
})

it('backups go to ready servers without taints that are in use already, lack the least, and do not host the volume', () => {
  const rank = (view: ClusterView, servers: string, backups = [backupOn('d', 1)]): string =>
    namesOf(
      rankServers(
        view.machines,
        { record: servers ? recordOf(savedOn(servers, 1)) : null, machine: 'a' },
        backups,
      ),
    )

  expect([
    rank(viewOf('a'), ''),
    rank(viewOf('a'), '', [backupOn('a', 1)]),
    rank(viewOf('a'), 'c', [backupOn('a', 1)]),
    rank(changed('c', { isTainted: true }), 'c'),
    rank(changed('b', { isReady: false }), ''),
  ]).toEqual(['bca', 'abc', 'cab', 'bac', 'ca'])
})
