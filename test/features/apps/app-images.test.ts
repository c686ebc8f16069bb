import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { packTar } from 'modern-tar'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { archivesInUse } from '../../../src/core/kubernetes/app-archives.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { HISTORY_ROUTES } from '../../../src/features/apps/api.ts'
import { noKubernetesApiError } from '../../../src/features/apps/apps.ts'
import { openArchive } from '../../../src/features/apps/cli/image-archive.ts'
import { checkImages } from '../../../src/features/apps/cli/image-checks.ts'
import { AppImages } from '../../../src/features/apps/images/app-images.ts'
import type { Containerd, StoredImage } from '../../../src/features/apps/images/containerd.ts'
import { restartIfUsing } from '../../../src/features/apps/rollback-pods.ts'
import { imageWarnings } from '../../../src/features/backups/takeover.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { PeerCallError } from '../../../src/host/net/rpc/protocol.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { putFile } from '../../directories.ts'

const lab = useDaemon()
const settings: ClusterSettings = {
  ...CLUSTER,
  maxNodes: 1_000,
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}
const SHOP = 'docker.io/library/shop:2'
const FORMER = {
  app: 'shop',
  sha256: 'a'.repeat(64),
  size: 1,
  images: ['docker.io/library/shop:1'],
  architectures: ['amd64'],
}

const fileWith = (name: string, content: string | Uint8Array): string =>
  putFile(join(lab().directory, name), content)
const tarOf = (files: Record<string, unknown>) =>
  packTar(
    Object.entries(files).map(([name, value]) => {
      const body = JSON.stringify(value)
      return { header: { name, size: body.length }, body }
    }),
  )
const config = (architecture = 'amd64') => ({ architecture, os: 'linux', rootfs: {} })
const saved = (RepoTags: string[] | null, architecture?: string) =>
  tarOf({ 'c0ffee.json': config(architecture), 'manifest.json': [{ Config: 'c0ffee.json', RepoTags }] })
/** An OCI archive of a two-platform image, of which only amd64 has its layer. */
const ociOf = (annotations: object, omitted = '') => {
  const digests = (...names: string[]) => names.map((name) => ({ digest: `sha256:${name}` }))
  const blobs = Object.entries({
    index: { manifests: digests('amd', 'arm') },
    amd: { config: digests('config')[0], layers: digests('layer') },
    arm: { config: digests('armConfig')[0], layers: digests('armLayer') },
    config: config(),
    armConfig: config('arm64'),
    layer: '',
  }).filter(([name]) => name !== omitted)
  return tarOf({
    './index.json': { manifests: [{ digest: 'sha256:index', annotations }] },
    ...Object.fromEntries(blobs.map(([name, blob]) => [`blobs/sha256/${name}`, blob])),
  })
}
const REF = 'org.opencontainers.image.ref.name'

async function apply(
  image: string,
  archive: Uint8Array,
  { isArriving = true, outages = 0, losesUpload = false, flags = [] as string[] } = {},
) {
  const { daemon, socket } = lab()
  const sumOf = (content: Uint8Array) => createHash('sha256').update(content).digest('hex')
  const pod = {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'shop' },
    spec: { containers: [{ name: 'web', image }] },
  }
  const manifest = fileWith('shop.json', JSON.stringify(pod))
  const report = {
    architecture: 'amd64',
    ready: isArriving ? [sumOf(archive)] : [],
    faults: { [sumOf(archive)]: 'the disk is full' },
  }
  let lostOrders = 0
  const images = () => ({
    archives: [
      FORMER,
      ...daemon.orders
        .slice(lostOrders)
        .flatMap(({ command }) =>
          command.verb === 'archives' && command.add ? { ...command.add, app: 'shop' } : [],
        ),
    ],
    machines: [{ name: 'rack-2', report }],
  })
  let outagesLeft = outages
  daemon.appImages = () => {
    if (images().archives.length > 1 && outagesLeft-- > 0)
      throw new PeerCallError('MUSTER_E_API_TIMEOUT', 'no answer', 'wait')
    return images()
  }
  daemon.onOrder = () => {
    if (losesUpload && lostOrders === 0 && daemon.receivedManifests.length > 0)
      lostOrders = daemon.orders.length
    if (daemon.receivedManifests.length > 0)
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
  daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, level: MAX_FORMAT_LEVEL } }
  await lab().start()
})

it('`app apply --image` uploads the new container image before applying the manifest, and does not delete the previous image', async () => {
  const { commands, stderr } = await apply('shop:2', await saved(['shop:2']))
  expect(commands, stderr).toMatchObject([{ add: { images: [SHOP] } }, { verb: 'manifest' }])
})

it('`app apply --image` does not apply the manifest while a machine lacks the container image', async () => {
  const { commands, stderr } = await apply('shop:2', await saved(['shop:2']), {
    isArriving: false,
  })
  expect(stderr).toContain('images to reach rack-2: the disk is full')
  expect(commands).toMatchObject([{ verb: 'archives' }])
})

it('`app apply --image --dry-run` prints which container image would be copied, and changes nothing in the cluster', async () => {
  const { commands, stdout } = await apply('shop:2', await saved(['shop:2']), { flags: ['--dry-run'] })
  expect([commands, stdout]).toEqual([[], expect.stringContaining(`${SHOP} would be copied to all machines`)])
})

it.each([
  [
    'has no image that the app uses',
    'which the manifest does not reference',
    'till:3',
    () => saved(['shop:latest']),
  ],
  [
    'has a different image tag than the app’s manifest',
    'shop:latest, but the container web of Pod shop uses docker.io/library/shop:1.5',
    'shop:1.5',
    () => saved(['shop:latest']),
  ],
  [
    'is in OCI format and omits the registry from the image name',
    'names its image shop:2, but',
    'shop:2',
    () => ociOf({ [REF]: 'shop:2' }),
  ],
  ['lacks the image’s config blob', 'is incomplete', 'shop:2', () => ociOf({ [REF]: SHOP }, 'config')],
  ['lacks a layer', 'is incomplete', 'shop:2', () => ociOf({ [REF]: SHOP }, 'layer')],
  [
    'has two images, one of them for the wrong CPU architecture',
    'is built for arm64',
    'shop:2',
    () =>
      tarOf({
        a: config('arm64'),
        b: config(),
        'manifest.json': [
          { Config: 'a', RepoTags: ['shop:2'] },
          { Config: 'b', RepoTags: ['redis:7'] },
        ],
      }),
  ],
  [
    'has an image tagged `latest`, a tag that makes Kubernetes pull from a registry instead',
    'would still pull',
    'shop',
    () => saved(['shop:latest']),
  ],
  [
    'is for the wrong architecture',
    'is built for arm64, but the cluster’s machines are amd64',
    'shop:2',
    () => saved(['shop:2'], 'arm64'),
  ],
  ['has an untagged image', 'has an image without a name', 'shop:2', () => saved(null)],
  [
    'is an ordinary tar file without a container image',
    'has no image for Linux',
    'shop:2',
    () => tarOf({ 'etc/hostname': 'exported' }),
  ],
  [
    'is truncated',
    'is not an image archive',
    'shop:2',
    async () => (await saved(['shop:2'])).subarray(0, 1_550),
  ],
  [
    'was re-encoded as UTF-16',
    'is not an image archive',
    'shop:2',
    async () => Buffer.from(`\ufeff${Buffer.from(await saved(['shop:2']))}`, 'utf16le'),
  ],
])(
  '`app apply --image` exits with 2 and changes nothing if the image archive %s',
  async (_, words, image, archive) => {
    const { code, commands, stderr } = await apply(image, await archive())
    expect([code, commands, stderr]).toEqual([2, [], expect.stringContaining(words)])
  },
)

it('`app apply --image` fails if a container’s default imagePullPolicy would bypass the uploaded image, and only warns about an explicit `Always`', async () => {
  const given = await openArchive(fileWith('shop.tar', await saved(['shop:latest', 'shop:2'])))
  const check = (container: object, otherPolicy: string, architectures = ['amd64']) => {
    const spec = {
      initContainers: [{ name: 'init', ...container }],
      containers: [{ image: 'redis:7', imagePullPolicy: otherPolicy }],
    }
    return checkImages([given], JSON.stringify({ kind: 'Pod', spec }), { architectures, isUpdate: true })
  }
  expect(() => check({ image: 'shop' }, 'IfNotPresent')).toThrow(/container init .* would still pull/)
  expect(check({ image: 'shop:2', imagePullPolicy: 'Always' }, 'Never')).toEqual([
    expect.stringContaining('without its registry'),
  ])
  expect(check({ image: 'shop:1', args: ['shop:2'] }, 'Never')).toEqual([
    expect.stringContaining('uses docker.io/library/shop:1'),
  ])
  expect(check({ image: 'shop:2' }, 'Never')).toEqual([
    expect.stringContaining('created with the tag latest'),
  ])
  const local = { image: 'shop', imagePullPolicy: 'IfNotPresent' }
  expect(check(local, 'Always')).toEqual([])
  expect(check(local, 'Always', ['amd64', 'arm64'])).toEqual([expect.stringContaining('the arm64 machines')])
})

it('muster reads the same content from an OCI archive whether it is uncompressed or compressed with gzip or zstd', async () => {
  const annotations = { 'io.containerd.image.name': SHOP, 'org.opencontainers.image.ref.name': '2' }
  const oci = await ociOf(annotations)
  for (const content of [oci, gzipSync(oci), zstdCompressSync(oci)])
    expect((await openArchive(fileWith('any', content))).archive).toMatchObject({
      images: [SHOP],
      architectures: ['amd64'],
      size: oci.length,
    })
})

it('a newly uploaded archive of a container image supersedes an older archive of that image only if both are for the same CPU architecture', () => {
  const [arm, newer] = [
    { ...FORMER, architectures: ['arm64'] },
    { ...FORMER, size: 2 },
  ]
  expect(archivesInUse([FORMER, arm, newer], new Set(FORMER.images))).toEqual([arm, newer])
})

it.for([
  [
    'an error for an uploaded container image if the machine is meant to run pods',
    true,
    { ready: [], faults: { [FORMER.sha256]: expect.stringContaining('containerd') } },
  ],
  [
    'an uploaded container image as ready if the machine is not meant to run pods',
    false,
    { ready: [FORMER.sha256] },
  ],
] as const)('a machine without access to containerd reports %s', async ([, runsPods, report]) => {
  const images = new AppImages({
    architecture: 'amd64',
    clock: SYSTEM_CLOCK,
    log: () => undefined,
    runsPods: () => runsPods,
    containerd: () => null,
    driver: { plan: () => ({ archives: [FORMER] }) } as never,
    content: { keep: async () => [], find: async () => 'archive' } as never,
  })
  onTestFinished(() => images.stop())
  await expect.poll(() => images.report()).toMatchObject(report)
})

it('disaster recovery warns about container images that an app’s manifest uses but that the backup does not contain', async () => {
  const packed = gzipSync(
    'apiVersion: v1\nkind: Pod\nspec: {containers: [{image: "shop:1"}, {image: "shop:2"}]}',
  ).toString('base64')
  expect(
    await imageWarnings({ manifests: [{ name: 'shop', sha256: '', url: null, packed }] }, [FORMER]),
  ).toEqual([expect.stringContaining(`them: ${SHOP}.`)])
})

it.for([
  ['restarts', 'shop:2', ['GET', 'PATCH']],
  ['does not restart', 'redis:7', ['GET']],
] as const)(
  'an app rollback to an earlier build of the image shop:2 %s a Deployment that uses %s',
  async ([, image, expected]) => {
    const sent: string[] = []
    const request = async (method: string, path: string): Promise<string> => {
      sent.push(`${method} ${path}`)
      return JSON.stringify({ spec: { template: { spec: { containers: [{ image }] } } } })
    }
    await restartIfUsing({ request }, SYSTEM_CLOCK, { kind: 'Deployment', namespace: 'a', name: 'b' }, [SHOP])
    expect(sent).toEqual(expected.map((method) => `${method} /apis/apps/v1/namespaces/a/deployments/b`))
  },
)

it('`app apply --image --dry-run` sends the request to add the container image to the daemon, marked as a dry run', async () => {
  await apply('shop:2', await saved(['shop:2']), { flags: ['--dry-run'] })
  expect(lab().daemon.orders.at(-1)?.command).toMatchObject({ verb: 'archives', dryRun: true })
})

it('`app apply --image` keeps waiting for the images if the daemon is briefly unavailable', async () => {
  expect(await apply('shop:2', await saved(['shop:2']), { outages: 1 })).toMatchObject({ code: 0 })
})

it('`app apply --image` fails if its upload was deleted before the manifest arrived', async () => {
  expect(await apply('shop:2', await saved(['shop:2']), { losesUpload: true })).toMatchObject({
    code: 1,
    stdout: '',
    stderr: expect.stringMatching(/somebody else changed shop.*run the command again/s),
  })
})

it('a machine deletes an uploaded image that has left the plan, but no image that a container uses or that muster did not import', async () => {
  const named = (name: string, digest: string, archive: string | null = 'gone'): StoredImage => ({
    name,
    digest,
    archive,
  })
  const unwanted = [named('shop:0', 'zero'), named('sha256:zero', 'zero', null), named('till:0', 'shared')]
  const kept = [
    named('docker.io/library/shop:1', 'one', FORMER.sha256),
    named('shop:running', 'running'),
    named('shop:alias', 'running'),
    named('redis:7', 'shared', null),
    named('sha256:shared', 'shared', null),
  ]
  let stored = [...unwanted, ...kept]
  const containerd: Containerd = {
    images: async () => stored,
    imagesInUse: async () => new Set(['shop:running']),
    import: () => expect.fail('the planned image is already there'),
    async remove(names) {
      stored = stored.filter(({ name }) => !names.includes(name))
    },
  }

  const images = new AppImages({
    architecture: 'amd64',
    clock: SYSTEM_CLOCK,
    log: () => undefined,
    runsPods: () => true,
    containerd: () => containerd,
    driver: { plan: () => ({ archives: [FORMER] }) } as never,
    content: { keep: async () => [], find: async () => 'archive' } as never,
  })
  onTestFinished(() => images.stop())
  await expect.poll(() => stored).toEqual(kept)
})

describe('for an app that has only uploaded images, `app remove`', () => {
  const ABANDONED = { ...FORMER, sha256: 'b'.repeat(64) }
  const VERSION = {
    number: 1,
    sha256: '',
    content: '',
    sequence: 1,
    index: 1,
    at: null,
    who: null,
    why: null,
  }

  /** A kept version needs the upload FORMER, and nothing needs ABANDONED. Returns the deleted uploads too. */
  async function remove({ flags = [] as string[], isHistoryReadable = true, isUsedByPod = false } = {}) {
    const { daemon, socket } = lab()
    const dropped = () =>
      daemon.orders.flatMap(({ command }) => (command.verb === 'archives' ? command.drop : []))
    daemon.appImages = () => ({
      archives: [FORMER, ABANDONED].filter(({ sha256 }) => isUsedByPod || !dropped().includes(sha256)),
      machines: [],
    })
    const appHistory = () => {
      if (!isHistoryReadable) throw noKubernetesApiError()
      return { versions: [{ ...VERSION, archives: [FORMER] }], names: ['shop'] }
    }
    const routes = [
      ...bindRoutes({ appHistory: HISTORY_ROUTES.appHistory }, { appHistory }),
      ...daemon.featureRoutes(),
    ]
    daemon.featureRoutes = () => routes
    await lab().stop()
    await lab().start()
    return { ...(await run(['app', 'remove', 'shop', '--socket', socket, ...flags])), dropped: dropped() }
  }

  it('deletes the uploads that no kept version needs', async () => {
    expect(await remove()).toMatchObject({
      stdout: 'the images of shop are removed\n',
      dropped: [ABANDONED.sha256],
    })
  })

  it('deletes nothing with --dry-run', async () => {
    expect(await remove({ flags: ['--dry-run'] })).toMatchObject({ code: 0, dropped: [] })
  })

  it('deletes nothing if the history cannot be read', async () => {
    expect(await remove({ isHistoryReadable: false })).toMatchObject({
      stderr: expect.stringContaining('a kept version needs the images of shop'),
      dropped: [],
    })
  })

  it('does not report an upload as removed if the daemon has kept it', async () => {
    const { code, stdout } = await remove({ isUsedByPod: true })
    expect([code, stdout]).toEqual([0, expect.not.stringContaining('are removed')])
  })
})
