/** Makes real disk images of a small system, and reads them as a machine does. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, expect, it } from 'vitest'
import { extractFromImage } from '../../src/tools/pxe/copy-out.ts'
import { copyCloudConfig, readDiskImage } from '../../src/tools/pxe/disk-image.ts'
import { makeFiles, read, TOKEN } from '../config/config-files.ts'
import { machineTree } from '../host/os/images/containers.ts'
import { run } from './run.ts'

const files = makeFiles()
afterAll(() => files.remove())

const SHOP = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n'
const LARGE = `${SHOP.replace('shop', 'argo')}${'# a line of a large manifest\n'.repeat(70_000)}`
const IN_SYSTEM = '/usr/share/shop/app.yaml'

function make(name: string, inSystem: string) {
  const tree = machineTree(files.path(name))
  mkdirSync(dirname(join(tree, IN_SYSTEM)), { recursive: true })
  writeFileSync(join(tree, IN_SYSTEM), inSystem)
  files.write('apps/install.yaml', LARGE)
  const config = files.write(
    'shop.yaml',
    `#cloud-config
muster:
  token: ${TOKEN}
  distribution:
    version: v1.36.3+k3s1
    download: {amd64: {checksum: ${'a'.repeat(64)}}}
    manifests:
      - file: ${IN_SYSTEM}
      - apps/install.yaml
`,
  )
  return run(['image', 'make', tree, config, '--output', files.path(`${name}.img`)])
}

it('`image make` includes the configured Kubernetes manifests in the disk image, whether they come from the build host or the OS image', async () => {
  const made = await make('fine', SHOP)
  expect(made.code, made.stderr).toBe(0)
  const image = await readDiskImage(files.path('fine.img'))
  const [path, copy] = ['/oem/manifests/install.manifest', files.path('copy')]
  await extractFromImage(`${image.path}?offset=${image.partitionOffsets.get('oem')}`, [
    [path.replace('/oem', ''), copy],
  ])
  const inImage = new Map([
    [path, readFileSync(copy)],
    [IN_SYSTEM, Buffer.from(SHOP)],
  ])
  const { manifests } = read([await copyCloudConfig(image, files.directory)], { inImage })
  expect(manifests.map(({ name, text }) => [name, text.length])).toEqual([
    ['app', SHOP.length],
    ['install', LARGE.length],
  ])
}, 120_000)

it('`image make` rejects an invalid manifest inside the OS image', async () => {
  const { code, stderr } = await make('faulty', 'services: {}\n')
  expect([code, stderr]).toEqual([
    2,
    expect.stringContaining(`${IN_SYSTEM} of the system is a Docker Compose file`),
  ])
}, 120_000)
