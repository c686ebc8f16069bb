import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import { kernelArchitecture } from '../../../../src/host/os/images/inspect-image.ts'
import { chooseManifest, type OciDescriptor } from '../../../../src/host/os/images/oci.ts'

it('an index without a plain image yields the annotated entry for this platform, but none without a platform', () => {
  const attestation: OciDescriptor = {
    mediaType: 'application/vnd.oci.image.manifest.v1+json',
    digest: `sha256:${'a'.repeat(64)}`,
    size: 1,
    annotations: { 'io.containerd.manifest.subject': 'image' },
  }
  const zstdImage: OciDescriptor = {
    ...attestation,
    digest: `sha256:${'b'.repeat(64)}`,
    platform: { os: 'linux', architecture: 'amd64' },
    annotations: { 'io.github.containers.compression.zstd': 'true' },
  }

  expect(chooseManifest([attestation, zstdImage], 'image', 'amd64')).toBe(zstdImage)
  expect(() => chooseManifest([attestation, zstdImage], 'image', 'arm64')).toThrow('arm64')
})

it('a kernel with damaged gzip data is not recognised', () => {
  const kernel = Buffer.alloc(1_024)
  kernel.write('ARM\x64', 0x38, 'latin1')
  const compressed = gzipSync(kernel)
  expect(kernelArchitecture(compressed)).toBe('arm64')

  const gzipHeaderBytes = 10
  expect(kernelArchitecture(compressed.fill(0xff, gzipHeaderBytes))).toBeNull()
})
