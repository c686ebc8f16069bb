import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { makeOperatorKey } from '../../../src/cli/operator/operator-key.ts'
import { nodeId } from '../../../src/core/base/ids.ts'
import { toBackupDocument } from '../../../src/features/backups/backup-routes.ts'
import { RECOVERY_ROUTES, type RecoveryPreview } from '../../../src/features/recovery/api.ts'
import { RecoveryProgress, UNKNOWN_VOLUMES } from '../../../src/features/recovery/cli/progress.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CliRunOptions, run } from '../../cli/run.ts'
import { testDirectory } from '../../directories.ts'
import { backupIn } from '../backups/fixtures.ts'

const lab = useDaemon()

async function recover(preview: RecoveryPreview | null, options: CliRunOptions = {}, flags: string[] = []) {
  const { daemon, socket } = lab()
  daemon.featureRoutes = () =>
    bindRoutes(RECOVERY_ROUTES, {
      prepareRecovery: () => ({
        ok: true as const,
        preview,
        missing: [{ what: 'the image till:1', why: 'it is lost' }],
      }),
      recoveryProgress: () => ({
        state: 'done' as const,
        waiting: [{ what: 'the app shop/till', why: 'it crashes' }],
      }),
    })
  await lab().start()
  const result = await run(['snapshot', 'recover', ...flags, '--socket', socket], {
    isInteractive: true,
    timeout: AbortSignal.abort(),
    ...options,
  })
  expect([result.code, daemon.orders]).toEqual([flags.includes('--dry-run') ? 0 : 1, []])
  return result.stderr
}

const preview = async (): Promise<RecoveryPreview> => ({
  backup: toBackupDocument({ ...(await backupIn(testDirectory())), places: [] }),
  takeover: null,
  current: CLUSTER,
  wanted: { ...CLUSTER, address: '192.0.2.10' },
  archives: [{ app: 'shop', sha256: 'a'.repeat(64), size: 1, images: ['shop:1'], architectures: ['amd64'] }],
  commands: [],
  warnings: [],
})

function running(version: string): void {
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, version } }
}

it('before it asks for confirmation, `snapshot recover` lists which settings and container images can and cannot be restored', async () => {
  running('v1.33.10+k3s1')
  expect(await recover(await preview(), { stdin: 'n\n' })).toMatch(
    /address: not set → 192\.0\.2\.10.*shop:1.*Will not come back:.*till:1.*Continue\?/s,
  )
})

/** Returns a preview in which the user's own key stops being an operator, and the flags that name that key. */
async function withOwnKeyLost(isReadOnly: boolean): Promise<[RecoveryPreview, string[]]> {
  running('v1.33.10+k3s1')
  const file = join(testDirectory(), 'me.pem')
  const ownKeys = [makeOperatorKey(file).operator]
  const wanted = { ...CLUSTER, operators: [nodeId('anna')], ...(isReadOnly && { readers: ownKeys }) }
  return [{ ...(await preview()), current: { ...CLUSTER, operators: ownKeys }, wanted }, ['--key', file]]
}

it('`snapshot recover` keeps the key that runs it as an operator, although the backup has it as a read-only key', async () => {
  const [shown, keyFlags] = await withOwnKeyLost(true)
  const text = await recover(shown, {}, [...keyFlags, '--dry-run'])
  expect(text).toMatch(/operators: with anna\n.*warning: your key \w+ stays an operator/s)
  expect(text).not.toContain('reader:')
})

it('`snapshot recover` refuses to run with a key that the lost cluster has removed, and says how to continue', async () => {
  const [shown, keyFlags] = await withOwnKeyLost(false)
  expect(await recover(shown, {}, keyFlags)).toMatch(
    /remove your own key.*hint: .*`muster operator add KEY`/s,
  )
})

it('`snapshot recover` refuses a backup that this version of Kubernetes cannot read', async () => {
  running('v1.32.1+k3s1')
  expect(await recover(await preview(), { stdin: 'y\n' })).toContain('upgrade this cluster')
})

it('`snapshot recover` reports an incomplete recovery and lists what is missing if a restored app keeps crashing', async () => {
  expect(await recover(null)).toMatch(/is incomplete.*shop\/till: it crashes.*till:1: it is lost/s)
})

it('`snapshot recover` reports an incomplete recovery if all apps work, but it cannot list the volumes’ backups', async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(RecoveryProgress.prototype, 'untilRecovered').mockResolvedValue([])
  vi.spyOn(RecoveryProgress.prototype, 'unrestoredData').mockResolvedValue([
    { what: UNKNOWN_VOLUMES, why: 'the bucket does not answer' },
  ])
  expect(await recover(null)).toMatch(/is incomplete.*the bucket does not answer/s)
})

it('`snapshot recover` shows the age and origin of each volume’s backup, and says why a volume will not be restored automatically', async () => {
  running('v1.33.10+k3s1')
  const shown = await preview()
  const made = {
    id: 'a'.repeat(64),
    at: 0,
    kind: 'consistent',
    bytes: 1,
    machine: 'node-1',
    volume: 'pvc-1',
  } as const
  const backup = {
    ...made,
    cluster: shown.backup.cluster,
    server: '',
    store: 'folder',
    place: '/mnt/usb',
  } as const
  const volumes = [{ claim: 'shop/till', backup, doubts: ['there is a much newer live copy'], notes: [] }]
  const takeover = { manifests: [], isKnown: true, present: [], remarks: [] }
  expect(await recover({ ...shown, takeover, volumes }, { stdin: 'n\n' })).toMatch(
    /shop\/till: .+ old .+ consistent, from node-1 of the lost cluster \w{8}, in \/mnt\/usb\n +waits for .* much newer/,
  )
})

it('`snapshot recover --dry-run` shows the changes and sends no command, even with --yes', async () => {
  running('v1.33.10+k3s1')
  expect(await recover(await preview(), {}, ['--dry-run', '--yes'])).toContain(
    'address: not set → 192.0.2.10',
  )
})
