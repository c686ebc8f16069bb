// @module-tag e2fsprogs
import { mkdtemp, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { beforeAll, beforeEach, describe, expect, it } from 'vitest'
import {
  DEFAULT_REGISTRY_SETTINGS,
  parseReference,
} from '../../../../src/host/os/images/registry/reference.ts'
import type { SlotError } from '../../../../src/host/os/slot-engine.ts'
import type { SlotKind } from '../../../../src/host/os/slot-settings.ts'
import { fetchForUpdateTool, fetchImage } from '../../../../src/host/os/sources/fetch-image.ts'
import {
  buildToolReference,
  type OfferOptions,
  type OfferRequest,
  offerImage,
} from '../../../../src/host/os/sources/image-offer.ts'
import { KeptImages } from '../../../../src/host/os/sources/kept-images.ts'
import { useSharedDirectory } from '../../../directories.ts'
import {
  containerOf,
  digestOf,
  indexOf,
  publish,
  type Registry,
  rootTree,
  startRegistry,
  tarOf,
} from '../images/containers.ts'
import { newSigner } from '../images/signer.ts'
import { noConversions } from './no-peers.ts'

const SIGNER = newSigner()

const shared = useSharedDirectory()
let work: string
let base: Buffer
let registry: Registry
/** The files in the fake content store. */
let files: Map<string, Buffer>

beforeAll(async () => {
  base = tarOf(rootTree(join(shared, 'root')))
})
beforeEach(async () => {
  work = await mkdtemp(join(shared, 'work-'))
  files = new Map()
})

const offerRequest = (source: string, more: Partial<OfferRequest> = {}): OfferRequest => ({
  source,
  architectures: [],
  signature: null,
  ...more,
})

const options = (more: Partial<OfferOptions> = {}): OfferOptions => ({
  kind: 'kairos',
  directory: work,
  keys: [],
  registries: new Map([[registry.host, { ...DEFAULT_REGISTRY_SETTINGS, caFile: registry.caFile }]]),
  env: {},
  conversions: noConversions(),
  content: {
    adoptLocal: async (path) => {
      const bytes = await readFile(path)
      files.set(digestOf(bytes), bytes)
      return { sha256: digestOf(bytes), size: bytes.length, url: null, name: 'image' }
    },
  },
  signal: new AbortController().signal,
  arch: 'x64',
  backoffMs: 1,
  ...more,
})

describe('an OS container image in a registry', () => {
  const amd = () => containerOf([base])
  const arm = () => containerOf([base], { architecture: 'arm64' })
  const multiPlatformIndex = (tag = 'v1') =>
    indexOf(
      [
        { built: amd(), architecture: 'amd64' },
        { built: arm(), architecture: 'arm64' },
      ],
      tag,
    )

  beforeEach(async () => {
    registry = await startRegistry(work, 'r.test')
    publish(registry, arm(), 'arm')
    publish(registry, amd(), 'v1', multiPlatformIndex())
    return () => registry[Symbol.asyncDispose]()
  })

  it('is converted to a disk image, which other machines fetch from a peer instead of the registry', async () => {
    const offer = await offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options())
    const [image] = offer.images
    expect(offer).toEqual({
      version: 'v1.2-container',
      images: [
        {
          digest: [...files.keys()][0],
          arch: null,
          size: image?.size,
          source: `docker://${registry.host}/os/test:v1@sha256:${digestOf(multiPlatformIndex())}`,
          signature: null,
        },
      ],
    })
    // A second machine gets the image from a peer, not from the registry.
    registry.requests.length = 0
    const there = join(work, 'there.img')
    const path = await fetchImage(
      { version: offer.version, images: offer.images },
      {
        directory: join(work, 'other'),
        env: {},
        keys: [],
        arch: 'x64',
        signal: new AbortController().signal,
        ensure: async ({ sha256, url }) => {
          expect(url).toBeNull()
          await writeFile(there, files.get(sha256) ?? '')
          return there
        },
      },
    )
    expect(path).toMatchObject({ digest: image?.digest, path: there })
    expect(registry.requests).toEqual([])
  })

  it('is pinned to a digest, so that later tag changes have no effect', async () => {
    const others = containerOf([base], { packing: 'plain' })
    const resolved = indexOf([{ built: amd(), architecture: 'amd64' }], 'first')
    publish(registry, amd(), 'moves', resolved)
    const offering = offerImage(offerRequest(`oci:${registry.host}/os/test:moves`), options())
    const offer = await offering
    publish(registry, others, 'moves')
    expect(offer.images[0]?.source).toMatch(new RegExp(`@sha256:${digestOf(resolved)}$`))
    const tags = registry.requests.filter((line) => line.includes('/manifests/moves'))
    expect(tags).toHaveLength(1)
  })

  it('is converted to a disk image without leaving a temporary .img file behind', async () => {
    await offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options())
    const left = await readdir(join(work, 'offered'))
    expect(left.filter((name) => name.endsWith('.img'))).toEqual([])
  })

  it.each<[SlotKind, (pinned: string) => string]>([
    ['bootc', (pinned) => pinned],
    ['rpm-ostree', (pinned) => `ostree-unverified-registry:${pinned}`],
    ['kairos-agent', (pinned) => `oci:${pinned}`],
    ['exec', (pinned) => pinned],
  ])(
    'is not downloaded by muster if the upgrade backend is "%s", which gets a reference pinned to a digest instead',
    async (kind, toReference) => {
      const offer = await offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options({ kind }))
      expect(offer.images.map(({ arch, digest }) => ({ arch, digest }))).toEqual([
        { arch: 'amd64', digest: digestOf(amd().manifest) },
        { arch: 'arm64', digest: digestOf(arm().manifest) },
      ])
      expect(files.size).toBe(0)
      expect(registry.sent).toBe(0)
      const [image] = offer.images
      expect(buildToolReference(kind, image?.source ?? '')).toBe(
        toReference(`${registry.host}/os/test@sha256:${digestOf(amd().manifest)}`),
      )
    },
  )

  it('gets its CPU architecture from the OCI image configuration if there is no multi-platform index', async () => {
    const offer = await offerImage(
      offerRequest(`docker://${registry.host}/os/test:arm`),
      options({ kind: 'bootc' }),
    )
    expect(offer).toMatchObject({
      version: 'v1.2-container',
      images: [{ arch: 'arm64', digest: digestOf(arm().manifest) }],
    })
  })

  it.each<[string, Partial<OfferRequest>, Partial<OfferOptions>, string, RegExp]>([
    [
      'if it has no variant for the local machine’s CPU architecture',
      {},
      { arch: 'arm' },
      'MUSTER_E_SLOT_ARCHITECTURE',
      /no image for linux\/arm/,
    ],
    [
      'on a bootc system if the image has no variant for a required CPU architecture',
      { architectures: ['riscv64'] },
      { kind: 'bootc' },
      'MUSTER_E_SLOT_ARCHITECTURE',
      /no image for riscv64, only for amd64, arm64/,
    ],
    [
      'if the machine upgrades with RAUC, which cannot install container images',
      {},
      { kind: 'rauc' },
      'MUSTER_E_SLOT_UNSUPPORTED',
      /\(rauc\) cannot use an image/,
    ],
    [
      'if a single signature is supplied for the variants of several CPU architectures',
      { signature: SIGNER.sign('any') },
      { kind: 'bootc', keys: [SIGNER.key] },
      'MUSTER_E_SLOT_SIGNATURE',
      /a signature covers only one image/,
    ],
    [
      'on a bootc system if the supplied signature is for a different digest',
      { architectures: ['amd64'], signature: SIGNER.sign(`sha256:${'0'.repeat(64)}\n`) },
      { kind: 'bootc', keys: [SIGNER.key] },
      'MUSTER_E_SLOT_SIGNATURE',
      /does not match/,
    ],
  ])('is refused %s', async (_, want, more, code, message) => {
    const offering = offerImage(offerRequest(`docker://${registry.host}/os/test:v1`, want), options(more))
    await expect(offering).rejects.toMatchObject({ code, message: expect.stringMatching(message) })
    expect(files.size).toBe(0)
  })

  it('is accepted on a bootc system with signing keys only if the image’s digest is signed', async () => {
    const source = `docker://${registry.host}/os/test:v1`
    const keys = [SIGNER.key]
    const offering = offerImage(
      offerRequest(source, { architectures: ['amd64'] }),
      options({ kind: 'bootc', keys }),
    )
    const line = `sha256:${digestOf(amd().manifest)}`
    await expect(offering).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_SIGNATURE',
      hint: expect.stringContaining(`echo ${line} >os.digest && minisign -S -m os.digest`),
    })
    const signature = SIGNER.sign(`${line}\n`)
    const signed = offerRequest(source, { architectures: ['amd64'], signature })
    const target = await offerImage(signed, options({ kind: 'bootc', keys }))
    const there = (images: typeof target.images, by = SIGNER) =>
      fetchForUpdateTool({ ...target, images }, 'bootc', {
        ...{ directory: work, env: {}, keys: [by.key], arch: 'x64', signal: new AbortController().signal },
        ensure: () => Promise.reject(new Error('a reference is no file')),
      })
    expect(await there(target.images)).toMatchObject({ ref: `${registry.host}/os/test@${line}` })
    const refusal = { code: 'MUSTER_E_SLOT_SIGNATURE' }
    await expect(there(target.images, newSigner())).rejects.toMatchObject(refusal)
    const elsewhere = target.images.map((image) => ({
      ...image,
      source: `docker://${registry.host}/evil:v1`,
    }))
    await expect(there(elsewhere)).rejects.toMatchObject(refusal)
  })

  it('is rejected if a required signature is missing, with a hint that names the converted disk image to sign', async () => {
    const keys = [SIGNER.key]
    const offering = offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options({ keys }))
    const refusal: unknown = await offering.catch((error: unknown) => error)
    expect(refusal).toMatchObject({ code: 'MUSTER_E_SLOT_SIGNATURE' })
    expect(files.size).toBe(0)
    const [, path = ''] = /upgrade file:(\S+) --signature/.exec((refusal as SlotError).hint) ?? []
    const signature = SIGNER.sign(await readFile(path))
    const { images } = await offerImage(offerRequest(`file:${path}`, { signature }), options({ keys }))
    expect(images).toMatchObject([{ digest: [...files.keys()][0], signature }])
    const unsigned = offerImage(offerRequest(`file:${path}`), options({ keys }))
    await expect(unsigned).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SIGNATURE' })
  })

  it('can be downloaded on a second attempt after a registry outage made the first attempt fail', async () => {
    registry.interruption = { after: 100, times: 1, status: 503 }
    const offering = (): Promise<unknown> =>
      offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options())
    await expect(offering()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SOURCE' })
    registry.interruption = null
    registry.status = null
    await offering()
    expect(files.size).toBe(1)
  })

  it('is rejected if a layer does not match its digest', async () => {
    const [layer] = [...amd().blobs].find(([, bytes]) => bytes[0] !== 0x7b) ?? []
    const bytes = Buffer.from(registry.blobs.get(layer ?? '') ?? '')
    bytes.writeUInt8(bytes.readUInt8(40) ^ 1, 40)
    registry.blobs.set(layer ?? '', bytes)
    const offering = offerImage(offerRequest(`docker://${registry.host}/os/test:v1`), options())
    await expect(offering).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_DIGEST' })
  })
})

it('muster refuses to download an OS image from an HTTPS URL without a checksum', async () => {
  registry = { host: 'none.test', caFile: '' } as Registry
  await expect(offerImage(offerRequest('https://files.test/os.img'), options())).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_DIGEST',
  })
})

it('the container image reference that muster passes to an OS update tool is always valid and pinned to a digest', async () => {
  await fc.assert(
    fc.property(
      fc.constantFrom('docker.io/library/os', 'r.test:5000/a/b', 'quay.io/x/y'),
      fc.constantFrom('', ':v1', ':1.2-rc_3'),
      fc.constantFrom<SlotKind>('bootc', 'talos', 'exec'),
      (name, tag, kind) => {
        const sum = 'a'.repeat(64)
        const given = buildToolReference(kind, `docker://${name}${tag}@sha256:${sum}`)
        expect(parseReference(given)).toMatchObject({ digest: `sha256:${sum}` })
        expect(given.includes(`${tag}@`) && tag !== '').toBe(kind === 'talos' && tag !== '')
        expect(() => buildToolReference(kind, `${name}${tag}`)).toThrow('cannot use an image')
      },
    ),
  )
})

describe('an OS container image from an offline bundle', () => {
  const file = {
    path: 'os/os-v2.tar',
    what: 'container',
    name: 'os-v2.tar',
    arch: null,
    source: null,
  } as const
  const bundled = async () => ({ file: { ...file, sha256: 'a'.repeat(64), size: 5 }, path: '/x' }) as const
  const offered = (kind: SlotKind) =>
    offerImage(offerRequest('bundle:os-v2.tar'), options({ kind, findBundledImage: bundled }))

  it.each<SlotKind>(['bootc', 'rpm-ostree', 'kairos-agent'])(
    'is distributed without conversion to a disk image if the OS update tool is %s',
    async (kind) => {
      expect((await offered(kind)).images).toEqual([
        { digest: 'a'.repeat(64), arch: null, size: 5, source: null, signature: null },
      ])
    },
  )

  it('is rejected on Talos, which can only pull images from a registry', async () => {
    await expect(offered('talos')).rejects.toThrow(/from a registry, not from a file/)
  })
})

describe('the list of OS images that a machine keeps for its peers', () => {
  it('contains the latest images that were submitted locally and the latest rollout’s images, even after a daemon restart', async () => {
    const reported: string[][] = []
    const start = (): KeptImages =>
      new KeptImages(join(work, 'kept.json'), (sums) => void reported.push([...sums]))
    const kept = start()
    expect(reported).toEqual([[]])
    await kept.addOfferedImages(['a'])
    await kept.setRolloutImages(['b'])
    await kept.setRolloutImages(['c'])
    await kept.setRolloutImages(['c'])
    await kept.addOfferedImages(['d', 'a'])
    expect(reported).toEqual([[], ['a'], ['a', 'b'], ['a', 'c'], ['d', 'a', 'c']])
    start()
    expect(reported.at(-1)).toEqual(['d', 'a', 'c'])
    await writeFile(join(work, 'kept.json'), '{"offered": 7')
    start()
    expect(reported.at(-1)).toEqual([])
  })
})
