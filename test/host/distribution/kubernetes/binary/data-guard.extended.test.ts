/** Tests which binaries the reconciler starts on existing data, with shell scripts as k3s. */
import { existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { until } from '../../../../../lab/machines/until.ts'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import type { SkewContext } from '../../../../../src/core/kubernetes/version-skew.ts'
import type { KubernetesSpec } from '../../../../../src/core/plan/specs.ts'
import { k3sDistro } from '../../../../../src/host/distribution/k3s/k3s.ts'
import { KubernetesBackend } from '../../../../../src/host/distribution/kubernetes/kubernetes.ts'
import {
  readLastStart,
  recordSnapshot,
} from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { writeMarker } from '../../../../../src/host/distribution/marker.ts'
import { writeOpenedVersion } from '../../../../../src/host/distribution/opened-backup.ts'
import {
  type ClusterObservation,
  NOTHING_OBSERVED,
} from '../../../../../src/host/distribution/reconciler/observation.ts'
import {
  DatastoreReconciler,
  type Distribution,
} from '../../../../../src/host/distribution/reconciler/reconciler.ts'
import { useEmptyDirectory } from '../../../../directories.ts'
import { BACKUP, linesOf, openBackup, putScript } from '../../faults.ts'
import { directoriesIn, k3sOrder, member } from '../../k3s/fixtures.ts'

const root = useEmptyDirectory()
const binary = join(root, 'k3s')
const createDistro = () => k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
const { paths } = createDistro()

const release = (minor: number): string => `v1.${minor}.3+k3s1`
const starts = (): string[] => linesOf(join(root, 'starts'))

function install(minor: number): void {
  const script = `[ "$1" = --version ] && echo 'k3s version ${release(minor)} (c5b15879)' && exit
[ "$1" = ctr ] && exit
mkdir -p ${paths.etcd}/member/wal
echo ${minor} >>${root}/starts
exec sleep 1000`
  renameSync(putScript(`${binary}.new`, script), binary)
}

function specWith(more: Partial<KubernetesSpec<'k3s'>>): KubernetesSpec<'k3s'> {
  const self = member('ada', '127.0.0.1')
  const { settings = defaultKubernetesSettings(), revision = 1 } = more
  const running = { action: 'run', clusterId: 'c4'.repeat(32), self, servers: [self] } as const
  const prepare = { revision, settings }
  return k3sOrder({ ...running, settings, revision, prepare, version: settings.version, ...more })
}

const BOOTSTRAP = { action: 'initialise', clusterId: null } as const
const HEALTHY = { memberState: 'voter', hasQuorum: true, apiReady: true, clusterId: 'c4'.repeat(32) } as const

let daemon: Distribution | null = null
let backend: KubernetesBackend
let observed: Partial<ClusterObservation>
let resets: string[]

/** Boots the machine with this minor version preinstalled. */
async function boot(
  minor: number,
  spec: Partial<KubernetesSpec<'k3s'>> = {},
  context: Partial<SkewContext> = {},
): Promise<void> {
  await daemon?.stop()
  rmSync(join(root, 'starts'), { force: true })
  install(minor)

  const nothing = async (): Promise<void> => undefined
  const distro = Object.assign(createDistro(), {
    check: nothing,
    checkPorts: nothing,
    renewToken: async () => true,
    observe: async () => ({ ...NOTHING_OBSERVED, ...observed }),
    save: async (_: KubernetesSpec, { version }: { version: string }) => ({ version }),
    async reset({ genesis, epoch }: KubernetesSpec, { version }: { version: string | null }) {
      await writeMarker(paths.marker, { genesis, epoch })
      resets.push(`${version}`)
      // The machine loses power before it starts the restored datastore.
      daemon?.apply(specWith({ action: 'stop' }))
    },
  })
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
    skewContext: (): SkewContext => ({ membership: 'member', serverVersions: [], ...context }),
  }
  daemon = new DatastoreReconciler({ ...quiet, directory: paths.state, pollFastMs: 50 }, (handle) => {
    backend = new KubernetesBackend(options, distro, handle)
    return backend
  })
  daemon.apply(specWith(spec))
}

/** Waits until the daemon has decided, and returns the minor version that it started, or its refusal. */
const outcome = (): Promise<string> =>
  until(
    'k3s is started or refused',
    () =>
      starts()[0] ||
      daemon?.observedState().problems.find(({ code }) => code === 'k3s.wrong-version')?.message,
    { everyMs: 20 },
  )

async function outcomeOfBoot(...args: Parameters<typeof boot>): Promise<string> {
  await boot(...args)
  return outcome()
}

beforeEach(() => {
  observed = {}
  resets = []
})
afterEach(() => daemon?.stop())

describe('a server whose data was last used by k3s 1.36', () => {
  beforeEach(async () => {
    observed = HEALTHY
    await outcomeOfBoot(36, BOOTSTRAP)
    await until('it is healthy', () => daemon?.observedState().healthy, { everyMs: 20 })
    observed = {}
  })

  it.each([
    [35, 'is an older minor version than v1.36.3'],
    [38, 'skips a minor version after v1.36.3'],
  ])('refuses 1.%i, and starts 1.36 again afterwards', async (minor, reason) => {
    expect(await outcomeOfBoot(minor)).toContain(reason)
    expect(starts()).toEqual([])
    expect(await outcomeOfBoot(36)).toBe('36')
  })

  it.each([
    ['in a running cluster', {}],
    ['before the plan has recorded the new datastore', BOOTSTRAP],
  ])('refuses an older version that the settings specify %s', async (_, spec) => {
    const settings = { ...defaultKubernetesSettings(), version: release(35) }
    expect(await outcomeOfBoot(35, { ...spec, settings, revision: 2 })).toContain('older minor version')
    expect(existsSync(`${paths.server}.aside-1-1`)).toBe(false)
  })

  it('refuses an older version with an external datastore too', async () => {
    rmSync(paths.etcd, { recursive: true })
    const settings = { ...defaultKubernetesSettings(), external: true }
    expect(await outcomeOfBoot(35, { settings })).toContain('older minor version')
  })

  it.each([37, 38])(
    'makes backups of 1.36 while that runs, although 1.%i has been installed',
    async (minor) => {
      await boot(minor, { action: 'stop' })
      await until('the binary is checked', () => daemon?.observedState().prepared === 1, { everyMs: 20 })
      expect((await backend.save(specWith({}), root)).version).toBe(release(36))
    },
  )

  it('refuses to rebuild the datastore with an older version', async () => {
    expect(await outcomeOfBoot(35, { action: 'reset', epoch: 2 })).toContain('older minor version')
    expect(resets).toEqual([])
  })

  it('believes the API server if a newer version runs than muster has started', async () => {
    observed = { version: release(37) }
    await until('it is recorded', () => readLastStart(paths.state)?.k3s === release(37), { everyMs: 20 })
    observed = {}
    expect(await outcomeOfBoot(36)).toContain('older minor version than v1.37.3')
  })

  it('may run an older version as an agent', async () => {
    const servers = { membership: 'agent', serverVersions: [release(36)] } as const
    await boot(35, { role: 'agent' }, servers)
    await until('the binary is accepted', () => daemon?.observedState().prepared === 1, { everyMs: 20 })
    expect(daemon?.observedState().problems.map(({ code }) => code)).not.toContain('k3s.wrong-version')
  })

  it('joins a restored datastore with that datastore’s older version', async () => {
    const servers = { membership: 'joining-server', serverVersions: [release(35)] } as const
    await boot(35, { action: 'join', epoch: 2 }, servers)
    await until('its data is moved aside', () => existsSync(`${paths.server}.aside-1-1`), { everyMs: 20 })
    await until('the binary is accepted', () => daemon?.observedState().prepared === 1, { everyMs: 20 })
  })

  describe('and then by 1.37', () => {
    beforeEach(async () => void expect(await outcomeOfBoot(37)).toBe('37'))

    it('runs its copy of 1.37 after it has fallen back to an image with 1.36', async () => {
      expect(await outcomeOfBoot(36)).toBe('37')
      expect(await outcomeOfBoot(36, { revision: 2 })).toBe('37')
    })

    it('keeps only the newest copy', async () => {
      await outcomeOfBoot(38)
      expect(readdirSync(join(paths.state, 'bin'))).toHaveLength(1)
      expect(await outcomeOfBoot(37)).toBe('38')
    })

    it('starts nothing on a trial boot of an image with 1.36', async () => {
      expect(await outcomeOfBoot(36, {}, { forbidsSubstitute: true })).toContain('older minor version')
    })

    it('starts nothing if new settings select the preinstalled 1.36', async () => {
      expect(await outcomeOfBoot(36, { revision: 2 })).toContain('older minor version')
      expect(daemon?.observedState().prepared).toBeNull()
    })

    it('returns to 1.36 while another server runs 1.36', async () => {
      expect(await outcomeOfBoot(36, {}, { serverVersions: [release(36)] })).toBe('36')
    })

    it('does not restore the snapshot of a retried upgrade with 1.36, because 1.37 has made it', async () => {
      writeFileSync(join(root, 'snapshot'), '')
      await recordSnapshot(paths.state, 'muster-os-2', join(root, 'snapshot'))
      const restore = { action: 'reset', epoch: 2, source: 'muster-os-2' } as const
      expect(await outcomeOfBoot(36, restore, { snapshotVersion: release(36) })).toContain('older minor')
      expect(daemon?.observedState().problems[0]?.hint).toContain('muster rollout abort')

      // A server that has fallen back already runs its copy of 1.37, and restores with that.
      await outcomeOfBoot(36)
      await boot(36, restore, { snapshotVersion: release(36) })
      await until('it is restored', () => resets.length > 0, { everyMs: 20 })
      expect(resets).toEqual([release(37)])
    })

    it('restores the snapshot of an OS rollback with 1.36, and stays on 1.36 after a reboot', async () => {
      await outcomeOfBoot(36)
      await boot(36, { action: 'reset', epoch: 2, source: 'muster-os-1' }, { snapshotVersion: release(36) })
      await until('it is restored', () => resets.length > 0, { everyMs: 20 })
      expect([resets, await outcomeOfBoot(36, { epoch: 2 })]).toEqual([[release(36)], '36'])
    })
  })

  describe('that restores a backup', () => {
    const RESTORE = { action: 'reset', epoch: 2, backup: BACKUP } as const

    async function openBackupOf(minor: number): Promise<void> {
      openBackup(root)
      await writeOpenedVersion(join(root, 'backups/open', BACKUP), release(minor))
    }

    it.each([34, 37])('refuses a backup of 1.%i', async (minor) => {
      await openBackupOf(minor)
      expect(await outcomeOfBoot(36, RESTORE)).toContain(release(minor))
      expect(resets).toEqual([])
    })

    it('accepts 1.34 for a backup of 1.34, and then refuses 1.36', async () => {
      await openBackupOf(34)
      await boot(34, RESTORE)
      await until('it is restored', () => resets.length > 0, { everyMs: 20 })
      expect(await outcomeOfBoot(36, { epoch: 2 })).toContain('skips a minor version after v1.34.3')
    })

    it('still protects its own data if the restore is undone', async () => {
      await openBackupOf(34)
      await boot(34, RESTORE)
      await until('it is restored', () => resets.length > 0, { everyMs: 20 })
      await writeMarker(paths.marker, { genesis: specWith({}).genesis, epoch: 1 })
      expect(await outcomeOfBoot(34, { action: 'reset', epoch: 3 })).toContain(
        'older minor version than v1.36.3',
      )
    })
  })
})

it('an upgrade with an external datastore may skip a release that only the embedded etcd needs', async () => {
  const settings = { ...defaultKubernetesSettings(), external: true }
  await outcomeOfBoot(33, { ...BOOTSTRAP, settings })
  expect(await outcomeOfBoot(34, { settings })).toBe('34')
})

it('a bootstrap that has never been healthy starts over if the settings change to an older version', async () => {
  await outcomeOfBoot(36, BOOTSTRAP)
  install(35)
  const settings = { ...defaultKubernetesSettings(), version: release(35) }
  daemon?.apply(specWith({ ...BOOTSTRAP, settings, revision: 2 }))

  await until('1.35 is started', () => starts().includes('35'), { everyMs: 20 })
  expect(existsSync(`${paths.server}.aside-1-1/db/etcd/member/wal`)).toBe(true)
})
