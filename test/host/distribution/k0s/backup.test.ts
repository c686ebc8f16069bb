/** Tests backups and restores with a shell script as k0s. */

import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { digest } from '../../../../src/core/base/ids.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { unchangedClusterIdWarning } from '../../../../src/host/distribution/etcd/unchanged-cluster-id.ts'
import { ensureBackup, restoreBackup, undoRestore } from '../../../../src/host/distribution/k0s/backup.ts'
import { listQuarantinedK0sData, readData } from '../../../../src/host/distribution/k0s/data.ts'
import { forceNewK0sCluster } from '../../../../src/host/distribution/k0s/force-new-cluster.ts'
import { k0sDistro } from '../../../../src/host/distribution/k0s/k0s.ts'
import { k0sPaths } from '../../../../src/host/distribution/k0s/paths.ts'
import { KubernetesBackend } from '../../../../src/host/distribution/kubernetes/kubernetes.ts'
import { SEARCH_PATH } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { readSnapshotName } from '../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { DatastoreReconciler } from '../../../../src/host/distribution/reconciler/reconciler.ts'
import {
  DATASTORE_RESET_TIMEOUT_MS,
  ETCD_SNAPSHOT_TIMEOUT_MS,
} from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { afterTimeout, BACKUP, HANGS, openBackup, problem, putScript, reconcilerFor } from '../faults.ts'
import { directoriesIn, k3sOrder, member } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const paths = k0sPaths(directoriesIn(root))
const binary = join(root, 'k0s')
const order: KubernetesSpec = { ...k3sOrder({ action: 'reset', epoch: 2 }), kind: 'k0s' }
const { genesis } = order

describe('a k0s restore', () => {
  const database = join(paths.etcd, 'member/snap/db')
  const caKey = join(paths.pki, 'ca.key')
  const RESTORES = `mkdir -p ${paths.etcd}/member/snap ${paths.pki}; printf new >${database}; printf new >${caKey}`
  const contents = (): string[] => [database, caKey].map((path) => readFileSync(path, 'utf8'))

  function restore(script: string, throwIfSuperseded = (): void => undefined): Promise<void> {
    const reconciler = reconcilerFor(order)
    const loop = { ...reconciler.loop, throwIfSuperseded }
    const install = async () => putScript(binary, script)
    return restoreBackup(order, BACKUP, paths, SEARCH_PATH, { ...reconciler, loop, install })
  }

  /** Stops the restore after k0s has written all data, but before muster has written the marker. */
  async function interruptRestore(): Promise<void> {
    const throwIfSuperseded = (): void => {
      if (listQuarantinedK0sData(paths).length > 0) throw new Error('interrupted')
    }
    await expect(restore(RESTORES, throwIfSuperseded)).rejects.toThrow('interrupted')
  }

  function expectOldData(): void {
    expect(contents()).toEqual(['old', 'old'])
    expect([readData(paths).marker?.epoch, existsSync(paths.kubeletConfig)]).toEqual([1, true])
    expect(listQuarantinedK0sData(paths)).toEqual([])
    expect(readdirSync(paths.state).filter((name) => name.startsWith('restoring'))).toEqual([])
  }

  beforeEach(async () => {
    openBackup(root)
    await writeMarker(paths.marker, { genesis, epoch: 1 })
    for (const path of [database, caKey, paths.kubeletConfig]) putFile(path, 'old')
  })

  it.each([
    ['fails halfway', `${RESTORES}; echo no space left >&2; exit 1`, 'no space left'],
    ['reports success without writing a datastore', 'echo nothing to do', 'nothing to do'],
  ])('puts the old data back and leaves no directory behind if k0s %s', async (_, script, output) => {
    await expect(restore(script)).rejects.toMatchObject(problem('datastore.restore-failed', output))
    expectOldData()
  })

  it('puts the old data back if k0s hangs', async () => {
    const restored = afterTimeout(binary, DATASTORE_RESET_TIMEOUT_MS, () => restore(`${RESTORES}; ${HANGS}`))
    await expect(restored).rejects.toMatchObject(problem('datastore.restore-failed', 'timed out'))
    expectOldData()
  })

  it('can be repeated after a failure on a server that has lost its own data', async () => {
    rmSync(paths.data, { recursive: true })
    await expect(restore(`${RESTORES}; exit 1`)).rejects.toMatchObject(problem('datastore.restore-failed'))
    await restore(RESTORES)
    expect([...contents(), readData(paths).marker?.epoch]).toEqual(['new', 'new', 2])
  })

  it('is rolled back once after an interruption', async () => {
    await interruptRestore()
    expect([await undoRestore(paths, order), await undoRestore(paths, order)]).toEqual([true, false])
    expectOldData()
  })

  it('is not rolled back if it was interrupted after its marker was written', async () => {
    await interruptRestore()
    await writeMarker(paths.marker, { genesis, epoch: 2 })
    expect(await undoRestore(paths, order)).toBe(false)
    expect([...contents(), existsSync(join(paths.state, 'restoring-2'))]).toEqual(['new', 'new', false])
  })

  it('keeps the original data aside if it is repeated after an interruption', async () => {
    await interruptRestore()
    await restore(RESTORES)
    expect(
      listQuarantinedK0sData(paths).map((aside) => readFileSync(join(aside, 'pki/ca.key'), 'utf8')),
    ).toEqual(['old'])
  })

  it('completes with a warning if the cluster ID in etcd’s log cannot be changed', async () => {
    await restore(RESTORES)
    const waiting = { ...order, servers: [order.self, member('bob', '10.86.0.2')] }
    expect(await unchangedClusterIdWarning(paths.state, waiting)).toMatchObject({
      code: 'datastore.cluster-id-kept',
    })
  })

  it('does not touch the data of another cluster', async () => {
    await writeMarker(paths.marker, { genesis: digest('b2'.repeat(32)), epoch: 1 })
    await expect(restore(RESTORES)).rejects.toMatchObject(problem('datastore.foreign-data'))
    expectOldData()
  })

  it('does not touch the data if the backup is missing', async () => {
    rmSync(join(root, 'backups'), { recursive: true })
    await expect(restore(RESTORES)).rejects.toMatchObject(problem('datastore.backup-missing'))
    expectOldData()
  })
})

describe('the k0s backup before a rollout', () => {
  const NAME = 'muster-1-0123abcd'
  const backUp = (script: string): Promise<void> =>
    ensureBackup(NAME, putScript(binary, script), paths, SEARCH_PATH)

  it.each([
    ['fails', ': >"$3/tmp"; echo no leader >&2; exit 1', 'no leader'],
    ['writes no file', '', 'is empty'],
  ])(
    'is not recorded if k0s %s, and the next attempt starts with an empty directory',
    async (_, script, text) => {
      await expect(backUp(script)).rejects.toMatchObject(problem('k0s.snapshot-failed', text))
      expect(readSnapshotName(paths.state)).toBeNull()
      await backUp(': >"$3/k0s_backup.tar.gz"')
      expect([readSnapshotName(paths.state), readdirSync(join(paths.backups, NAME))]).toEqual([
        NAME,
        ['k0s_backup.tar.gz'],
      ])
    },
  )

  it('fails if k0s hangs', async () => {
    const saved = afterTimeout(binary, ETCD_SNAPSHOT_TIMEOUT_MS, () => backUp(HANGS))
    await expect(saved).rejects.toMatchObject(problem('k0s.snapshot-failed', 'timed out'))
  })
})

it.each([
  ['the etcd that k0s has extracted', ['data/bin/etcd', 'path/etcd']],
  ['the system’s etcd if k0s embeds none', ['path/etcd']],
])('the recovery of k0s from quorum loss runs %s, and reports that etcd’s error', async (_, programs) => {
  // etcd's health check has a fixed port, which another program on this computer may have.
  using _fetch = vi.spyOn(globalThis, 'fetch').mockRejectedValue(new Error('connection refused'))
  for (const program of programs) putScript(join(root, program), `echo 'panic: in ${program}' >&2`)
  openBackup(root)
  putFile(join(paths.etcd, 'member/snap/db'), 'old')
  await writeMarker(paths.marker, { genesis, epoch: 1 })

  const context = { ...reconcilerFor(order), install: async () => binary }
  const recovered = forceNewK0sCluster(order, paths, { PATH: join(root, 'path') }, context)
  await expect(recovered).rejects.toMatchObject(problem('k0s.reset-failed', `in ${programs[0]}`))
  expect([readData(paths).marker?.epoch, listQuarantinedK0sData(paths)]).toEqual([
    1,
    [`${paths.etcd}.aside-1-before-2`],
  ])
})

it('a server whose interrupted k0s restore was cancelled gets its old data back', async () => {
  const aside = join(paths.data, 'server.aside-1-1')
  await writeMarker(join(aside, 'pki/muster.json'), { genesis, epoch: 1 })
  putFile(join(aside, 'pki/ca.key'), 'old')
  putFile(join(paths.state, 'restoring-2'), aside)
  putFile(join(paths.pki, 'ca.key'), 'of the backup')

  const quiet = { onObservedState: () => undefined, log: () => undefined, count: () => undefined }
  const options = {
    ...quiet,
    root,
    binary,
    hooks: { before: [], after: [] },
    content: null,
    serviceManager: 'own' as const,
    drainTimeoutMs: 0,
    clusterName: 'shop',
  }
  const distro = k0sDistro({ ...directoriesIn(root), content: null })
  const reconciler = new DatastoreReconciler(
    { ...quiet, directory: paths.state, pollFastMs: 500 },
    (handle) => new KubernetesBackend(options, distro, handle),
  )
  onTestFinished(() => reconciler.stop())
  reconciler.apply({ ...order, action: 'join', epoch: 3 })

  // The server joins the newer datastore, so its own data is then moved aside again.
  await expect.poll(() => reconciler.observedState().dataEpoch).toBe(3)
  expect(listQuarantinedK0sData(paths).map((path) => readFileSync(join(path, 'pki/ca.key'), 'utf8'))).toEqual(
    ['old'],
  )
})
