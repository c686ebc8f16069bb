/** Runs `muster image build` with `image.from` on a small container image, and inspects the real disk images. */
import { readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeEach, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { staticBusybox } from '../../lab/machines/busybox.ts'
import { sha256Hex } from '../../src/host/base/files/checksum.ts'
import { KAIROS_PATHS, toKairosLayout } from '../../src/host/os/engines/kairos/layout.ts'
import { readBootSettings, SLOTS_SCRIPT } from '../../src/host/os/images/boot-settings.ts'
import { filesInImage } from '../../src/host/os/images/image-files.ts'
import { measureImage, openImageFile } from '../../src/tools/disk-images/image-file.ts'
import { readDiskImage } from '../../src/tools/pxe/disk-image.ts'
import { writeOciArchive } from '../../src/tools/system/oci-archive.ts'
import { TOKEN } from '../config/config-files.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { containerOf, machineTree, tarOf, writeDockerArchive } from '../host/os/images/containers.ts'
import { run } from './run.ts'

const K3S = '#!/usr/bin/busybox sh\necho "k3s version v1.36.3+k3s1"\n'
const SLOTS = join(import.meta.dirname, '../../config/debian/initramfs-tools/scripts/slots')
const CONVERSION = toKairosLayout({ ...KAIROS_PATHS, state: '/' }).conversion
const SETTINGS = { persistent: ['/data'], kernel_args: ['iommu=pt'] }

const directory = useEmptyDirectory()
const at = (path: string): string => join(directory, path)
const pack = () => writeOciArchive(at('root'), at('os.tar'), 'amd64', new AbortController().signal)

beforeEach(async () => {
  machineTree(at('root'))
  putFile(at(`root${SLOTS_SCRIPT}`), readFileSync(SLOTS, 'utf8'))
  await execa('cp', [staticBusybox(), at('root/usr/bin')])
  putFile(at('k3s'), K3S)
  await pack()
})

function build(name: string, top: Record<string, unknown> & { muster?: object }, ...more: readonly string[]) {
  const distribution = {
    version: 'v1.36.3+k3s1',
    download: { amd64: { checksum: sha256Hex(Buffer.from(K3S)) } },
  }
  const text = stringify({ ...top, muster: { token: TOKEN, distribution, ...top.muster } })
  const file = putFile(at(`${name}.yaml`), `#cloud-config\n${text}`, 0o600)
  const env = { MUSTER_CONTEXTS: at('contexts.yaml') }
  return run(['image', 'build', file, '--output', at(`${name}.img`), ...more], { env })
}

async function textOn(name: string, partition: string, path: string): Promise<string> {
  const disk = await readDiskImage(at(`${name}.img`))
  return await filesInImage(`${disk.path}?offset=${disk.partitionOffsets.get(partition)}`).text(path)
}

it('the exported archive has a compressed layer, which umoci verifies and unpacks', async () => {
  expect(readFileSync(at('os.tar')).length).toBeLessThan(readFileSync(staticBusybox()).length)
  await execa('skopeo', ['copy', `oci-archive:${at('os.tar')}`, `oci:${at('layout')}:v1`])
  await execa('umoci', ['raw', 'unpack', '--image', `${at('layout')}:v1`, at('unpacked')])
  await execa('diff', ['--recursive', '--no-dereference', at('root'), at('unpacked')])
})

it('`image.from` adds k3s, an operator key, persistent directories and kernel arguments to an archive', async () => {
  const { code, stderr } = await build('shop', { image: { from: 'os.tar', ...SETTINGS } })
  expect(code, stderr).toBe(0)
  await run(['image', 'extract', at('shop.img'), at('system')])
  await execa('e2fsck', ['-fn', at('system')])
  const files = filesInImage(at('system'))
  expect(await files.text('/usr/bin/k3s')).toBe(K3S)
  expect(await readBootSettings(files)).toEqual({ persistent: ['/data'], kernelArguments: ['iommu=pt'] })
  expect(await textOn('shop', 'oem', '/90_custom.yaml')).toContain('operators:')
})

it('disks from one archive or one disk image report the digest that a fleet measures for each of them', async () => {
  await execa('gzip', ['--keep', at('os.tar')])
  const digests = new Set<string>()
  for (const [name, from] of Object.entries({ one: 'os.tar', two: 'one.img', three: 'os.tar.gz' })) {
    const { code, stderr } = await build(name, { hostname: name, image: { from, ...SETTINGS } })
    expect(code, stderr).toBe(0)
    digests.add(JSON.parse(await textOn(name, 'state', '/muster/slots.json')).images[0].digest)
    digests.add((await measureImage(await openImageFile(at(`${name}.img`)))).sha256)
  }
  expect([...digests]).toHaveLength(1)
  const changed = await build('four', { image: { from: 'one.img', persistent: ['/other'] } })
  expect(changed).toMatchObject({ code: 1, stderr: expect.stringContaining('cannot add /other') })
})

it('`image.from` replaces a k3s that differs from the cloud-config’s, and warns if a reused disk has one', async () => {
  putFile(at('root/usr/bin/k3s'), K3S.replace('v1.36.3', 'v1.35.1'), 0o755)
  await pack()
  expect(await build('shop', { image: { from: 'os.tar' } })).toMatchObject({ code: 0 })
  await run(['image', 'extract', at('shop.img'), at('system')])
  expect(await filesInImage(at('system')).text('/usr/bin/k3s')).toBe(K3S)
  const other = { image: { from: 'shop.img' }, muster: { distribution: { version: 'v1.36.5+k3s1' } } }
  expect(await build('other', other)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('has another k3s than the cloud-config names'),
  })
})

it('a disk records its container image only if the build has added nothing, so that an upgrade to that image is a repeat', async () => {
  putFile(at('root/usr/bin/k3s'), K3S, 0o755)
  await pack()
  const muster = { distribution: { version: 'v1.36.3+k3s1' } }
  await build('same', { image: { from: 'os.tar' }, muster })
  const { sha256 } = await measureImage(await openImageFile(at('same.img')))
  expect(JSON.parse(await textOn('same', 'state', CONVERSION))).toMatchObject({ digest: sha256 })
  await build('changed', { image: { from: 'os.tar', ...SETTINGS }, muster })
  expect(await textOn('changed', 'state', CONVERSION)).toBe('')
})

it('the build refuses an image whose initrd is for another kernel', async () => {
  putFile(at('root/boot/initrd.img-5.10'), 'initrd')
  rmSync(at('root/boot/initrd'))
  symlinkSync('initrd.img-5.10', at('root/boot/initrd'))
  await pack()
  expect(await build('shop', { image: { from: 'os.tar' } })).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/kernel is 6\.1, but its initrd is for 5\.10\n.*muster image finish/),
  })
})

it('the build refuses to encrypt an image that lacks the programs for it', async () => {
  const top = { image: { from: 'os.tar' }, disk_encryption: true }
  expect(await build('shop', top, '--recovery-key', at('key'))).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/cannot encrypt its disk.*cryptsetup/),
  })
})

it('the build says how to keep a registry’s password out of the image if its path is absolute', async () => {
  const login = {
    host: 'a.example',
    username: 'robot',
    password_file: putFile(at('password'), 'sesame', 0o600),
  }
  expect(
    await build('shop', { image: { from: 'os.tar' }, muster: { os: { registries: [login] } } }),
  ).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('write its path relative to the cloud-config'),
  })
})

it('skopeo verifies and copies an exported archive', async () => {
  await execa('skopeo', ['--insecure-policy', 'copy', `oci-archive:${at('os.tar')}`, `oci:${at('copy')}:v1`])
  const { stdout } = await execa('skopeo', ['inspect', `oci:${at('copy')}:v1`])
  expect(JSON.parse(stdout)).toMatchObject({ Architecture: 'amd64', Os: 'linux' })
})

it('the build names ENV, hidden files, and a VOLUME that the cloud-config does not make persistent', async () => {
  putFile(at('root/usr/local/etc/till.conf'), '')
  const instructions = { Env: ['SITE=north'], Volumes: { '/data': {}, '/cache': {} } }
  writeDockerArchive(at('archive'), at('own.tar'), containerOf([tarOf(at('root'))], { instructions }))
  expect(await build('shop', { image: { from: 'own.tar', ...SETTINGS } })).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(
      /variables SITE, .*make \/cache persistent.*see \/usr\/local\/etc\/till\.conf/s,
    ),
  })
})
