import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { packTar } from 'modern-tar'
import { beforeEach, expect, it } from 'vitest'
import { LEVEL } from '../../../src/core/base/levels.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { archivesInUse } from '../../../src/core/kubernetes/app-archives.ts'
import { plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { openArchive } from '../../../src/features/apps/cli/image-archive.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'

const lab = useDaemon()
const settings: ClusterSettings = {
  ...{ servers: 'auto', admission: 'open', promote: 'founders', replaceAfterMs: 900_000, operators: [] },
  ...{ maxNodes: 1_000, vpnMode: 'wireguard', vpnCidr: '10.86.0.0/16', distribution: 'k3s' },
  k3s: plainKubernetes(),
}
const SHOP = 'docker.io/library/shop:2'
const FORMER = {
  app: 'shop',
  sha256: 'a'.repeat(64),
  size: 1,
  images: ['docker.io/library/shop:1'],
  architectures: ['amd64'],
}

function fileWith(name: string, content: string | Uint8Array): string {
  writeFileSync(join(lab().directory, name), content)
  return join(lab().directory, name)
}
const tarOf = (files: Record<string, unknown>) =>
  packTar(
    Object.entries(files).map(([name, value]) => {
      const body = JSON.stringify(value)
      return { header: { name, size: body.length }, body }
    }),
  )
const config = (architecture = 'amd64') => ({ architecture, os: 'linux', rootfs: {} })
const saved = (RepoTags: string[] | null, architecture?: string) =>
  tarOf({ 'c0ffee.json': config(architecture), 'manifest.json': [{ RepoTags }] })

async function apply(image: string, archive: Uint8Array, { isArriving = true, flags = [] as string[] } = {}) {
  const { daemon, socket } = lab()
  const sumOf = (content: Uint8Array) => createHash('sha256').update(content).digest('hex')
  const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'shop' }, spec: { containers: [{ image }] } }
  const manifest = fileWith('shop.json', JSON.stringify(pod))
  const report = {
    architecture: 'amd64',
    ready: isArriving ? [sumOf(archive)] : [],
    faults: { [sumOf(archive)]: 'the disk is full' },
  }
  daemon.appImages = () => ({ archives: [FORMER], machines: [{ name: 'rack-2', report }] })
  daemon.onOrder = () => {
    if (daemon.manifestsTaken.length > 0)
      daemon.appsNow = [
        {
          name: 'shop',
          sha256: sumOf(readFileSync(manifest)),
          state: 'applied',
          reason: null,
          objects: null,
        },
      ]
  }
  const ran = await run(
    ['app', 'apply', manifest, '--image', fileWith('shop.tar', archive), '--socket', socket, ...flags],
    isArriving ? {} : { timeout: AbortSignal.abort() },
  )
  return { ...ran, commands: daemon.orders.flatMap(({ command }) => ('dryRun' in command ? [] : command)) }
}

beforeEach(async () => {
  const { daemon } = lab()
  daemon.planSettings = { index: 4, settings }
  daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, level: LEVEL } }
  await lab().start()
})

it('the new image goes before the manifest, and the former one after it', async () => {
  const { commands, stderr } = await apply('shop:2', await saved(['shop:2']))
  expect(commands, stderr).toMatchObject([
    { add: { images: [SHOP] } },
    { verb: 'manifest' },
    { drop: [FORMER.sha256] },
  ])
})

it('the manifest is not applied while a machine lacks the image', async () => {
  const { commands, stderr } = await apply('shop:2', await saved(['shop:2']), {
    isArriving: false,
  })
  expect(stderr).toContain('images to reach rack-2: the disk is full')
  expect(commands).toMatchObject([{ verb: 'archives' }])
})

it('a dry run changes nothing', async () => {
  const { commands, stdout } = await apply('shop:2', await saved(['shop:2']), { flags: ['--dry-run'] })
  expect([commands, stdout]).toEqual([[], expect.stringContaining(`${SHOP} would go to all machines`)])
})

it.each([
  ['which the manifest does not reference', 'shop:3', () => saved(['shop:2'])],
  ['would still pull', 'shop', () => saved(['shop:latest'])],
  ['is built for arm64, but the cluster’s machines are amd64', 'shop:2', () => saved(['shop:2'], 'arm64')],
  ['has an image without a name', 'shop:2', () => saved(null)],
  ['has no image for Linux', 'shop:2', () => tarOf({ 'etc/hostname': 'exported' })],
  ['is not an image archive', 'shop:2', async () => (await saved(['shop:2'])).subarray(0, 1_550)],
  [
    'is not an image archive',
    'shop:2',
    async () => Buffer.from(`\ufeff${Buffer.from(await saved(['shop:2']))}`, 'utf16le'),
  ],
])('a file is refused that %s', async (words, image, archive) => {
  const { code, commands, stderr } = await apply(image, await archive())
  expect([code, commands, stderr]).toEqual([2, [], expect.stringContaining(words)])
})

it('packed files and OCI archives are read alike', async () => {
  const annotations = { 'io.containerd.image.name': SHOP, 'org.opencontainers.image.ref.name': '2' }
  const oci = await tarOf({ './index.json': { manifests: [{ annotations }] }, 'blobs/sha256/c0': config() })
  for (const content of [oci, gzipSync(oci), zstdCompressSync(oci)])
    expect((await openArchive(fileWith('any', content))).archive).toMatchObject({
      images: [SHOP],
      size: oci.length,
    })
})

it('a newer file of the same image takes the place of the older one, but not of another architecture’s', () => {
  const [arm, newer] = [
    { ...FORMER, architectures: ['arm64'] },
    { ...FORMER, size: 2 },
  ]
  expect(archivesInUse([FORMER, arm, newer], new Set(FORMER.images))).toEqual([arm, newer])
})
