import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { readConfig } from '../../../src/config.ts'
import { type Bundles, startBundles } from '../../../src/features/bundles/loaded-bundles.ts'
import type { BundleManifest } from '../../../src/features/bundles/manifest.ts'
import { hostArchitecture } from '../../../src/host/distribution/kubernetes/binary/elf.ts'
import { type Content, startContent } from '../../../src/host/downloads/content.ts'
import { offerImage } from '../../../src/host/os/sources/image-offer.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CommandResult, documentOf, run, VERSION } from '../../cli/run.ts'
import { TOKEN } from '../../config/config-files.ts'
import { putFile } from '../../directories.ts'
import {
  containerOf,
  digestOf,
  publish,
  rootTree,
  startRegistry,
  tarOf,
} from '../../host/os/images/containers.ts'
import { noConversions } from '../../host/os/sources/no-peers.ts'

const ARCH = hostArchitecture() ?? 'amd64'
const PROGRAM = Buffer.from('k3s itself'.repeat(9_000))
const IMAGES = Buffer.from('its images'.repeat(20_000))
const SYSTEM = Buffer.from('an operating system'.repeat(5_000))

const lab = useDaemon()
let server: Server
/** The files that the fake download server offers. */
let files: Map<string, Buffer>
let asked: string[]
let content: Content | null

beforeEach(async () => {
  files = new Map([
    ['/k3s', PROGRAM],
    ['/images.tar', IMAGES],
    ['/os-v2.img', SYSTEM],
  ])
  asked = []
  content = null
  server = createServer(({ url = '' }, response) => {
    asked.push(url)
    const bytes = files.get(url)
    response.writeHead(bytes === undefined ? 404 : 200).end(bytes)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
})
afterEach(async () => {
  await content?.stop()
  server?.closeAllConnections()
  server?.close()
})

const at = (path: string): string => `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`

interface Options {
  readonly version?: string
  readonly arch?: string
  readonly images?: readonly object[]
  readonly os?: object
}

function configure(
  { version = 'v1.33.10+k3s1', arch = ARCH, images, os = {} }: Options = {},
  name = 'site',
): string {
  const path = join(lab().directory, `${name}.yaml`)
  const distribution = {
    version,
    download: { [arch]: { url: at('/k3s'), checksum: digestOf(PROGRAM) } },
    images: images ?? [{ url: at('/images.tar'), checksum: digestOf(IMAGES) }],
  }
  return putFile(path, stringify({ muster: { token: TOKEN, distribution, os } }), 0o600)
}

const bundlePath = (name = 'bundle'): string => join(lab().directory, `${name}.tar`)
const make = (config: string, ...more: string[]): Promise<CommandResult> =>
  run(['bundle', 'make', config, '--output', bundlePath(), ...more])
const load = (path = bundlePath()): Promise<CommandResult> =>
  run(['bundle', 'load', path, '--socket', lab().socket])

async function startMachine(config: string, isFormed = false): Promise<Bundles> {
  const directory = join(lab().directory, 'content')
  content ??= await startContent({
    directory,
    bytesPerSecond: null,
    origin: { caFile: null, env: {} },
    log: () => undefined,
    count: () => undefined,
  })
  const { settings, etcd } = readConfig({ files: [config], env: {}, flags: {} })
  const configured = settings.cluster
  const bundles = startBundles({
    stateDirectory: lab().directory,
    content,
    configuredSettings: configured,
    etcd,
    plannedSettings: () => (isFormed ? configured : null),
    log: () => undefined,
  })
  lab().daemon.bundles = bundles
  return bundles
}

describe('muster bundle make', () => {
  it('puts the downloads that the configuration refers to into a plain tar archive for offline use', async () => {
    const { code, stdout, stderr } = await make(
      configure(),
      '--os',
      `${at('/os-v2.img')}@sha256:${digestOf(SYSTEM)}`,
    )
    expect(code, stderr).toBe(0)
    expect(stdout).toContain('k3s v1.33.10+k3s1')
    expect(statSync(bundlePath()).mode & 0o777).toBe(0o600)
    const entries = execFileSync('tar', ['-tf', bundlePath()], { encoding: 'utf8' }).trim().split('\n')
    expect(entries).toEqual([
      'muster-bundle.json',
      `program/k3s-${ARCH}`,
      'images/images.tar',
      'os/os-v2.img',
    ])
    expect(execFileSync('tar', ['-xOf', bundlePath(), 'images/images.tar'])).toEqual(IMAGES)
    expect(await run(['bundle', 'check', bundlePath()])).toMatchObject({ code: 0, stderr: '' })
  })

  it('adds the default k3s release to the bundle if --k3s is given and the configuration names no k3s version', async () => {
    const [version, other] = ['v1.36.9+k3s1', Buffer.from('k3s for arm64')]
    const release = `/${encodeURIComponent(version)}`
    files.set(`${release}/k3s`, PROGRAM).set(`${release}/k3s-arm64`, other)
    files.set(`${release}/sha256sum-arm64.txt`, Buffer.from(`${digestOf(other)}  k3s-arm64\n`))
    const config = join(lab().directory, 'token.yaml')
    writeFileSync(config, stringify({ muster: { token: TOKEN } }), { mode: 0o600 })
    const env = { MUSTER_K3S_MIRROR: at(''), MUSTER_K3S_TESTED: `${version} amd64=${digestOf(PROGRAM)}` }
    const made = await run(['bundle', 'make', config, '--k3s', '--output', bundlePath()], { env })
    expect(made.code, made.stderr).toBe(0)
    await lab().start()
    const bundles = await startMachine(config)
    expect((await load()).code).toBe(0)
    expect(bundles.k3s()).toEqual([
      { version, arch: 'amd64', sha256: digestOf(PROGRAM) },
      { version, arch: 'arm64', sha256: digestOf(other) },
    ])
  })

  it('names all failed downloads in one error, and when rerun does not download the successful files again', async () => {
    const gone = ['/images.tar', '/os-v2.img'].map(
      (path) => [path, files.get(path) ?? Buffer.alloc(0)] as const,
    )
    for (const [path] of gone) files.delete(path)
    const words = [configure(), '--os', `${at('/os-v2.img')}@sha256:${digestOf(SYSTEM)}`] as const
    const first = await make(...words)
    expect(first.code).toBe(1)
    expect(first.stderr).toContain('images.tar, os-v2.img are missing')
    expect(first.stderr).toContain('404')
    for (const [path, bytes] of gone) files.set(path, bytes)
    expect(await make(...words)).toMatchObject({ code: 0 })
    expect(asked.filter((path) => path === '/k3s')).toHaveLength(1)
    expect((await make(...words)).stderr).toContain('already exists')
  })

  it('takes a file that has no download URL from the --from directory if the checksum matches', async () => {
    const config = configure({ images: [{ name: 'shop.tar', checksum: digestOf(IMAGES) }] })
    const without = await make(config)
    expect(without).toMatchObject({ code: 1, stderr: expect.stringContaining('no URL for shop.tar') })
    const folder = join(lab().directory, 'downloads')
    putFile(join(folder, 'k3s'), 'another version')
    writeFileSync(join(folder, 'shop.tar'), IMAGES)
    expect(await make(config, '--from', folder)).toMatchObject({ code: 0 })
  })

  it('succeeds with a warning if the configuration lists no container images, or no k3s binary for a requested architecture', async () => {
    const { code, stderr } = await make(configure({ images: [] }), '--arch', ARCH, '--arch', 'arm')
    expect(code).toBe(0)
    expect(stderr).toContain('container images are missing')
    expect(stderr).toContain('k3s for arm is missing')
  })

  it('stores the content of the linked file if the --os path is a symlink', async () => {
    const link = join(lab().directory, 'latest.img')
    writeFileSync(join(lab().directory, 'os-v2.img'), SYSTEM)
    symlinkSync('os-v2.img', link)
    expect(await make(configure(), '--os', link)).toMatchObject({ code: 0 })
    expect(execFileSync('tar', ['-xOf', bundlePath(), 'os/latest.img'])).toEqual(SYSTEM)
  })

  it('rejects the architecture x86_64, and suggests amd64', async () => {
    const { code, stderr } = await make(configure(), '--arch', 'x86_64')
    expect(code).toBe(2)
    expect(stderr).toContain('x86_64 is amd64')
  })

  it('rejects an overlong file name before it downloads anything', async () => {
    const { code, stderr } = await make(configure(), '--os', `${'long'.repeat(60)}.img`)
    expect(code).toBe(1)
    expect(stderr).toContain('a name can have up to 200 characters')
    expect(asked).toEqual([])
  })

  it('includes the tarball and Debian package of the running muster version if they are in the configuration file’s directory', async () => {
    const config = configure({ arch: 'amd64' })
    expect((await make(config)).stderr).toContain(
      `muster itself is missing for amd64: put muster-${VERSION}-linux-x64.tar.gz beside`,
    )
    rmSync(bundlePath())
    const [tarball, debian] = [`muster-${VERSION}-linux-x64.tar.gz`, `muster_${VERSION}_amd64.deb`]
    for (const name of [tarball, debian, 'muster_1.0.0_amd64.deb', `muster_${VERSION}_arm64.deb`])
      writeFileSync(join(lab().directory, name), name)
    const { stdout } = await make(config)
    expect(stdout).toMatch(/muster itself +muster_7.8.9_amd64.deb/)
    const { files: others, muster } = listOf(bundlePath())
    expect(muster?.map(({ path }) => path)).toEqual([`muster/${tarball}`, `muster/${debian}`])
    // The packages are listed under `muster`, because older releases reject unknown kinds of files under `files`.
    expect(others.map(({ what }) => what)).toEqual(['program', 'images'])
    expect(execFileSync('tar', ['-xOf', bundlePath(), `muster/${debian}`], { encoding: 'utf8' })).toBe(debian)
    expect(await run(['bundle', 'check', bundlePath()])).toMatchObject({ code: 0 })
  })

  it('omits URL credentials from the bundle’s index', async () => {
    files.set('/os-v2.img?signature=abc', SYSTEM)
    const system = `${at('/os-v2.img?signature=abc')}@sha256:${digestOf(SYSTEM)}`
    expect(await make(configure(), '--os', system)).toMatchObject({ code: 0 })
    const list = execFileSync('tar', ['-xOf', bundlePath(), 'muster-bundle.json'], { encoding: 'utf8' })
    expect(list).toContain(at('/os-v2.img'))
    expect(list).not.toContain('signature')
  })

  it('succeeds even if the registry password file and CA file named in the configuration do not exist on this computer', async () => {
    const registry = { username: 'shop', password_file: '/etc/os/password', ca_file: '/etc/os/ca.pem' }
    const config = configure({ os: { registries: [{ host: 'registry.example.org', ...registry }] } })
    const { code, stderr } = await make(config)
    expect(code, stderr).toBe(0)
  })

  it('exits with 1 and says that it cannot write if the parent of the --output path is not a directory', async () => {
    writeFileSync(join(lab().directory, 'file'), '')
    const output = join(lab().directory, 'file/bundle.tar')
    const { code, stderr } = await run(['bundle', 'make', configure(), '--output', output])
    expect(code).toBe(1)
    expect(stderr).toContain('cannot write beside')
  })

  it('copies the OS image from a registry into the bundle if --os is a docker:// URL', {
    tags: ['e2fsprogs'],
  }, async () => {
    await using registry = await startRegistry(lab().directory, 'r.test')
    publish(registry, containerOf([tarOf(rootTree(join(lab().directory, 'root')))]), 'v1')
    const config = configure({ os: { registries: [{ host: registry.host, ca_file: registry.caFile }] } })
    const made = await make(config, '--arch', 'amd64', '--os', `docker://${registry.host}/os/test:v1`)
    expect(made.code, made.stderr).toBe(0)
    await lab().start()
    const bundles = await startMachine(configure({ arch: ARCH }), true)
    const loaded = await load()
    expect(loaded.stdout, loaded.stderr).toContain('muster upgrade bundle:test-v1.tar --arch amd64')
    const offer = await offerImage(
      { source: 'bundle:test-v1.tar', architectures: [], signature: null },
      {
        kind: 'kairos',
        directory: join(lab().directory, 'os'),
        conversions: noConversions(),
        keys: [],
        registries: new Map(),
        env: {},
        content: {
          adoptLocal: async (path) => ({
            sha256: digestOf(readFileSync(path)),
            size: 1,
            url: null,
            name: 'os',
          }),
        },
        findBundledImage: bundles.system,
        signal: new AbortController().signal,
        arch: 'x64',
      },
    )
    expect(offer).toMatchObject({ version: 'v1.2-container', images: [{ source: null }] })
  })
})

describe('muster bundle load', () => {
  it('keeps a file from a bundle cached until two newer bundles that lack the file have been loaded', async () => {
    await lab().start()
    const config = configure()
    await make(config)
    await startMachine(config)
    const { code, stdout, stderr } = await load()
    expect(code, stderr).toBe(0)
    expect(stdout).toContain('download these files from this machine')
    // Declare that no other component needs any cached file, so that only the bundle keeps these files in the cache.
    await content?.keep([], 'os')
    await content?.keep([], 'distribution')
    await content?.keep([], 'apps')
    expect(await content?.find(digestOf(PROGRAM))).not.toBeNull()
    for (const name of ['second', 'third']) {
      files.set('/os-v2.img', Buffer.from(name))
      const system = `${at('/os-v2.img')}@sha256:${digestOf(Buffer.from(name))}`
      await run(['bundle', 'make', configure({ images: [] }), '--os', system, '--output', bundlePath(name)])
      // Simulate a daemon restart.
      await startMachine(config, true)
      expect((await load(bundlePath(name))).code).toBe(0)
    }
    expect(await content?.find(digestOf(IMAGES))).toBeNull()
    expect(await content?.find(digestOf(PROGRAM))).not.toBeNull()
  })

  it.each<[string, string, () => void]>([
    ['is truncated', 'is incomplete', () => truncateSync(bundlePath(), 100_000)],
    [
      'has a corrupted byte',
      'has the SHA-256',
      () => {
        const bytes = readFileSync(bundlePath())
        bytes[bytes.length - 20_000] = 0
        writeFileSync(bundlePath(), bytes)
      },
    ],
    [
      'contains an entry that is larger than the bundle’s index says',
      'is damaged',
      () => {
        const folder = join(lab().directory, 'spoilt')
        mkdirSync(folder)
        execFileSync('tar', ['-xf', bundlePath(), '-C', folder])
        writeFileSync(join(folder, 'images/images.tar'), Buffer.concat([IMAGES, IMAGES]))
        const names = ['muster-bundle.json', `program/k3s-${ARCH}`, 'images/images.tar']
        execFileSync('tar', ['-cf', bundlePath(), '-C', folder, ...names])
      },
    ],
    ['is not in the bundle format', 'is not a muster bundle', () => writeFileSync(bundlePath(), PROGRAM)],
    ['is empty', 'is not a muster bundle', () => writeFileSync(bundlePath(), '')],
    ['does not exist', 'cannot be read', () => execFileSync('rm', [bundlePath()])],
  ])('exits with 1, as does `muster bundle check`, if the bundle file %s', async (_, why, corrupt) => {
    await lab().start()
    const config = configure()
    await make(config)
    await startMachine(config)
    corrupt()
    expect(await load()).toMatchObject({ code: 1, stderr: expect.stringContaining(why) })
    const checked = await run(['bundle', 'check', bundlePath(), '--json'])
    expect(checked.code).toBe(1)
    expect(documentOf(checked)).toMatchObject({ error: { message: expect.stringContaining(why) } })
  })

  it('rejects a bundle whose k3s version differs from the machine’s configuration, unless the machine is already in a cluster', async () => {
    await lab().start()
    const other = Buffer.from('a later release')
    await make(configure())
    const config = configure({}, 'machine')
    const later = readFileSync(config, 'utf8').replace(digestOf(PROGRAM), digestOf(other))
    writeFileSync(config, later.replace('v1.33.10', 'v1.33.11'))
    await startMachine(config)
    const refused = await load()
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining('v1.33.11+k3s1') })
    expect(refused.stderr).toContain('was made for v1.33.10+k3s1')
    expect(await content?.find(digestOf(PROGRAM))).toBeNull()
    await startMachine(config, true)
    expect((await load()).stdout).toContain('muster config apply FILE')
  })

  it('rejects a bundle whose k3s binary is for a different CPU architecture than the machine’s', async () => {
    await lab().start()
    await make(configure({ arch: 'arm' }))
    await startMachine(configure())
    expect((await load()).stderr).toContain('the bundle contains k3s for arm, but this machine is')
  })
})

describe('muster bundle fetch', () => {
  it('extracts a loaded bundle’s file by name or checksum, never overwrites a file, and leaves no partial file on a full disk', async () => {
    await lab().start()
    const config = configure()
    const name = `muster_${VERSION}_${ARCH}.deb`
    writeFileSync(join(lab().directory, name), 'muster itself')
    await make(config)
    await startMachine(config)
    const word = `${name}@sha256:${digestOf(Buffer.from('muster itself'))}`
    expect((await load()).stdout).toContain(`muster bundle fetch ${word} && apt install ./${name}`)
    const file = join(lab().directory, 'had.deb')
    const get = (what: string): Promise<CommandResult> =>
      run(['bundle', 'fetch', what, '--output', file, '--socket', lab().socket])
    expect(await get(name)).toEqual({ code: 0, stdout: `${file}\n`, stderr: '' })
    expect(readFileSync(file, 'utf8')).toBe('muster itself')
    expect(statSync(file).mode & 0o077).toBe(0)
    expect(await get(word)).toMatchObject({ code: 0 })
    writeFileSync(file, 'something else')
    expect((await get(word)).stderr).toContain('already exists')
    rmSync(file)
    expect(await get(word)).toMatchObject({ code: 0 })
    rmSync(file)
    symlinkSync('/dev/full', `${file}.part`)
    expect((await get(word)).stderr).toMatch(/cannot write .*ENOSPC/)
    expect([existsSync(file), existsSync(`${file}.part`)]).toEqual([false, false])
    expect((await get('muster_1.0.0_amd64.deb')).stderr).toContain('no bundle loaded on this machine')
    expect(await get('../etc/passwd')).toMatchObject({ code: 2 })
  })
})

const listOf = (path: string): BundleManifest =>
  JSON.parse(
    execFileSync('tar', ['-xOf', path, 'muster-bundle.json'], { encoding: 'utf8' }),
  ) as BundleManifest

it('an offline bundle has an index that lists the distribution and each file’s checksum', async () => {
  await make(configure())
  const { network, distribution, files: all } = listOf(bundlePath())
  expect({ network, distribution }).toEqual({
    network: 'shop-12',
    distribution: { kind: 'k3s', version: 'v1.33.10+k3s1' },
  })
  expect(all.map(({ sha256 }) => sha256)).toEqual([PROGRAM, IMAGES].map(digestOf))
})
