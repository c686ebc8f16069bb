import { randomBytes } from 'node:crypto'
import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { kernelArchitecture } from '../../../../src/host/os/images/inspect-image.ts'
import {
  chooseManifest,
  type OciDescriptor,
  parseConfig,
  parseOciDocument,
} from '../../../../src/host/os/images/oci.ts'
import { parseReference } from '../../../../src/host/os/images/registry/reference.ts'
import { SlotError } from '../../../../src/host/os/slot-engine.ts'
import { parseSource } from '../../../../src/host/os/sources/image-source.ts'

const HEX = 'a'.repeat(64)

/** Checks that parsing either succeeds or throws a SlotError. */
function expectOnlySlotError(parse: () => unknown): void {
  try {
    parse()
  } catch (error) {
    expect(error).toBeInstanceOf(SlotError)
  }
}

describe('the parser of container image references', () => {
  it.each([
    ['ubuntu', 'registry-1.docker.io', 'library/ubuntu', 'latest'],
    ['kairos/ubuntu:24.04', 'registry-1.docker.io', 'kairos/ubuntu', '24.04'],
    ['docker.io/busybox:1', 'registry-1.docker.io', 'library/busybox', '1'],
    ['index.docker.io/busybox:1', 'registry-1.docker.io', 'library/busybox', '1'],
    ['quay.io/kairos/debian:bookworm-standard', 'quay.io', 'kairos/debian', 'bookworm-standard'],
    ['localhost/os', 'localhost', 'os', 'latest'],
    ['registry.shop:5000/a/b/c', 'registry.shop:5000', 'a/b/c', 'latest'],
    [`quay.io/a:v1@sha256:${HEX}`, 'quay.io', 'a', `sha256:${HEX}`],
  ])(
    'resolves %j to the expected registry, repository and tag or digest',
    (text, registry, repository, target) => {
      expect(parseReference(text)).toMatchObject({ registry, repository, target })
    },
  )

  it.each([
    ['', 'is empty'],
    [':', 'has neither a name nor a tag'],
    ['a:', 'has an empty tag'],
    ['A', 'has an upper-case repository name'],
    ['quay.io/', 'has no repository'],
    ['quay.io/a@sha256:12', 'has a truncated digest'],
    ['a/../b', 'has ".." in its path'],
    ['-x.y/a', 'has a host name that starts with a hyphen'],
    ['a b', 'contains a space'],
    ['x:1/y:2:3', 'has two tags'],
    ['.x/y', 'has a host name that starts with a dot'],
  ])('rejects %j, which %s', (text) => {
    expect(parseReference(text)).toBeNull()
  })

  it('accepts a random string only if the resulting manifest URL stays inside the repository’s path', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: fc.constantFrom(...'ab./:@-_?#%0A\\ ') }), (text) => {
        const reference = parseReference(text)
        if (reference === null) return
        const url = new URL(
          `https://${reference.registry}/v2/${reference.repository}/manifests/${reference.target}`,
        )
        expect(url.pathname).toBe(`/v2/${reference.repository}/manifests/${reference.target}`)
      }),
    )
  })
})

describe('the parser of OS image sources', () => {
  it.each([
    ['oci:quay.io/a/b:1', 'registry'],
    ['docker://quay.io/a/b:1', 'registry'],
    ['ocifile:/a.tar', 'archive'],
    ['ocidir:/layout:v1', 'layout'],
    ['ocidir:/layout', 'layout'],
    ['dir:/root', 'directory'],
    ['file:/a.img', 'file'],
    ['https://shop.test/a.img', 'address'],
  ])('assigns %j the source type "%s"', (text, kind) => {
    expect(parseSource(text).kind).toBe(kind)
  })

  it.each([
    ['quay.io/a/b', 'has no scheme'],
    ['file:a.img', 'has a relative path'],
    ['dir:', 'has no path'],
    ['oci:', 'has no image reference'],
    ['ftp://x/y', 'has an unsupported scheme'],
    ['constructor:/x', 'has a JavaScript property name as its scheme'],
  ])('rejects %j, which %s', (text) => {
    expect(() => parseSource(text)).toThrow(/is not an image/)
  })

  it('either accepts random text or throws a SlotError, never another error', async () => {
    await fc.assert(fc.property(fc.string(), (text) => expectOnlySlotError(() => parseSource(text))))
  })
})

describe('parsing OCI documents', () => {
  const descriptor: OciDescriptor = { digest: `sha256:${HEX}`, size: 3 }
  const bytes = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))

  it('accepts a valid image index, image manifest and image configuration', () => {
    expect(parseOciDocument(bytes({ manifests: [descriptor] }), 'it').kind).toBe('index')
    expect(parseOciDocument(bytes({ config: descriptor, layers: [descriptor] }), 'it').kind).toBe('manifest')
    const config = { architecture: 'amd64', os: 'linux', rootfs: { diff_ids: [`sha256:${HEX}`] } }
    expect(parseConfig(bytes(config), 'it').architecture).toBe('amd64')
  })

  it.each([
    [
      'a digest that is not SHA-256',
      { config: { ...descriptor, digest: 'sha512:00' }, layers: [descriptor] },
    ],
    ['a digest that is a path', { config: descriptor, layers: [{ digest: 'sha256:../../etc', size: 1 }] }],
    ['a layer with a negative size', { config: descriptor, layers: [{ ...descriptor, size: -1 }] }],
    ['a manifest without layers', { config: descriptor, layers: [] }],
    ['a Docker schema 1 manifest', { schemaVersion: 1, fsLayers: [] }],
  ])('rejects %s', (_, value) => {
    expect(() => parseOciDocument(bytes(value), 'it')).toThrow(SlotError)
  })

  it('either succeeds or throws a SlotError, never another error, if the input is random bytes or JSON', async () => {
    const any = fc.oneof(
      fc.uint8Array({ maxLength: 200 }),
      fc.jsonValue().map(bytes),
      fc.dictionary(fc.constantFrom('manifests', 'config', 'layers', 'rootfs'), fc.jsonValue()).map(bytes),
    )
    await fc.assert(
      fc.property(any, (given) => {
        expectOnlySlotError(() => parseOciDocument(given, 'it'))
        expectOnlySlotError(() => parseConfig(given, 'it'))
      }),
    )
  })

  it('selects the manifest for the requested CPU architecture from an index, and fails with a list of the available platforms if none matches', () => {
    const of = (architecture: string): OciDescriptor => ({
      ...descriptor,
      platform: { os: 'linux', architecture },
    })
    expect(chooseManifest([of('arm64'), of('amd64')], 'it', 'amd64')).toEqual(of('amd64'))
    expect(chooseManifest([descriptor], 'it', 'amd64')).toEqual(descriptor)
    expect(() => chooseManifest([of('arm64'), of('s390x')], 'it', 'amd64')).toThrow(
      /linux\/arm64, linux\/s390x/,
    )
  })

  it('treats two tags of one image as one image, and refuses to choose between different images', () => {
    const other = { ...descriptor, digest: `sha256:${'b'.repeat(64)}` }
    expect(chooseManifest([descriptor, descriptor], 'it', 'amd64')).toEqual(descriptor)
    expect(() => chooseManifest([descriptor, other], 'it', 'amd64')).toThrow('contains 2 different images')
  })

  const amd64 = { os: 'linux', architecture: 'amd64' }
  const first = { ...descriptor, platform: amd64 }
  const second = { ...descriptor, digest: `sha256:${'b'.repeat(64)}` }

  it.each([
    ['both name their platform', [first, { ...second, platform: amd64 }]],
    [
      'both name the type of an image',
      [first, { ...second, artifactType: 'application/vnd.oci.image.config.v1+json' }],
    ],
    ['only the first names its platform', [first, second]],
    ['only the second names its platform', [second, first]],
  ])('refuses two versions of an image if %s', (_, manifests) => {
    expect(() => chooseManifest(manifests, 'it', 'amd64')).toThrow('contains 2 different images')
  })

  it.each([
    ['a build for a newer CPU', { platform: { ...amd64, variant: 'v3' } }],
    ['its zstd copy', { platform: amd64, annotations: { 'io.github.containers.compression.zstd': 'true' } }],
    ['its attestation', { annotations: { 'io.containerd.manifest.subject': first.digest } }],
    ['an SBOM', { artifactType: 'application/spdx+json' }],
    ['its Nydus copy', { platform: { ...amd64, 'os.features': ['nydus.remoteimage.v1'] } }],
    ['its SOCI index', { platform: amd64, artifactType: 'application/vnd.amazon.soci.index.v2+json' }],
  ])('accepts an image that is listed with %s', (_, companion) => {
    const manifests = [first, { ...second, ...companion }]
    const index = parseOciDocument(Buffer.from(JSON.stringify({ schemaVersion: 2, manifests })), 'it')
    expect(chooseManifest(index.kind === 'index' ? index.manifests : [], 'it', 'amd64')).toEqual(first)
  })
})

describe('kernel architecture detection', () => {
  const head = (write: (bytes: Buffer) => void): Buffer => {
    const bytes = Buffer.alloc(4_096)
    write(bytes)
    return bytes
  }

  it.each([
    [
      'x64 for a 64-bit bzImage',
      'x64',
      head((bytes) => {
        bytes.writeUInt16LE(0xaa55, 0x1fe)
        bytes.write('HdrS', 0x202)
        bytes.writeUInt16LE(0x20f, 0x206)
        bytes.writeUInt16LE(1, 0x236)
      }),
    ],
    [
      'ia32 for a 32-bit bzImage',
      'ia32',
      head((bytes) => {
        bytes.writeUInt16LE(0xaa55, 0x1fe)
        bytes.write('HdrS', 0x202)
        bytes.writeUInt16LE(0x20b, 0x206)
      }),
    ],
    ['arm64 for an ARM64 kernel image', 'arm64', head((bytes) => bytes.write('ARM\x64', 0x38))],
    [
      'riscv64 for a RISC-V EFI executable',
      'riscv64',
      head((bytes) => {
        bytes.write('MZ')
        bytes.writeUInt32LE(0x80, 0x3c)
        bytes.write('PE\0\0', 0x80)
        bytes.writeUInt16LE(0x5064, 0x84)
      }),
    ],
    [
      'arm64 for the first 4 KiB of a gzipped ARM64 kernel',
      'arm64',
      gzipSync(Buffer.concat([head((bytes) => bytes.write('ARM\x64', 0x38)), randomBytes(65_536)])).subarray(
        0,
        4_096,
      ),
    ],
    ['null for a gzipped file of zeros', null, gzipSync(head(() => undefined))],
    ['null for a file of zeros', null, head(() => undefined)],
  ])('returns %s', (_, architecture, bytes) => {
    expect(kernelArchitecture(bytes)).toBe(architecture)
  })

  it('never throws on arbitrary bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 1_024 }), (bytes) => {
        const found = kernelArchitecture(bytes)
        expect(found === null || found.length > 0).toBe(true)
      }),
    )
  })
})
