/** Checks which machines can take a set of volumes. failover-groups.test.ts checks the rules of the scheduler. */
import { describe, expect, it } from 'vitest'
import type { VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { findTargetObstacle, type Transfer } from '../../../src/features/volumes/core/targets.ts'
import { CLAIM, till, viewOf } from './backup-fixtures.ts'
import { orderOf } from './idle-server.ts'
import { factsOf, PAIRING, podOf } from './pairing-fixtures.ts'

type Changes = NonNullable<Parameters<typeof factsOf>[0]>

/** Judges a move of shop/till from d. */
function judge(changes: Changes, machine = 'b', transfer: Partial<Transfer> = {}): string | null {
  const facts = factsOf({ volumes: [till('d')], pairings: [], ...changes })
  const obstacle = findTargetObstacle(
    { volumes: facts.volumes.slice(0, 1), isStandby: false, ...transfer },
    machine,
    facts,
  )
  return obstacle?.message ?? null
}

const backedUp = (backup: object, record: Partial<VolumeRecord> = {}) =>
  till('d', {
    backup: { at: 1, kind: 'consistent', bytes: 1, pausedMs: 0, misfit: null, ...backup },
    ...record,
  })
const mail = (machine: string | null, path: string) => ({
  directories: [{ claim: 'shop/mail', machine, path }],
})
const MAIL = { ...till('d'), name: 'pvc-2', claim: 'shop/mail', path: '/storage/mail' }
const ENCRYPTED = { isEncrypted: true }
const ROOM = { room: { backup: 10, restore: 100 } }

describe('scheduling', () => {
  const pods = [CLAIM, MAIL.claim].map((claim) => podOf([claim], { requests: { memory: 3 } }))

  it('refuses a machine that the pod’s selector excludes', () => {
    const selective = [podOf([CLAIM], { nodeSelector: { name: 'c' } })]

    expect(judge({ pods: selective })).toBe('b does not match the nodeSelector or node affinity')
    expect(judge({ pods: selective }, 'c')).toBeNull()
  })

  it('allows a restore in place on a cordoned machine', () => {
    expect(judge({ cordoned: 'd' }, 'd')).toBeNull()
  })

  it('counts the pods of a volume that is on its way to the machine', () => {
    const moving = { ...MAIL, record: till('d', { order: orderOf({ kind: 'move', to: 'b' }) }).record }

    expect(judge({ pods, volumes: [till('d'), MAIL] })).toBeNull()
    expect(judge({ pods, volumes: [till('d'), moving] })).toBe('b has too little memory for the requests')
  })

  it('counts the room that the machine has promised as a standby', () => {
    const pairings = [{ ...PAIRING, volumes: [MAIL] }]

    expect(judge({ pods, volumes: [till('d'), MAIL], pairings })).toBe(
      'b has too little memory for the requests',
    )
  })

  it('refuses a machine without the pod’s device', () => {
    const withDevice = [podOf([CLAIM], { hostPaths: ['/dev/ttyUSB0'] })]

    expect(judge({ pods: withDevice })).toBeNull()
    expect(judge({ pods: withDevice, disks: { b: { exists: false } } })).toBe(
      'b lacks /dev/ttyUSB0, which the pod mounts',
    )
  })
})

describe('the disk', () => {
  it('must be known', () => {
    expect(judge({ disks: { b: null } })).toBe('b has not reported its disks: b does not answer')
  })

  it.each(['b', 'd'])('must be able to keep the volume on %s', (machine) => {
    const disks = { [machine]: { diskError: { message: '/storage is a tmpfs', hint: '' } } }

    expect(judge({ disks }, machine)).toBe(`${machine} cannot keep shop/till, because /storage is a tmpfs`)
  })

  it('must have room for all volumes of the set together', () => {
    const volumes = [backedUp({ diskBytes: 60 }), MAIL]
    const judgeWith = (bytes: number) =>
      judge({ volumes, disks: { b: ROOM } }, 'b', { volumes, sizes: new Map([[MAIL.claim, bytes]]) })

    expect([judgeWith(40), judgeWith(41)]).toEqual([null, 'b has too little disk space for shop/mail'])
  })

  it('needs the larger reserve for a standby, but no room for a copy that it has', () => {
    const volumes = [backedUp({ diskBytes: 60 })]

    expect(judge({ volumes, disks: { b: ROOM } }, 'b', { isStandby: true })).toContain(
      'too little disk space',
    )
    expect(
      judge({ volumes, disks: { b: { ...ROOM, hasStandbyCopy: true } } }, 'b', { isStandby: true }),
    ).toBeNull()
  })

  const recovery = { volumes: [backedUp(ENCRYPTED, { cluster: 'lost' })] }
  it.each<[string, Changes, boolean]>([
    ['the source is encrypted', { disks: { d: ENCRYPTED } }, true],
    ['only another machine is encrypted', { disks: { c: ENCRYPTED } }, false],
    ['the lost source was encrypted', { unreachable: 'd', volumes: [backedUp(ENCRYPTED)] }, true],
    [
      'the lost source was not',
      { unreachable: 'd', volumes: [backedUp({ isEncrypted: false })], disks: { c: ENCRYPTED } },
      false,
    ],
    [
      'nothing is known of the lost source, and another machine is encrypted',
      { unreachable: 'd', disks: { c: ENCRYPTED } },
      true,
    ],
    ['a recovered cluster has an encrypted machine', { ...recovery, disks: { c: ENCRYPTED } }, true],
    ['a recovered cluster has none', recovery, false],
  ])('needs encryption or not if %s', (_, changes, isRequired) => {
    expect(judge(changes)).toBe(isRequired ? 'b would store shop/till unencrypted' : null)
    expect(judge({ ...changes, disks: { ...changes.disks, b: ENCRYPTED } })).toBeNull()
  })
})

describe('another volume’s directory', () => {
  const alias = (changes: object) => ({ b: (path: string) => (path === '/srv/mail' ? changes : {}) })

  it.each<[string, Changes]>([
    ['the same on the target, with other slashes', mail('b', '/storage//till/')],
    ['inside on the target', mail('b', '/storage/till/mail')],
    ['a parent on the target', mail('b', '/storage')],
    ['inside on the source', mail('d', '/storage/till/mail')],
    ['inside on the unreachable source', { ...mail('d', '/storage/till/mail'), unreachable: 'd' }],
    ['the same on every machine', mail(null, '/storage/till')],
    ['a symlink to it', { ...mail('b', '/srv/mail'), disks: alias({ realPath: '/storage/till' }) }],
    ['a bind mount of it', { ...mail('b', '/srv/mail'), disks: alias({ pathOnDevice: '/storage/till' }) }],
    ['promised to a standby', { pairings: [{ ...PAIRING, volumes: [{ ...MAIL, path: '/storage/till' }] }] }],
  ])('is an obstacle if it is %s', (_, changes) => {
    expect(judge(changes)).toMatch(
      /for the volume of shop\/mail, which overlaps \/storage\/till of shop\/till/,
    )
  })

  it('stops a restore in place too', () => {
    expect(judge(mail('d', '/storage/till/mail'), 'd')).toContain('shop/mail')
  })

  const withoutD = viewOf('a', { machines: viewOf('a').machines.slice(0, 3) })
  it.each<[string, Changes]>([
    ['only begins with the same letters', mail('b', '/storage/till2')],
    ['is on a third machine', mail('c', '/storage/till')],
    [
      'has the same place on another disk',
      { ...mail('b', '/srv/mail'), disks: alias({ device: '8:17', pathOnDevice: '/storage/till' }) },
    ],
    ['was on a source that has left the cluster', { ...mail('d', '/storage/till/mail'), view: withoutD }],
  ])('is no obstacle if it %s', (_, changes) => {
    expect(judge(changes)).toBeNull()
  })
})
