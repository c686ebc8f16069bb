/** Tests the backups that precede the deletion of a claim, with a complete daemon and the real restic. */
import { globSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { map, sha256Of } from './app-checks.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { localClaim } from './objects.ts'
import { describeNeeds } from './tested-program.ts'
import { SOON, succeeds } from './volume-checks.ts'

const CLAIMS = '/api/v1/namespaces/default/persistentvolumeclaims'

describeNeeds(['node'], 'an app’s PersistentVolumeClaim', () => {
  let cluster: Cluster
  let server: LabHost
  const tryMuster = (line: string) => server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
  const muster = (line: string) => succeeds(tryMuster(line))
  const exists = async (name: string) => (await callApi(server, 'GET', `${CLAIMS}/${name}`)).status === 200

  /** Applies an app with a claim and creates its volume. Without a directory, the volume's backup fails. */
  async function install(name: string, hasDirectory: boolean): Promise<void> {
    const volume = localVolume(name, server.name, 'default')
    if (hasDirectory) await succeeds(server.exec(['mkdir', '-p', `${volume.spec.local.path}/books`]))
    const claim = { ...localClaim(name), apiVersion: 'v1', kind: 'PersistentVolumeClaim' }
    await muster(`app apply ${cluster.lab.share(`${name}.json`, JSON.stringify(claim))} -n default`)
    await callApi(server, 'POST', '/api/v1/persistentvolumes', { body: volume })
  }

  /** Deletes the app's volume as a provisioner would, and returns what a rollback would then do. */
  async function previewRollback(name: string): Promise<string> {
    await callApi(server, 'DELETE', `/api/v1/persistentvolumes/pvc-${name}`)
    return await muster(`app rollback ${name} --dry-run`)
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'claim-deletion', hosts: 1 })
    server = cluster.host(1)
    await startAll([server])
    await serversOf(cluster, [server])
  })
  afterAll(() => cluster?.lab.destroy())

  it('is backed up and then deleted by `app remove`, and a later `app rollback --dry-run` names the backup that it would restore', async () => {
    await install('till', true)
    expect(await muster('app remove till --dry-run')).toContain('first backs up default/till')
    await muster('app remove till --yes')
    expect(await exists('till')).toBe(false)
    expect(await previewRollback('till')).toContain('muster first restores default/till from')
  })

  it('cannot be deleted by `app remove`, `app apply` or `config set` while the volume’s backup fails, unless --skip-volume-backup is passed', async () => {
    await install('stock', false)
    const file = cluster.lab.share('stock.yaml', map('stock'))
    for (const line of [
      'app remove stock',
      `app apply ${file} --name stock`,
      `config set distribution.manifests [${file}]`,
    ])
      expect(await tryMuster(`${line} --yes`)).toMatchObject({
        exitCode: 1,
        stderr: expect.stringContaining('--skip-volume-backup'),
      })
    expect((await callApi(server, 'GET', `${CLAIMS}/stock`)).text).toMatch(/^(?!.*deletionTimestamp).*"uid"/s)
    await muster('app remove stock --yes --skip-volume-backup')
    await expect.poll(() => exists('stock'), SOON).toBe(false)
  })

  /** Backs up a volume, and then overwrites bytes in the middle of its stored data. Returns the repository's path. */
  async function installDamaged(name: string): Promise<string> {
    await install(name, true)
    const { path } = localVolume(name, server.name, 'default').spec.local
    await succeeds(server.exec(['dd', 'if=/dev/urandom', `of=${path}/books/data`, 'bs=100k', 'count=1']))
    await muster(`volume save default/${name}`)
    const repository = defined(globSync(`${server.access.stateDirectory}/volumes/*/default/${name}`)[0])
    for (const pack of globSync(`${repository}/data/*/*`).filter((file) => statSync(file).size > 100_000))
      writeFileSync(pack, readFileSync(pack).fill(0, 1_000, 1_016))
    return repository
  }

  it('is kept by `app remove` while its only repository is damaged, and is deleted once that is moved aside', async () => {
    const repository = await installDamaged('prices')
    expect(await tryMuster('app remove prices --yes')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringContaining('is damaged'),
    })
    expect(await exists('prices')).toBe(true)
    renameSync(repository, `${server.access.stateDirectory}/damaged`)
    await muster('volume save default/prices')
    await expect.poll(() => exists('prices'), SOON).toBe(false)
  })

  it('is kept after removal from the manifest if the volume cannot be backed up, and is deleted once annotated with muster.dev/backup=none', async () => {
    await install('menu', false)
    const post = (path: string, body: object) =>
      succeeds(
        server.exec([
          'curl',
          '-sf',
          '--unix-socket',
          '/run/muster.sock',
          '--json',
          JSON.stringify(body),
          `http://muster/v1/${path}`,
        ]),
      )
    await post('manifests', { name: 'menu', text: map('menu') })
    await post('commands/manifest', { name: 'menu', file: { url: null, sha256: sha256Of(map('menu')) } })
    await expect
      .poll(async () => (await statusOf(server)).problems, SOON)
      .toContainEqual(
        expect.objectContaining({
          code: 'volume.not-deleted.default/menu',
          hint: expect.stringContaining('muster.dev/backup=none'),
        }),
      )
    await callApi(server, 'PATCH', `${CLAIMS}/menu`, {
      body: { metadata: { annotations: { 'muster.dev/backup': 'none' } } },
    })
    await expect.poll(() => exists('menu'), SOON).toBe(false)
  })

  it('stops `app remove` if an annotation disables its backups, unless --skip-volume-backup is passed', async () => {
    await install('cache', true)
    await callApi(server, 'PATCH', `${CLAIMS}/cache`, {
      body: { metadata: { annotations: { 'muster.dev/backup': 'none' } } },
    })
    expect(await tryMuster('app remove cache --yes')).toMatchObject({
      exitCode: 1,
      stderr: expect.stringMatching(/default\/cache: backups are disabled.*--skip-volume-backup/s),
    })
    expect(await exists('cache')).toBe(true)
    await muster('app remove cache --yes --skip-volume-backup')
    await expect.poll(() => exists('cache'), SOON).toBe(false)
  })

  it('that kubectl deletes stays until its last write is backed up', async () => {
    const volume = localVolume('sales', server.name, 'default')
    const { path } = volume.spec.local
    await succeeds(server.exec(['sh', '-c', `mkdir -p ${path}; echo morning >${path}/rows`]))
    await callApi(server, 'POST', '/api/v1/persistentvolumes', { body: volume })
    await callApi(server, 'POST', CLAIMS, { body: localClaim('sales') })
    await expect
      .poll(async () => (await callApi(server, 'GET', `${CLAIMS}/sales`)).text, SOON)
      .toContain('muster.dev/final-backup')
    await muster('volume save default/sales')

    await succeeds(server.exec(['sh', '-c', `echo evening >${path}/rows`]))
    await callApi(server, 'DELETE', `${CLAIMS}/sales`)
    await expect.poll(() => exists('sales'), SOON).toBe(false)
    await muster(`volume get default/sales rows --output ${path}.saved`)
    expect(await succeeds(server.exec(['cat', `${path}.saved`]))).toContain('evening')
  })

  it('is backed up before its deletion even if volume_backups is never', async () => {
    await muster('config set volume_backups never --yes')
    await install('notes', true)
    await muster('app remove notes --yes')
    expect(await exists('notes')).toBe(false)
    expect(await previewRollback('notes')).toContain('muster first restores default/notes from')
  })
})
