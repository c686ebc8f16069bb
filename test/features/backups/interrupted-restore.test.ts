import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import {
  copyNameBeforeRestore,
  makeSafetyCopy,
  undoRestore,
} from '../../../src/host/distribution/data-directory.ts'
import { restoreBackup, undoRestore as undoOfK0s } from '../../../src/host/distribution/k0s/backup.ts'
import { type K0sPaths, k0sPaths } from '../../../src/host/distribution/k0s/paths.ts'
import { k3sDistro } from '../../../src/host/distribution/k3s/k3s.ts'
import { serverPassword } from '../../../src/host/distribution/k3s/tokens.ts'
import { type Marker, readMarker } from '../../../src/host/distribution/marker.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { directoriesIn, k3sOrder } from '../../host/distribution/k3s/fixtures.ts'

const [OWN, OTHER, BACKUP] = ['a1', 'b2', 'ba'].map((byte) => digest(byte.repeat(32))) as [
  Marker['genesis'],
  Marker['genesis'],
  Marker['genesis'],
]

const markerText = (marker: Marker): string => JSON.stringify({ version: 1, ...marker })

describe('a k3s server’s data', () => {
  function setUp(marker: Marker) {
    const server = join(testDirectory(), 'server')
    const path = putFile(join(server, 'muster.json'), markerText(marker))
    putFile(join(server, 'db/data'), 'of before')
    const undo = (wanted: Marker): Promise<void> => undoRestore(server, readMarker(path), wanted)
    return { server, path, undo, data: () => readFileSync(join(server, 'db/data'), 'utf8') }
  }

  it('is rolled back after an interrupted snapshot restore, even if another restore has been requested since', async () => {
    const { server, undo, data } = setUp({ genesis: OWN, epoch: 1 })
    await makeSafetyCopy(server, copyNameBeforeRestore({ genesis: OWN, epoch: 2 }))
    putFile(join(server, 'db/data'), 'half of a backup')
    await undo({ genesis: OWN, epoch: 3 })
    expect(data()).toBe('of before')
  })

  it('is not replaced with its pre-restore copy if the snapshot restore succeeded, or if the server now belongs to another cluster', async () => {
    const { server, path, undo, data } = setUp({ genesis: OWN, epoch: 1 })
    await makeSafetyCopy(server, copyNameBeforeRestore({ genesis: OWN, epoch: 2 }))
    putFile(join(server, 'db/data'), 'of today')
    putFile(path, markerText({ genesis: OWN, epoch: 2 }))
    await undo({ genesis: OWN, epoch: 3 })
    expect(data()).toBe('of today')
    putFile(path, markerText({ genesis: OTHER, epoch: 1 }))
    await undo({ genesis: OTHER, epoch: 2 })
    expect(data()).toBe('of today')
  })

  it('cannot be backed up after a rotation of the server token until k3s uses the new token', async () => {
    const root = testDirectory()
    const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
    const { paths } = distro
    for (const name of ['server-ca.crt', 'client.crt', 'client.key'])
      putFile(join(paths.server, 'tls/etcd', name), 'a certificate')
    const order = k3sOrder()
    const program = { path: '/nowhere/k3s', version: 'v1.33.10+k3s1' } as Parameters<typeof distro.save>[1]
    const save = (more: Partial<typeof order>): Promise<unknown> =>
      distro.save({ ...order, ...more }, program, join(root, 'missing'), '')
    putFile(join(paths.state, 'server-token'), 'K10c4::server:of before\n')
    await expect(save({})).rejects.toThrow(/newest token/)
    putFile(join(paths.state, 'server-token'), serverPassword(order.secret ?? new Uint8Array(), order.made))
    await expect(save({ renews: false })).rejects.toThrow(/newest token/)
    // Until the first server has changed the token, the save gets as far as etcd, which does not run here.
    await expect(save({ renews: false, isRotationPending: true })).rejects.toMatchObject({
      problem: { code: 'datastore.not-saved' },
    })
  })
})

describe('a k0s server’s data', () => {
  function setUp() {
    const root = testDirectory()
    const paths: K0sPaths = k0sPaths(directoriesIn(root))
    putFile(join(paths.etcd, 'member/snap/db'), 'of before')
    putFile(paths.marker, markerText({ genesis: OWN, epoch: 1 }))
    putFile(join(root, 'backups/open', BACKUP, 'snapshot'), 'an archive')
    putFile(join(root, 'backups/open', BACKUP, 'secrets.json'), '{}')
    mkdirSync(paths.state, { recursive: true })
    // `k0s restore` also restores the ownership marker of the backup's cluster.
    const program = join(root, 'k0s')
    const marker = markerText({ genesis: OTHER, epoch: 4 })
    const lines = [
      `mkdir -p ${paths.pki} ${paths.etcd}/member/snap`,
      `echo '${marker}' > ${paths.marker}`,
      `echo of the backup > ${paths.etcd}/member/snap/db`,
    ]
    putFile(program, `#!/bin/sh\n${lines.join('\n')}\n`, 0o755)
    /** Runs a restore, and cuts the power after `steps` steps. */
    const restore = (epoch: number, steps = Number.POSITIVE_INFINITY): Promise<void> => {
      let left = steps
      const throwIfSuperseded = (): void => {
        if (left-- === 0) throw new Error('the power is cut')
      }
      const nothing = (): void => undefined
      const loop = {
        throwIfSuperseded,
        stopped: new AbortController().signal,
        spec: null,
        addProblem: nothing,
        wake: nothing,
      }
      const by = { install: async () => program, loop, logEvent: nothing, stopService: async () => undefined }
      const order = { ...k3sOrder({ genesis: OWN, epoch }), kind: 'k0s' } as Parameters<
        typeof restoreBackup
      >[0]
      return restoreBackup(order, BACKUP, paths, process.env.PATH ?? '', by)
    }
    return { paths, restore, data: () => readFileSync(join(paths.etcd, 'member/snap/db'), 'utf8') }
  }

  it('is rolled back if a power cut interrupts a snapshot restore, and a later restore succeeds', async () => {
    const { paths, restore, data } = setUp()
    await expect(restore(2, 1)).rejects.toThrow(/power/)
    expect(readMarker(paths.marker)?.genesis).toBe(OTHER)
    expect(await undoOfK0s(paths, { genesis: OWN })).toBe(true)
    expect([data(), readMarker(paths.marker)]).toEqual(['of before', { genesis: OWN, epoch: 1 }])
    await expect(restore(3, 1)).rejects.toThrow(/power/)
    await restore(4)
    expect([data().trim(), readMarker(paths.marker)]).toEqual(['of the backup', { genesis: OWN, epoch: 4 }])
    expect(await undoOfK0s(paths, { genesis: OWN })).toBe(false)
    expect(existsSync(join(paths.state, 'restoring-4'))).toBe(false)
  })
})
