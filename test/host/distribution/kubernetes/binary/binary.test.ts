import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { beforeEach, describe, expect, it } from 'vitest'
import type { HostProblem } from '../../../../../src/core/base/problem.ts'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import {
  activateBinary,
  type BinarySources,
  findBinary,
  type InstalledBinary,
} from '../../../../../src/host/distribution/kubernetes/binary/binary.ts'
import { hostArchitecture } from '../../../../../src/host/distribution/kubernetes/binary/elf.ts'
import {
  type ArtefactStore,
  ChecksumCache,
  type FetchOptions,
} from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { imagePath, installImages } from '../../../../../src/host/distribution/kubernetes/binary/images.ts'
import type { KubernetesPaths } from '../../../../../src/host/distribution/kubernetes/paths.ts'
import { ContentError } from '../../../../../src/host/downloads/errors.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { pathsIn } from '../../k3s/fixtures.ts'

const root = useEmptyDirectory()
let paths: KubernetesPaths
const signal = new AbortController().signal
const arch = hostArchitecture() ?? 'amd64'
const VERSION = 'v1.33.10+k3s1'

beforeEach(() => {
  paths = pathsIn(root)
})

const script = (version: string): string => `#!/bin/sh\necho 'k3s version ${version} (0123)'\n`
const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex')

const put = (path: string, text: string | Uint8Array, mode = 0o755): string => putFile(path, text, mode)

type Ensure = ArtefactStore['ensure']
const storeOf = (ensure: Ensure): ArtefactStore => ({
  ensure,
  offer: async () => undefined,
  find: async () => null,
  keep: async () => [],
})

const fetchOptions: FetchOptions = { signal, onProblem: () => undefined }

function find(
  local: string | null,
  settings = defaultKubernetesSettings(),
  ensure: Ensure | null = null,
  options = fetchOptions,
): Promise<InstalledBinary> {
  const store = ensure === null ? null : storeOf(ensure)
  const sources: BinarySources = {
    paths,
    configuredBinary: local,
    store,
    checksums: new ChecksumCache(),
    searchPath: `${root}/path:/bin`,
  }
  return findBinary(settings, sources, options)
}
const artefact = (text: string, url: string | null = null): ReturnType<typeof defaultKubernetesSettings> => ({
  ...defaultKubernetesSettings(),
  version: VERSION,
  artefacts: [{ arch, url, sha256: sha256(text) }],
})
const code = (name: string): object => ({ problem: { code: `k3s.${name}` } })

describe('finding the k3s binary', () => {
  it('uses the configured path, or else searches PATH', async () => {
    const named = put(join(root, 'named'), script(VERSION))
    expect(await find(named)).toMatchObject({ path: named, version: VERSION })
    const found = put(join(root, 'path/k3s'), script('v1.32.1+k3s1'))
    expect(await find(null)).toMatchObject({ path: found, version: 'v1.32.1+k3s1' })
  })

  it('rejects a binary whose version differs from the version in the cluster settings', async () => {
    const named = put(join(root, 'named'), script('v1.32.1+k3s1'))
    await expect(find(named, { ...defaultKubernetesSettings(), version: VERSION })).rejects.toMatchObject(
      code('wrong-version'),
    )
  })

  it.each([
    [
      'a binary for another architecture',
      Buffer.from(`\x7fELF\x02\x01${'\0'.repeat(12)}\x16\0${'\0'.repeat(40)}`, 'latin1'),
      'wrong-architecture',
    ],
    ['an HTML page from a proxy', '<html>403 Forbidden, and no program at all</html>', 'no-program'],
    ['a program that exits with 1', '#!/bin/sh\necho broken >&2\nexit 1\n', 'unusable-binary'],
    ['a program that is not k3s', '#!/bin/sh\necho kubectl v1\n', 'unusable-binary'],
  ])('fails if the file at the configured path is %s', async (_what, text, name) => {
    await expect(find(put(join(root, 'named'), text))).rejects.toMatchObject(code(name))
  })

  it('fails with an error that names the configured path if no file exists there', async () => {
    const path = join(root, 'nowhere')
    await expect(find(path)).rejects.toMatchObject({
      problem: { code: 'k3s.no-binary', message: expect.stringContaining(path) },
    })
  })

  it('downloads k3s from a server if the local binary does not have the cluster’s k3s version', async () => {
    const path = put(join(root, 'named'), script('v1.32.1+k3s1'))
    const file = put(join(root, 'of-the-server'), script(VERSION))
    const given = { version: VERSION, sha256: sha256(script(VERSION)) }
    const requests: unknown[] = []
    const found = (local: string, ask: BinarySources['requestBinary']): Promise<InstalledBinary> => {
      const store = storeOf(async () => file)
      const sources: BinarySources = {
        paths,
        configuredBinary: local,
        store,
        checksums: new ChecksumCache(),
        searchPath: '/bin',
        requestBinary: ask,
      }
      return findBinary({ ...defaultKubernetesSettings(), version: VERSION }, sources, fetchOptions)
    }
    await expect(found(path, async () => null)).rejects.toMatchObject(code('wrong-version'))
    const asked = await found(path, async (request) => {
      requests.push(request)
      return given
    })
    expect(asked).toMatchObject({ version: VERSION })
    expect(dirname(asked.path)).toBe(dirname(paths.binary))
    expect(requests).toEqual([{ kind: 'k3s', arch, version: VERSION }])
    expect(await found(join(root, 'nowhere'), async () => null)).toMatchObject({ path: asked.path })
  })

  it('copies a local binary to the state directory only if the binary matches the checksum in the cluster settings', async () => {
    const named = put(join(root, 'named'), script(VERSION))
    const program = await find(named, artefact(script(VERSION)))
    expect(dirname(program.path)).toBe(dirname(paths.binary))
    await expect(find(named, artefact('other'))).rejects.toMatchObject(code('wrong-checksum'))
  })

  it('uses the k3s in PATH if that binary has the checksum given in the cluster settings', async () => {
    put(join(root, 'path/k3s'), script(VERSION))
    expect(dirname((await find(null, artefact(script(VERSION)))).path)).toBe(dirname(paths.binary))
  })

  it('downloads k3s from the URL in the cluster settings once, and reuses the file afterwards', async () => {
    const settings = artefact(script(VERSION), 'https://example.org/k3s')
    await expect(find(null, settings)).rejects.toMatchObject({
      problem: { code: 'k3s.not-fetched', hint: expect.stringContaining(sha256(script(VERSION))) },
    })
    let asked = 0
    const ensure: Ensure = async () => {
      asked++
      return put(join(root, 'fetched'), script(VERSION), 0o644)
    }
    const first = await find(null, settings, ensure)
    expect(await find(null, settings, ensure)).toEqual(first)
    expect(asked).toBe(1)
    const broken: Ensure = async () => put(join(root, 'broken'), 'half of it')
    await expect(find(null, artefact('else', 'https://example.org/k3s'), broken)).rejects.toMatchObject(
      code('wrong-checksum'),
    )
  })

  it('reports the problem k3s.not-fetched while the download fails, and clears the problem when the download recovers', async () => {
    const reported: (HostProblem | null)[] = []
    const ensure: Ensure = async (artefact, { progress } = {}) => {
      const from = { origin: 0, peers: 0 }
      const [gone, full] = [
        new ContentError('MUSTER_E_CONTENT_ORIGIN', `cannot get ${artefact.name}: HTTP status 404`, 'see'),
        new ContentError('MUSTER_E_CONTENT_SPACE', 'too little space', 'free some'),
      ]
      for (const problem of [gone, full, null]) progress?.({ bytes: 0, size: null, from, problem })
      return put(join(root, 'fetched'), script(VERSION), 0o644)
    }
    const options: FetchOptions = { signal, onProblem: (problem) => reported.push(problem) }
    await find(null, artefact(script(VERSION), 'https://example.org/k3s'), ensure, options)
    expect(reported[0]).toMatchObject({
      code: 'k3s.not-fetched',
      message: `cannot get k3s ${VERSION}: HTTP status 404`,
      hint: expect.stringContaining(`muster.distribution.download.${arch}`),
    })
    // The fix is on this machine, not in the configuration.
    expect(reported[1]).toMatchObject({ code: 'k3s.not-fetched', hint: 'free some' })
    expect(reported[2]).toBeNull()
  })

  it('fails if the cluster settings list a binary only for a different CPU architecture', async () => {
    const settings = artefact('x')
    const other = arch === 'arm64' ? 'amd64' : 'arm64'
    const artefacts = settings.artefacts.map((each) => ({ ...each, arch: other }) as const)
    await expect(find(null, { ...settings, artefacts })).rejects.toMatchObject(code('no-artefact'))
  })
})

describe('installing the k3s binary', () => {
  const fetched = (digit: string): InstalledBinary => ({
    path: put(join(dirname(paths.binary), `k3s-${digit.repeat(16)}`), script(VERSION)),
    version: VERSION,
    fileIdentity: null,
  })

  it('points the k3s symlink to the new binary, and deletes only unused binaries that muster downloaded', async () => {
    const [one, two] = [fetched('1'), fetched('2')]
    const uninstaller = put(join(dirname(paths.binary), 'k3s-uninstall.sh'), 'x')
    expect(await activateBinary(one, paths, new Set())).toBe(paths.binary)
    expect(existsSync(two.path)).toBe(false)
    const next = fetched('3')
    await activateBinary(next, paths, new Set(['1'.repeat(64)]))
    expect(readlinkSync(paths.binary)).toBe('k3s-3333333333333333')
    expect([existsSync(one.path), existsSync(uninstaller)]).toEqual([true, true])
  })

  it('leaves a preinstalled binary in place', async () => {
    const path = put(join(root, 'usr/k3s'), script(VERSION))
    expect(await activateBinary({ path, version: VERSION, fileIdentity: null }, paths, new Set())).toBe(path)
    const beside = put(join(dirname(paths.binary), 'k3s'), script(VERSION))
    expect(
      await activateBinary({ path: beside, version: VERSION, fileIdentity: null }, paths, new Set()),
    ).toBe(beside)
    expect(readFileSync(beside, 'utf8')).toBe(script(VERSION))
  })
})

describe('container image archives for offline use', () => {
  const settings = {
    ...defaultKubernetesSettings(),
    images: [{ name: 'airgap.tar.zst', url: 'https://example.org/airgap', sha256: sha256('images') }],
  }
  const place = (ensure: Ensure | null): Promise<void> => {
    const store = ensure === null ? null : storeOf(ensure)
    return installImages(
      settings,
      { paths, configuredBinary: null, store, checksums: new ChecksumCache(), searchPath: '' },
      fetchOptions,
    )
  }

  it('are placed in the k3s import directory once their checksum is verified', async () => {
    const path = join(paths.images, 'airgap.tar.zst')
    await expect(place(null)).rejects.toMatchObject({
      problem: { code: 'k3s.not-fetched', hint: expect.stringContaining(path) },
    })
    await place(async () => put(join(root, 'fetched'), 'images'))
    expect(readFileSync(path, 'utf8')).toBe('images')
    await place(null)
  })

  it.each([
    ['airgap', 'airgap.tar.gz'],
    ['airgap.tar', 'airgap.tar.tar.gz'],
    ['airgap.TGZ', 'airgap.TGZ.tar.gz'],
  ])('get a .tar.gz suffix if gzipped, so the archive "%s" is stored as "%s"', async (name, file) => {
    const bytes = gzipSync('images')
    const images = [{ name, url: null, sha256: createHash('sha256').update(bytes).digest('hex') }]
    const place = (store: ArtefactStore | null): Promise<void> =>
      installImages(
        { ...defaultKubernetesSettings(), images },
        { paths, configuredBinary: null, store, checksums: new ChecksumCache(), searchPath: '' },
        fetchOptions,
      )
    await place(storeOf(async () => put(join(root, 'fetched'), bytes)))
    expect(readdirSync(paths.images)).toEqual([file])
    expect(imagePath(paths, name)).toBe(join(paths.images, file))
    await place(null)
  })

  it('are renamed from .tar to .tar.gz in the k3s import directory if their content is gzipped', async () => {
    const bytes = gzipSync('images')
    put(join(paths.images, 'airgap.tar'), bytes)
    const images = [{ name: 'airgap', url: null, sha256: createHash('sha256').update(bytes).digest('hex') }]
    const sources = {
      paths,
      configuredBinary: null,
      store: null,
      checksums: new ChecksumCache(),
      searchPath: '',
    }
    await installImages({ ...defaultKubernetesSettings(), images }, sources, fetchOptions)
    expect(readdirSync(paths.images)).toEqual(['airgap.tar.gz'])
  })
})
