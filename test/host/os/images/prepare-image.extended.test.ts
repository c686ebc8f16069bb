// @module-tag root
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { until } from '../../../../lab/machines/until.ts'
import { ContentError } from '../../../../src/host/downloads/errors.ts'
import { parseSigningKey } from '../../../../src/host/os/images/minisign.ts'
import {
  type PrepareOptions,
  type PrepareRequest,
  prepareImage,
} from '../../../../src/host/os/images/prepare-image.ts'
import {
  DEFAULT_REGISTRY_SETTINGS,
  type RegistrySettings,
} from '../../../../src/host/os/images/registry/reference.ts'
import { atLeast, defined } from '../../../defined.ts'
import { putFile } from '../../../directories.ts'
import {
  type BuiltContainer,
  bootableTree,
  containerOf,
  digestOf,
  fixedPassword,
  indexOf,
  publish,
  type Registry,
  rootTree,
  startRegistry,
  tarOf,
  writeDockerArchive,
  writeLayout,
} from './containers.ts'

const KEY = 'RWSNFKFKgT/3O9B9V+lUJ4VJAG/kGw5rZkVBrYBdsLrYiae12B8v+qHl'
/** A signature by `KEY` over a text that is not an OS image. */
const SIGNATURE = `untrusted comment: signature from minisign secret key
RUSNFKFKgT/3O7xuph1sSqxBa43mXIULMWV8lahyTl4tenNIixOM8glXElCW+khrkhDbMBSE1i+65g6UGjMJxl9E32TiyDJXBwY=
trusted comment: muster test image 1.2
3jQQ4Q8LZ2t8ip1ghYBkWLUBJ9YiOybuF2zRnRtGO35HRixlSWU2ZI6N8BDytr9RknXPJGdwq6tHBpOTWMJ0Dw==
`

let shared: string
let tree: string
let base: Buffer
let built: BuiltContainer
let work: string

beforeAll(async () => {
  shared = await mkdtemp(join(tmpdir(), 'muster-images-'))
  tree = rootTree(join(shared, 'root'))
  base = tarOf(tree)
  built = containerOf([base])
})
afterAll(() => rm(shared, { recursive: true, force: true }))
beforeEach(async () => {
  work = await mkdtemp(join(shared, 'work-'))
})

const wanted = (source: string, more: Partial<PrepareRequest> = {}): PrepareRequest => ({
  source,
  digest: null,
  signature: null,
  version: null,
  ...more,
})
const options = (more: Partial<PrepareOptions> = {}): PrepareOptions => ({
  directory: join(work, 'images'),
  keys: [],
  registries: new Map(),
  env: {},
  signal: new AbortController().signal,
  ensure: async () => {
    throw new Error('nothing is fetched here')
  },
  arch: 'x64',
  ...more,
})

const read = (image: string, path: string): string =>
  execFileSync('debugfs', ['-R', `cat ${path}`, image], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
  })
const inodeOf = (image: string, path: string): string =>
  execFileSync('debugfs', ['-R', `stat ${path}`, image], { encoding: 'utf8', stdio: 'pipe' })

const trustedKeys = () => {
  const key = defined(parseSigningKey(KEY))
  return [key]
}

describe('preparing a bootable OS image', () => {
  it('from a directory preserves the file modes and reads the version from os-release', async () => {
    const image = await prepareImage(wanted(`dir:${tree}`), options())
    expect(image).toMatchObject({ version: '1.2', digest: digestOf(await readFile(image.path)) })
    expect(inodeOf(image.path, '/usr/bin/tool')).toMatch(/Mode: {2}04755/)
    execFileSync('e2fsck', ['-fn', image.path], { stdio: 'pipe' })
  })

  it.each(['gzip', 'zstd', 'zstd:chunked', 'plain'] as const)(
    'succeeds from an OCI layout with %s layers',
    async (packing) => {
      const own = containerOf([base], { packing })
      const layout = writeLayout(join(work, 'layout'), own, indexOf([{ built: own, architecture: 'amd64' }]))
      for (const source of [`ocidir:${layout}`, `ocidir:${layout}:v1`]) {
        const image = await prepareImage(wanted(source), options())
        expect(image.version).toBe('v1.2-container')
        expect(read(image.path, '/etc/os-release')).toContain('NAME=test')
      }
      await expect(prepareImage(wanted(`ocidir:${layout}:v2`), options())).rejects.toThrow(
        /no image with the tag v2/,
      )
    },
  )

  it('removes a partly extracted image that a killed daemon left behind', async () => {
    const left = join(work, 'images/container-killed')
    mkdirSync(join(left, 'root/usr'), { recursive: true })
    const layout = writeLayout(join(work, 'layout'), built, built.manifest)
    await prepareImage(wanted(`ocidir:${layout}`), options())
    expect(existsSync(left)).toBe(false)
  })

  it('succeeds from a buildx archive with a nested index', async () => {
    const image = indexOf([{ built, architecture: 'amd64' }])
    const named = { digest: `sha256:${digestOf(image)}`, size: image.length }
    const index = Buffer.from(JSON.stringify({ manifests: [named] }))
    const blobs = new Map([...built.blobs, [digestOf(image), image]])
    const layout = writeLayout(join(work, 'layout'), { ...built, blobs }, index)
    writeFileSync(join(work, 'archive.tar'), tarOf(layout))
    const { version } = await prepareImage(wanted(`ocifile:${join(work, 'archive.tar')}`), options())
    expect(version).toBe('v1.2-container')
  })

  it('from several layers applies the upper layer’s whiteouts, opaque directories and file type changes', async () => {
    putFile(join(tree, 'opt/old/file'), 'old')
    mkdirSync(join(tree, 'opt/kind'), { recursive: true })
    const lower = tarOf(tree)
    rmSync(join(tree, 'opt'), { recursive: true })
    const upper = join(work, 'upper')
    mkdirSync(join(upper, 'opt/old'), { recursive: true })
    mkdirSync(join(upper, 'etc'), { recursive: true })
    writeFileSync(join(upper, 'opt/old/.wh..wh..opq'), '')
    writeFileSync(join(upper, 'opt/old/new'), 'new')
    symlinkSync('../etc', join(upper, 'opt/kind'))
    writeFileSync(join(upper, 'etc/.wh.os-release'), '')
    writeFileSync(join(upper, 'etc/kairos-release'), 'KAIROS_VERSION=v3.4\n')
    const own = containerOf([lower, tarOf(upper)])
    const layout = writeLayout(join(work, 'layout'), own, indexOf([{ built: own, architecture: 'amd64' }]))
    const { path } = await prepareImage(wanted(`ocidir:${layout}`), options())
    expect(read(path, '/opt/old/new')).toBe('new')
    expect(read(path, '/opt/old/file')).toBe('')
    expect(read(path, '/etc/os-release')).toBe('')
    expect(read(path, '/etc/kairos-release')).toContain('v3.4')
    expect(inodeOf(path, '/opt/kind')).toMatch(/Type: symlink/)
    expect(inodeOf(path, '/opt/old/.wh..wh..opq')).not.toMatch(/Type/)
  })

  it('succeeds from an OCI tar archive or a `docker save` archive', async () => {
    const layout = writeLayout(join(work, 'layout'), built, indexOf([{ built, architecture: 'amd64' }]))
    const oci = join(work, 'oci.tar')
    execFileSync('tar', ['-c', '-f', oci, '-C', layout, '.'])
    const docker = writeDockerArchive(join(work, 'docker'), join(work, 'docker.tar'), built)
    for (const archive of [oci, docker]) {
      const image = await prepareImage(wanted(`ocifile:${archive}`), options())
      expect(read(image.path, '/etc/os-release')).toContain('NAME=test')
    }
    expect(readdirSync(join(work, 'images')).filter((name) => !name.endsWith('.img'))).toEqual([])
    expect(readdirSync(join(work, 'images'))).toHaveLength(1)
  })

  it('adds missing mount points such as /proc and /dev, and leaves existing directories and symlinks unchanged', async () => {
    const root = rootTree(join(work, 'root'))
    const outside = join(work, 'outside')
    mkdirSync(outside)
    symlinkSync(outside, join(root, 'tmp'))
    mkdirSync(join(root, 'sys'), { mode: 0o700 })
    mkdirSync(join(root, 'var/usrlocal'), { recursive: true })
    symlinkSync('../var/usrlocal', join(root, 'usr/local'))
    const own = containerOf([tarOf(root)])
    const layout = writeLayout(join(work, 'layout'), own, own.manifest)
    const names = readdirSync(root)
    for (const source of [`ocidir:${layout}`, `dir:${root}`]) {
      const { path } = await prepareImage(wanted(source), options())
      for (const at of ['/run', '/dev', '/boot', '/oem']) expect(inodeOf(path, at)).toMatch(/Mode: {2}0755/)
      expect(inodeOf(path, '/proc')).toMatch(/Type: directory +Mode: {2}0555/)
      expect(inodeOf(path, '/sys')).toMatch(/Mode: {2}0700/)
      expect(inodeOf(path, '/usr/local')).toMatch(/Type: symlink/)
      expect(inodeOf(path, '/tmp')).toMatch(/Type: symlink/)
      execFileSync('e2fsck', ['-fn', path], { stdio: 'pipe' })
    }
    expect(readdirSync(root)).toEqual(names)
    expect(readdirSync(outside)).toEqual([])
  })

  it('succeeds from a file on a read-only USB stick', async () => {
    const { path, digest } = await prepareImage(wanted(`dir:${tree}`), options())
    const stick = join(work, 'USB DISK')
    mkdirSync(stick)
    execFileSync('mount', ['--bind', '-o', 'ro', dirname(path), stick])
    try {
      const file = `file:${join(stick, basename(path))}`
      expect(await prepareImage(wanted(file), options())).toMatchObject({ digest })
    } finally {
      execFileSync('umount', [stick])
    }
  })

  it('succeeds from a local image file, or from a URL with a digest', async () => {
    const first = await prepareImage(wanted(`dir:${tree}`), options())
    const file = join(work, 'image.img')
    execFileSync('cp', [first.path, file])
    expect(await prepareImage(wanted(`file:${file}`, { digest: first.digest }), options())).toMatchObject({
      path: file,
      digest: first.digest,
    })
    const asked: unknown[] = []
    const ensure: PrepareOptions['ensure'] = async (artefact) => {
      asked.push(artefact)
      return file
    }
    const url = 'https://images.test/os/image.img'
    const image = await prepareImage(wanted(url, { digest: first.digest }), options({ ensure }))
    expect(image.path).toBe(file)
    expect(asked).toEqual([{ sha256: first.digest, size: null, url, name: 'image.img' }])
  })
})

describe('OS image preparation rejects', () => {
  const arm = containerOf([Buffer.alloc(1_024)], { architecture: 'arm64' })
  const refused = (what: PrepareRequest, code: string, more: Partial<PrepareOptions> = {}) =>
    expect(prepareImage(what, options(more))).rejects.toMatchObject({ code })

  async function image(change: (root: string) => void): Promise<string> {
    const root = bootableTree(join(work, 'root'))
    change(root)
    const path = join(work, 'changed.img')
    execFileSync('mke2fs', ['-q', '-t', 'ext2', '-d', root, path, '2M'])
    return path
  }

  it('a source path that does not exist, or a file that is not an OS image', async () => {
    await refused(wanted('file:/nowhere/image'), 'MUSTER_E_SLOT_SOURCE')
    await refused(wanted('ocidir:/nowhere'), 'MUSTER_E_SLOT_SOURCE')
    const text = putFile(join(work, 'text'), 'no file system')
    await refused(wanted(`file:${text}`), 'MUSTER_E_SLOT_IMAGE')
    await refused(wanted(`ocifile:${text}`), 'MUSTER_E_SLOT_IMAGE')
  })

  it.each([
    ['ocifile', 'missing', /missing does not exist/],
    ['dir', 'missing', /missing does not exist/],
    ['ocifile', '.', /is not a file.*ocidir:/],
    ['ocidir', 'os.tar', /is not a directory.*ocifile:/],
    ['file', 'os.tar', /specify its plain path, or ocifile:/],
    ['ocifile', 'os.tar.gz', /unpack it first/],
  ])('the source %s:%s with its cause', async (kind, name, text) => {
    putFile(join(work, 'os.tar'), base)
    putFile(join(work, 'os.tar.gz'), gzipSync(base))
    const error = await prepareImage(wanted(`${kind}:${join(work, name)}`), options()).catch((cause) => cause)
    expect(`${error.message}: ${error.hint}`).toMatch(text)
  })

  it('an image that does not match the expected digest, or a URL that is given without a digest', async () => {
    await refused(
      wanted(`file:${await image(() => undefined)}`, { digest: 'a'.repeat(64) }),
      'MUSTER_E_SLOT_DIGEST',
    )
    const layout = writeLayout(join(work, 'layout'), built, built.manifest)
    await refused(wanted(`ocidir:${layout}`, { digest: 'a'.repeat(64) }), 'MUSTER_E_SLOT_DIGEST')
    await refused(wanted('https://images.test/a.img'), 'MUSTER_E_SLOT_DIGEST')
    const ensure = async (): Promise<string> => {
      throw new ContentError('MUSTER_E_CONTENT_CHECKSUM', 'it is another', 'correct it')
    }
    await refused(wanted('https://images.test/a.img', { digest: 'a'.repeat(64) }), 'MUSTER_E_SLOT_DIGEST', {
      ensure,
    })
  })

  it('a layer whose content does not match the digest in the OCI manifest or in the image configuration', async () => {
    const layout = writeLayout(join(work, 'layout'), built, built.manifest)
    const { layers } = JSON.parse(built.manifest.toString()) as { layers: [{ digest: string }] }
    writeFileSync(join(layout, 'blobs/sha256', layers[0].digest.slice(7)), 'changed')
    await refused(wanted(`ocidir:${layout}`), 'MUSTER_E_SLOT_DIGEST')
    const other = containerOf([tarOf(join(tree, 'etc'))])
    const manifest = JSON.parse(other.manifest.toString()) as { layers: object[] }
    const { config } = JSON.parse(built.manifest.toString()) as { config: object }
    const mixed = Buffer.from(JSON.stringify({ ...manifest, config }))
    const blobs = new Map([...built.blobs, ...other.blobs])
    const second = writeLayout(join(work, 'second'), { blobs, manifest: mixed }, mixed)
    await refused(wanted(`ocidir:${second}`), 'MUSTER_E_SLOT_IMAGE')
  })

  it('a layer with a path outside the image’s root directory, without writing to that path', async () => {
    const outside = join(work, 'outside')
    mkdirSync(outside)
    const root = rootTree(join(work, 'root'))
    symlinkSync(outside, join(root, 'out'))
    const upper = join(work, 'upper')
    putFile(join(upper, 'file'), 'planted')
    for (const name of ['out/file', '../outside/file']) {
      const layer = tarOf(upper, '-P', `--transform=s,^\\./file,${name},`)
      const own = containerOf([tarOf(root), layer])
      rmSync(join(work, 'layout'), { recursive: true, force: true })
      const layout = writeLayout(join(work, 'layout'), own, own.manifest)
      await refused(wanted(`ocidir:${layout}`), 'MUSTER_E_SLOT_IMAGE')
      expect(existsSync(join(outside, 'file'))).toBe(false)
    }
  })

  it('a container image or kernel that was built for another CPU architecture', async () => {
    const layout = writeLayout(join(work, 'layout'), arm, indexOf([{ built: arm, architecture: 'arm64' }]))
    await refused(wanted(`ocidir:${layout}`), 'MUSTER_E_SLOT_ARCHITECTURE')
    const plain = writeLayout(join(work, 'plain'), arm, arm.manifest)
    await refused(wanted(`ocidir:${plain}`), 'MUSTER_E_SLOT_ARCHITECTURE')
    await refused(wanted(`file:${await image(() => undefined)}`), 'MUSTER_E_SLOT_ARCHITECTURE', {
      arch: 'arm64',
    })
  })

  it.each([
    ['without a kernel', (root: string) => rmSync(join(root, 'boot/vmlinuz-6.1'))],
    ['without an initrd', (root: string) => rmSync(join(root, 'boot/initrd'))],
    ['with an empty initrd', (root: string) => writeFileSync(join(root, 'boot/initrd.img-6.1'), '')],
    ['with an invalid kernel', (root: string) => writeFileSync(join(root, 'boot/vmlinuz-6.1'), 'text')],
  ])('an image %s', async (_, change) => {
    await refused(wanted(`file:${await image(change)}`), 'MUSTER_E_SLOT_KERNEL')
  })

  it('an image that lacks a required mount point', async () => {
    const without = (...names: string[]) =>
      image((root) => {
        for (const name of names) rmSync(join(root, name), { recursive: true })
      })
    const refusal = (path: string) => expect(prepareImage(wanted(`file:${path}`), options())).rejects
    await refusal(await without('proc')).toThrow(/no directory \/proc/)
    rmSync(join(work, 'root'), { recursive: true })
    const kairos = await image((root) => writeFileSync(join(root, 'etc/kairos-release'), 'KAIROS_VERSION=v4'))
    await refusal(kairos).toThrow(/no directory \/oem/)
  })

  it('an image with a missing or invalid signature if trusted signing keys are configured', async () => {
    const keys = trustedKeys()
    const path = await image(() => undefined)
    await refused(wanted(`file:${path}`), 'MUSTER_E_SLOT_SIGNATURE', { keys })
    await refused(wanted(`dir:${tree}`), 'MUSTER_E_SLOT_SIGNATURE', { keys })
    await refused(wanted(`file:${path}`, { signature: 'none' }), 'MUSTER_E_SLOT_SIGNATURE', { keys })
    await refused(wanted(`file:${path}`, { signature: SIGNATURE }), 'MUSTER_E_SLOT_SIGNATURE', { keys })
    const layout = writeLayout(join(work, 'layout'), built, built.manifest)
    await refused(wanted(`ocidir:${layout}`, { signature: SIGNATURE }), 'MUSTER_E_SLOT_SIGNATURE', { keys })
    // This file has a valid signature, but is not an image.
    writeFileSync(path, 'an image of an operating system\n')
    await refused(wanted(`file:${path}`, { signature: SIGNATURE }), 'MUSTER_E_SLOT_IMAGE', { keys })
  })

  it('an image that does not fit on the disk', async () => {
    const huge = JSON.parse(built.manifest.toString()) as { layers: { size: number }[] }
    const manifest = Buffer.from(
      JSON.stringify({ ...huge, layers: huge.layers.map((layer) => ({ ...layer, size: 2 ** 50 })) }),
    )
    const layout = writeLayout(join(work, 'layout'), built, manifest)
    await refused(wanted(`ocidir:${layout}`), 'MUSTER_E_SLOT_SPACE')
  })
})

describe('pulling an OS image from a container registry over TLS', () => {
  async function registries(...names: string[]): Promise<{ all: Registry[] } & AsyncDisposable> {
    const all = await Promise.all(names.map((name) => startRegistry(work, name)))
    return {
      all,
      [Symbol.asyncDispose]: async () => {
        for (const registry of all) await registry[Symbol.asyncDispose]()
      },
    }
  }
  const accessTo = (
    { host, caFile }: Registry,
    access: Partial<RegistrySettings> = {},
  ): Partial<PrepareOptions> => ({
    registries: new Map([[host, { ...DEFAULT_REGISTRY_SETTINGS, caFile, ...access }]]),
  })
  const source = ({ host }: Registry, tag = ':v1'): PrepareRequest => wanted(`oci:${host}/os/test${tag}`)

  const layerBytes = ({ manifest }: BuiltContainer): number => {
    const { layers } = JSON.parse(manifest.toString()) as { layers: { size: number }[] }
    return layers.reduce((sum, { size }) => sum + size, 0)
  }

  async function startOneRegistry(): Promise<{ registry: Registry } & AsyncDisposable> {
    const { all, [Symbol.asyncDispose]: end } = await registries('registry')
    const registry = defined(all[0])
    publish(registry, built, 'v1', indexOf([{ built, architecture: 'amd64' }]))
    return { registry, [Symbol.asyncDispose]: end }
  }

  it('succeeds by tag or by digest, but fails if the registry’s manifest does not match the requested digest', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    const image = await prepareImage(source(registry), options(accessTo(registry)))
    expect(read(image.path, '/etc/os-release')).toContain('NAME=test')
    const digest = `@sha256:${digestOf(built.manifest)}`
    await prepareImage(source(registry, digest), options(accessTo(registry)))
    registry.manifests.set(digestOf(built.manifest), Buffer.from('{}'))
    await expect(prepareImage(source(registry, digest), options(accessTo(registry)))).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_DIGEST',
    })
  })

  it('reports the download and unpacking of each layer, and the steps after them', async () => {
    await using running = await startOneRegistry()
    const steps: string[] = []
    const onProgress = (step: string): void => void steps.push(step)
    await prepareImage(source(running.registry), options({ ...accessTo(running.registry), onProgress }))
    expect(steps.join('\n')).toMatch(
      /downloading layer 1 of \d \(\d+ MiB\): 100 %\nunpacking layer 1 .*\ncreating the file system\nchecking the image$/s,
    )
  })

  it('fails if the registry’s CA is not trusted', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    await expect(
      prepareImage(source(registry), options({ ...accessTo(registry, { caFile: null }), backoffMs: 1 })),
    ).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SOURCE' })
    expect(registry.requests).toEqual([])
  })

  it('obtains a registry access token with the configured credentials, and fails if the password is wrong or missing', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    registry.credentials = { username: 'shop', password: 'right' }
    const by = (password: string) =>
      accessTo(registry, { username: 'shop', passwords: fixedPassword(password) })
    await prepareImage(source(registry), options(by('right')))
    expect(registry.requests.filter((line) => line.startsWith('/token'))).toHaveLength(1)
    await expect(prepareImage(source(registry), options(by('wrong')))).rejects.toThrow(
      /did not return an access token/,
    )
    const without = prepareImage(source(registry), options(accessTo(registry)))
    await expect(without).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SOURCE' })
  })

  it('resumes after a broken connection, and keeps partial layers for the next attempt', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    registry.interruption = { after: 100, times: 3 }
    const fastRetries = { ...accessTo(registry), backoffMs: 1 }
    await prepareImage(source(registry), options(fastRetries))
    expect(registry.interruption.times).toBe(0)
    // Break the connection in the middle of a layer, for longer than the retries last.
    const layers = join(work, 'images/layers')
    const arrived = () =>
      until('the first bytes are on disk', () =>
        readdirSync(layers).some((file) => statSync(join(layers, file)).size === 200),
      )
    registry.interruption = { after: 200, times: 1, status: 503, arrived }
    registry.sent = 0
    await expect(prepareImage(source(registry), options(fastRetries))).rejects.toThrow(/HTTP status 503/)
    expect(registry.sent).toBe(200)
    registry.status = null
    await prepareImage(source(registry), options(fastRetries))
    expect(registry.sent).toBe(layerBytes(built))
  })

  it('downloads a layer again if a power cut has corrupted the cached copy', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    const { layers } = JSON.parse(built.manifest.toString()) as { layers: [{ digest: string }] }
    mkdirSync(join(work, 'images/layers'), { recursive: true })
    writeFileSync(join(work, 'images/layers', layers[0].digest.slice(7)), '')
    const image = await prepareImage(source(registry), options(accessTo(registry)))
    expect(read(image.path, '/etc/os-release')).toContain('NAME=test')
  })

  it('first deletes cached layers that do not belong to the requested image', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    const layers = join(work, 'images/layers')
    mkdirSync(layers, { recursive: true })
    for (const name of ['a'.repeat(64), `${'b'.repeat(64)}.part`]) writeFileSync(join(layers, name), 'old')
    const manifest = JSON.parse(built.manifest.toString()) as { layers: { size: number }[] }
    const huge = { ...manifest, layers: manifest.layers.map((layer) => ({ ...layer, size: 2 ** 50 })) }
    publish(registry, built, 'v1', Buffer.from(JSON.stringify(huge)))
    await expect(prepareImage(source(registry), options(accessTo(registry)))).rejects.toThrow(/MiB free/)
    expect(readdirSync(layers)).toEqual([])
  })

  it('tries the mirror first, and falls back to the registry for missing or corrupt data', async () => {
    const { all, [Symbol.asyncDispose]: end } = await registries('registry', 'mirror')
    await using _ = { [Symbol.asyncDispose]: end }
    const [registry, mirror] = atLeast(2, all)
    publish(registry, built, 'v1')
    const both = putFile(
      join(work, 'both.pem'),
      `${await readFile(registry.caFile, 'utf8')}\n${await readFile(mirror.caFile, 'utf8')}`,
    )
    const access = accessTo(registry, { mirror: mirror.host, caFile: both })
    await prepareImage(source(registry), options(access))
    expect(mirror.requests.length).toBeGreaterThan(0)
    expect(registry.requests.length).toBeGreaterThan(0)
    publish(mirror, built, 'v1')
    registry.requests.length = 0
    await prepareImage(source(registry), options(access))
    expect(registry.requests).toEqual([])
    for (const [hex, bytes] of mirror.blobs) mirror.blobs.set(hex, Buffer.alloc(bytes.length))
    await prepareImage(source(registry), options(access))
  })

  it('does not send credentials after a redirect to another host', async () => {
    const { all, [Symbol.asyncDispose]: end } = await registries('registry', 'store')
    await using _ = { [Symbol.asyncDispose]: end }
    const [registry, store] = atLeast(2, all)
    publish(registry, built, 'v1')
    publish(store, built, 'v1')
    registry.credentials = { username: 'shop', password: 'right' }
    registry.redirectTo = store.host
    const both = join(work, 'both.pem')
    writeFileSync(both, `${await readFile(registry.caFile, 'utf8')}\n${await readFile(store.caFile, 'utf8')}`)
    const access = { username: 'shop', passwords: fixedPassword('right'), caFile: both }
    await prepareImage(source(registry), options(accessTo(registry, access)))
    expect(store.requests.length).toBeGreaterThan(0)
    expect(store.requests.every((line) => line.endsWith(' open'))).toBe(true)
  })

  it('fails with "there is no such image" for an unknown tag, and with "access is denied" for HTTP 403', async () => {
    await using running = await startOneRegistry()
    const { registry } = running
    await expect(prepareImage(source(registry, ':v9'), options(accessTo(registry)))).rejects.toThrow(
      /there is no such image/,
    )
    registry.status = 403
    await expect(prepareImage(source(registry), options(accessTo(registry)))).rejects.toThrow(
      /access is denied/,
    )
  })
})
