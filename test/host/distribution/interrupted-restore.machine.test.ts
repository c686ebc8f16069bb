/** Interrupts a restore before each of its changes to the disk, and then repeats it. Shell scripts are the programs. */
import { globSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import type { KubernetesSpec } from '../../../src/core/plan/specs.ts'
import { replaceDataDirectory } from '../../../src/host/distribution/data-directory.ts'
import { k0sDistro } from '../../../src/host/distribution/k0s/k0s.ts'
import { k3sDistro } from '../../../src/host/distribution/k3s/k3s.ts'
import type { Distro } from '../../../src/host/distribution/kubernetes/distro.ts'
import { readMachineNetwork } from '../../../src/host/distribution/kubernetes/machine/machine-network.ts'
import { readMarker, writeMarker } from '../../../src/host/distribution/marker.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'
import { BACKUP, openBackup, putScript, reconcilerFor } from './faults.ts'
import { directoriesIn, k3sOrder, member } from './k3s/fixtures.ts'

/** Once this many changes have been made, all further changes fail, as if the daemon had been killed. */
const disk = vi.hoisted(() => ({ changesLeft: Number.POSITIVE_INFINITY }))

vi.mock('node:fs/promises', async (importOriginal) => {
  const fs = await importOriginal<typeof import('node:fs/promises')>()
  const changes = (['cp', 'mkdir', 'rename', 'rm', 'rmdir'] as const).map((name) => [
    name,
    async (...args: unknown[]) => {
      if (disk.changesLeft-- <= 0) throw new Error('killed')
      return Reflect.apply(fs[name], fs, args)
    },
  ])
  return { ...fs, ...Object.fromEntries(changes) }
})
// Other programs may use k3s' ports on the test host.
vi.mock('../../../src/host/distribution/k3s/start-checks.ts', async (importOriginal) => ({
  ...(await importOriginal<object>()),
  checkPorts: async () => undefined,
}))

const root = useEmptyDirectory()
const self = member('ada', '127.0.0.1')
const order = k3sOrder({ action: 'reset', epoch: 2, self, servers: [self] })
const { genesis } = order

interface Subject {
  readonly marker: string
  readonly database: string
  /** Runs the restore, whose program ends with this shell command. */
  restore(lastCommand: string): Promise<unknown>
}

function kubernetes(distro: Distro, spec: KubernetesSpec, databaseFile: string): Subject {
  const database = join(distro.paths.etcd, databaseFile)
  const writes = `mkdir -p $(dirname ${database} ${distro.paths.marker}); printf new >>${database}.new`
  const completes = `mv ${database}.new ${database}; echo restart without --cluster-reset flag now`
  return {
    marker: distro.paths.marker,
    database,
    restore(lastCommand) {
      const install = async () => putScript(join(root, 'program'), `${writes}; ${lastCommand}; ${completes}`)
      const context = { machine: readMachineNetwork(self.address), target: null, version: null }
      return distro.reset(spec, context, { ...reconcilerFor(spec), install })
    },
  }
}

const k3s = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
const k0s = k0sDistro({ ...directoriesIn(root), content: null })
const etcdData = join(root, 'data/etcd')

const SUBJECTS: Record<string, Subject> = {
  'a k3s backup': kubernetes(k3s, { ...order, backup: BACKUP }, 'member/wal/log'),
  'a k3s snapshot': kubernetes(k3s, { ...order, source: 'before' }, 'member/wal/log'),
  'a k0s backup': kubernetes(k0s, { ...order, kind: 'k0s', backup: BACKUP }, 'member/snap/db'),
  'an etcd backup': {
    marker: join(etcdData, 'marker.json'),
    database: join(etcdData, 'db'),
    restore: (lastCommand) =>
      replaceDataDirectory(etcdData, 1, async (directory) => {
        putFile(join(directory, 'db'), 'new')
        if (lastCommand !== ':') throw new Error('etcdutl has failed')
        await writeMarker(join(directory, 'marker.json'), { genesis, epoch: 2 })
      }),
  },
}

describe.each(Object.entries(SUBJECTS))('the restore of %s', (name, { marker, database, restore }) => {
  // A snapshot is a part of the server's data.
  const ownData = name.includes('snapshot') ? [true] : [true, false]
  const cases = ownData.flatMap((hasData) => [':', 'exit 1'].map((lastCommand) => ({ hasData, lastCommand })))

  it.each(cases)(
    'can be repeated after an interruption at any step: %j',
    async ({ hasData, lastCommand }) => {
      for (let changes = 0, isInterrupted = true; isInterrupted; changes++) {
        rmSync(root, { recursive: true })
        mkdirSync(root)
        openBackup(root)
        if (hasData) {
          await writeMarker(marker, { genesis, epoch: 1 })
          putFile(database, 'old')
          putFile(join(k3s.paths.server, 'db/snapshots/before-ada-1'), 'snapshot')
        }

        disk.changesLeft = changes
        await restore(lastCommand).catch(() => undefined)
        isInterrupted = disk.changesLeft < 0
        disk.changesLeft = Number.POSITIVE_INFINITY

        if (readMarker(marker)?.epoch !== 2) await restore(':')
        expect([readFileSync(database, 'utf8'), readMarker(marker)?.epoch], `after ${changes}`).toEqual([
          'new',
          2,
        ])
        const kept = globSync(join(root, 'data/*.aside-*/**/{db,log}'), { withFileTypes: true })
          .filter((entry) => entry.isFile())
          .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'utf8'))
        expect(kept, `after ${changes}`).toEqual(hasData ? ['old'] : [])
      }
    },
  )
})
