/** Removes, in turn, each optional file of a running server, and restarts muster. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer, type Published } from '../../lab/machines/origin.ts'
import { isReady } from '../../lab/machines/view.ts'
import { FILE_KEYS, namingEveryFile } from '../config/named-files.ts'
import { defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, logged, statusOf, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, PROGRAM } from './clusters.ts'
import { FIRST_VERSION } from './machines.ts'
import { writeAirgapArchive } from './objects.ts'
import { describeNeeds } from './tested-program.ts'

const FILES = `${DISK_PATH}/files`
const CONFIG = `${DISK_PATH}/muster.yaml`
const DATABASE = 'http://127.0.0.1:12379'
const PEM = '-----BEGIN CERTIFICATE-----\nc2hvcA==\n-----END CERTIFICATE-----\n'
const SLOTS = {
  booted: { slot: 'a' },
  next: { slot: 'a', once: false },
  slots: [{ slot: 'a', digest: null, version: 'v1', state: 'good' }],
  fallback: null,
}
const namespace = (name: string): string => `apiVersion: v1\nkind: Namespace\nmetadata: {name: ${name}}\n`

/** The files that muster writes for k3s, containerd and the resolver. */
const WRITTEN_FOR_OTHERS = [
  '/etc/hosts',
  '/etc/rancher',
  '/var/lib/rancher/k3s/server/manifests',
  '/var/lib/rancher/k3s/agent/images',
  '/var/lib/rancher/k3s/agent/etc',
  `${STATE_PATH}/ca-bundle.pem`,
  `${STATE_PATH}/k3s`,
]

describeNeeds(['fake'], 'a running server whose muster restarts', () => {
  const scratch = useSharedDirectory()
  let cluster: Cluster
  let server: LabHost
  let withAllFiles: object

  const run = (script: string, input = ''): Promise<string> =>
    outputOf(server.exec(['sh', '-ec', script], { input }))

  async function startMuster(): Promise<void> {
    await server.startDaemon({ upArguments: ['--config', CONFIG, '--state', STATE_PATH] })
    await untilView([server], 'the server is ready', (view) => isReady(view, 1))
  }

  /** muster can be ready before it has updated k3s' files. It then installs the binary for k3s' next start. */
  async function restartMuster(): Promise<void> {
    const binary = `${STATE_PATH}/k3s/bin/k3s`
    await server.kill9()
    await run(`rm ${binary}`)
    await startMuster()
    await untilSeen([server], 'muster has updated the files', () => run(`ls ${binary}`))
  }

  async function whatRuns(): Promise<object> {
    const checksums = await run(`find -L ${WRITTEN_FOR_OTHERS.join(' ')} -type f | sort | xargs sha256sum`)
    return { files: checksums.split('\n'), pids: await machineOf(cluster, server).pids() }
  }

  /** Publishes the downloads, and returns a function that finds one by its key, such as `images.0`. */
  async function publishDownloads(): Promise<(key: string) => Published> {
    const origin = await OriginServer.start(cluster.lab)
    await writeAirgapArchive(join(scratch, 'airgap.tar'))
    writeFileSync(join(scratch, 'till.yaml'), namespace('till'))
    const downloads = Object.entries({
      download: await origin.publish(join(cluster.lab.directory, 'shared/k3s'), 'k3s'),
      images: await origin.publish(join(scratch, 'airgap.tar'), 'airgap.tar'),
      manifests: await origin.publish(join(scratch, 'till.yaml'), 'till.yaml'),
    })
    return (key) => defined(downloads.find(([kind]) => key.includes(kind)))[1]
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'missing-files', hosts: 1 })
    server = cluster.host(1)
    const listening = ['--listen-client-urls', DATABASE, '--advertise-client-urls', DATABASE]
    server.spawn(['etcd', '--data-dir', `${DISK_PATH}/etcd`, ...listening])
    const downloadOf = await publishDownloads()

    const texts: Record<string, string> = {
      token_file: cluster.token,
      'distribution.manifests.0.file': namespace('shop'),
      'distribution.external_db_file': DATABASE,
      'origin.ca_file': PEM,
      'backups.s3_credentials_file': 'aws_access_key_id = a\naws_secret_access_key = b\n',
      'events.key_file': 'k'.repeat(32),
      'os.exec': `#!/bin/sh\necho '${JSON.stringify(SLOTS)}'\n`,
      'os.registries.0.password_file': 'robots-secret',
      'os.registries.0.ca_file': PEM,
    }
    for (const key of FILE_KEYS.filter((each) => each.endsWith('.checksum'))) {
      const { url, checksum } = downloadOf(key)
      texts[key] = `${checksum}  ${url.split('/').at(-1)}\n`
    }
    await run(`mkdir ${FILES}; cp ${PROGRAM} ${FILES}/distribution.bin`)
    for (const [key, text] of Object.entries(texts)) {
      await run(`cat >${FILES}/${key}; chmod 700 ${FILES}/${key}`, text)
    }
    const muster = namingEveryFile(
      (key) => `${FILES}/${key}`,
      (key) => downloadOf(key).url,
      FIRST_VERSION,
    )
    await run(`cat >${CONFIG}`, stringify({ muster }))

    await startMuster()
    await untilSeen([server], 'both manifests are applied', async () => {
      const namespaces = (await machineOf(cluster, server).raw('/api/v1/namespaces')) ?? ''
      return namespaces.includes('"shop"') && namespaces.includes('"till"')
    })
    withAllFiles = await whatRuns()
  })
  afterAll(() => cluster?.lab.destroy())

  it.each(FILE_KEYS.filter((key) => key !== 'token_file'))(
    'without %s keeps its k3s, and every file that muster has written for other programs',
    async (key) => {
      await run(`mv ${FILES}/${key} ${FILES}/removed`)
      try {
        await restartMuster()
        // Every restart withdraws the manifests for a moment, which does not affect their objects.
        await expect.poll(whatRuns, { timeout: 60_000, interval: 500 }).toEqual(withAllFiles)
        expect(logged(server, 'datastore.ending')).toEqual([])
      } finally {
        await run(`mv ${FILES}/removed ${FILES}/${key}`)
      }
    },
  )

  it('without the URL of its database warns until the file is back', async () => {
    const file = `${FILES}/distribution.external_db_file`
    const noEndpoint = async () =>
      (await statusOf(server)).problems.find(({ code }) => code === 'k3s.no-endpoint')
    await run(`mv ${file} ${FILES}/removed`)
    await restartMuster()
    expect(await noEndpoint()).toMatchObject({ severity: 'warning' })

    await run(`mv ${FILES}/removed ${file}`)
    await untilSeen([server], 'the warning ends', async () => (await noEndpoint()) === undefined)
  })
})

describeNeeds(['fake'], 'a running server that has no download for k3s', () => {
  it('keeps its k3s and its files if muster restarts without distribution.bin', async ({
    onTestFinished,
  }) => {
    const cluster = await createK3sCluster({
      name: 'missing-bin',
      hosts: 1,
      settings: { bin: `${DISK_PATH}/k3s` },
    })
    onTestFinished(() => cluster.lab.destroy())
    const server = cluster.host(1)
    const run = (script: string): Promise<string> => outputOf(server.exec(['sh', '-ec', script]))
    const whatRuns = async (): Promise<object> => ({
      files: await run(`find -L /etc/rancher ${STATE_PATH}/k3s -type f | sort | xargs sha256sum`),
      pids: await machineOf(cluster, server).pids(),
    })
    await run(`cp ${PROGRAM} ${DISK_PATH}/k3s`)
    await server.startDaemon()
    await untilView([server], 'the server is ready', (view) => isReady(view, 1))
    const before = await whatRuns()

    await server.kill9()
    await run(`rm ${DISK_PATH}/k3s`)
    await server.startDaemon()
    await untilSeen([server], 'muster has found k3s running, and misses its binary', async () => {
      const { problems } = await statusOf(server)
      return problems.some(({ code }) => code === 'k3s.no-binary') && logged(server, 'k3s.ready').length > 1
    })
    expect(await whatRuns()).toEqual(before)
    expect(logged(server, 'datastore.ending')).toEqual([])
  })
})
