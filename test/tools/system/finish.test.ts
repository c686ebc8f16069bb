/** Tests the parts of `muster image finish` on directories. test/boot/dracut.test.ts runs the whole command. */
import { mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { findMissingBinaries, SYSTEM_BINARIES } from '../../../src/host/os/images/base-binaries.ts'
import {
  ALWAYS_PERSISTENT,
  readBootSettings,
  SLOTS_SCRIPT,
} from '../../../src/host/os/images/boot-settings.ts'
import { contentFindings, upgradeWarnings } from '../../../src/host/os/images/content-checks.ts'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { filesInImage, filesInRoot } from '../../../src/host/os/images/image-files.ts'
import { addBootSettings } from '../../../src/tools/system/add-boot-settings.ts'
import { checkBaseImage, finishWarnings } from '../../../src/tools/system/finish.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const SLOTS = readFileSync(
  join(import.meta.dirname, '../../../config/debian/initramfs-tools/scripts/slots'),
  'utf8',
)
const directory = useEmptyDirectory()

function rootWith(name: string, ...files: readonly string[]): string {
  const root = join(directory, name)
  putFile(join(root, SLOTS_SCRIPT), SLOTS)
  for (const file of files) putFile(join(root, file), '')
  return root
}

const persist = (root: string, ...persistent: string[]) =>
  addBootSettings(root, { persistent, kernelArguments: [] })

it.each([
  ['a computer’s own root', 'pid:[4026531836]', [], 'only in a container build'],
  ['a root without /proc', null, [], 'only in a container build'],
  ['a container that runs systemd', 'pid:[7]', ['run/systemd/system/x'], 'only in a container build'],
  ['a Kairos image', 'pid:[7]', ['etc/kairos-release'], 'has its own initrd'],
  ['muster in /usr/local', 'pid:[7]', ['usr/local/bin/muster'], 'not installed in /usr'],
  [
    'a base that lacks programs, and lists them',
    'pid:[7]',
    ['usr/share/muster/debian/finish.sh', 'usr/bin/dracut', 'usr/sbin/modprobe'],
    'lacks /lib/modules, busybox, udevadm',
  ],
])('`image finish` refuses %s', async (_, namespace, files, message) => {
  const root = rootWith('root', 'proc/self/ns/net', ...files)
  if (namespace !== null) symlinkSync(namespace, join(root, 'proc/self/ns/pid'))
  await expect(checkBaseImage(root)).rejects.toThrow(message)
})

describe('persistent directories and kernel arguments', () => {
  it('accumulate over derived images, without duplicates or nested mounts', async () => {
    const root = rootWith('root')
    await addBootSettings(root, {
      persistent: ['/data/a', '/var/log/x', '/database'],
      kernelArguments: ['quiet'],
    })
    await addBootSettings(root, { persistent: ['/data'], kernelArguments: ['quiet', 'iommu=pt'] })
    expect(await readBootSettings(filesInRoot(root))).toEqual({
      persistent: ['/data', '/database'],
      kernelArguments: ['quiet', 'iommu=pt'],
    })
  })

  it('are not created through a symlink that leads out of the image', async () => {
    const [root, outside] = [rootWith('root'), join(directory, 'outside')]
    mkdirSync(outside)
    symlinkSync(outside, join(root, 'data'))
    await expect(persist(root, '/data/a')).rejects.toThrow('symbolic link')
    expect(readdirSync(outside)).toEqual([])
  })

  it('are refused if the image’s boot scripts would ignore the directories', async () => {
    const root = rootWith('root')
    putFile(join(root, SLOTS_SCRIPT), '# of an earlier release')
    await expect(persist(root, '/data')).rejects.toThrow('cannot make /data persistent')
  })
})

it('muster and its boot script agree on the directories that are always persistent', () => {
  const lists = [...SLOTS.matchAll(/^slots_(?:settings|data)='([^']+)'/gm)]
  const paths = lists.flatMap(([, list = '']) => list.split(/\s+/)).map((path) => `/${path}`)
  expect(ALWAYS_PERSISTENT.toSorted()).toEqual([...paths, '/oem', '/usr/local'].sort())
})

it('an upgrade warns if the new image’s boot script is too old to keep /var/lib and unlisted directories', async () => {
  const [running, next] = [rootWith('running'), rootWith('next')]
  await persist(running, '/var/spool/till')
  putFile(join(next, SLOTS_SCRIPT), SLOTS.replaceAll('slots_keep_var_lib', ':'))
  expect(await upgradeWarnings(filesInRoot(running), filesInRoot(next))).toEqual([
    expect.stringMatching(/^\/var\/lib is not persistent/),
    expect.stringMatching(/^\/var\/spool\/till is not persistent/),
  ])
})

it('an upgrade warns about hidden programs, a lost mount point, and a dropped kernel argument or k3s', async () => {
  const [running, next] = [rootWith('running', 'usr/bin/k3s'), rootWith('next', 'usr/local/bin/till')]
  await addBootSettings(running, {
    persistent: ['/data/a', '/till', '/var/lib/till'],
    kernelArguments: ['quiet'],
  })
  await persist(next, '/data')
  expect(await upgradeWarnings(filesInRoot(running), filesInRoot(running))).toEqual([])
  expect(await upgradeWarnings(filesInRoot(running), filesInRoot(next))).toEqual([
    expect.stringContaining('would not see /usr/local/bin/till'),
    expect.stringContaining('its data stays in /usr/local/.state/till'),
    expect.stringContaining('kernel arguments: quiet'),
    expect.stringContaining('contains k3s, but the new image does not'),
  ])
})

it('the checks find programs anywhere in /usr/local, but not the empty directories and data that packages leave', {
  tags: ['e2fsprogs'],
}, async () => {
  const local = ['go/bin/go', 'lib/python3/dist-packages/till.py', 'run-till', 'share/fonts/.uuid']
  const root = rootWith('root', ...local.map((path) => `usr/local/${path}`))
  mkdirSync(join(root, 'usr/local/games/empty'), { recursive: true })
  symlinkSync('..', join(root, 'usr/local/games/up'))
  await makeFileSystem(root, join(directory, 'root.img'))
  const message = expect.stringContaining('see /usr/local/go, /usr/local/lib, /usr/local/run-till, because')
  for (const files of [filesInRoot(root), filesInImage(join(directory, 'root.img'))])
    expect(await contentFindings(files)).toMatchObject([{ message }])
})

it('the checks list the programs that were removed after `image finish`, except those that make the initrd', async () => {
  const root = rootWith('root', 'etc/cos/set-up.sha256', 'usr/sbin/modprobe')
  expect(await contentFindings(filesInRoot(root))).toMatchObject([
    { message: expect.stringMatching(/^the image lacks udevadm, .*sudo/) },
  ])
})

it('an upgrade warns about an image that has never been finished', async () => {
  putFile(join(directory, 'next/boot/initrd'), '')
  expect(
    await upgradeWarnings(filesInRoot(rootWith('running')), filesInRoot(join(directory, 'next'))),
  ).toEqual([expect.stringContaining('RUN muster image finish')])
})

it('`image finish` and an upgrade name the same files that machines will not get, but not a CA that they get', async () => {
  const authority = 'usr/local/share/ca-certificates/shop.crt'
  const root = rootWith('root', authority, 'usr/local/etc/till.conf', 'oem/extra.yaml', 'data/prices')
  putFile(join(root, 'usr/share/muster/own-files.sha256'), `${'0'.repeat(64)}  ${authority}\n`)
  await persist(root, '/data')
  const warnings = [
    expect.stringContaining('will not see /usr/local/etc/till.conf, /oem/extra.yaml, because'),
    expect.stringContaining('will not add or update /data/prices, because'),
  ]
  expect(await finishWarnings(root, [])).toEqual(warnings)
  expect(await upgradeWarnings(filesInRoot(root), filesInRoot(root))).toEqual(warnings)
  expect(await contentFindings(filesInRoot(root))).toEqual([])
})

it('`image finish` names the Dockerfile’s variables, but not those of the container engine', async () => {
  expect(await finishWarnings(rootWith('root'), ['PATH', 'HOME', 'HTTP_PROXY', 'SITE'])).toEqual([
    expect.stringContaining('the variables SITE, because'),
  ])
})

it('an upgrade names the IDs that change, but not a new account with an unused ID', async () => {
  const running = rootWith('running')
  const next = rootWith('next')
  putFile(join(running, 'etc/passwd'), 'root:x:0:0:\nvnstat:x:105:105:\nanna:x:1000:1000:\n')
  putFile(join(next, 'etc/passwd'), 'root:x:0:0:\nvnstat:x:106:105:\ntill:x:1000:1000:\nscale:x:2000:2000:\n')
  expect(await upgradeWarnings(filesInRoot(running), filesInRoot(next))).toEqual([
    expect.stringContaining('moves vnstat to UID 106, UID 1000 from anna to till. '),
  ])
})

it('`image finish` accepts chrony instead of systemd-timesyncd', async () => {
  const timeServiceIn = async (root: string) =>
    (await findMissingBinaries(filesInRoot(root), SYSTEM_BINARIES)).filter((name) =>
      name.includes('timesyncd'),
    )
  expect(await timeServiceIn(rootWith('with-chrony', 'usr/sbin/chronyd'))).toEqual([])
  expect(await timeServiceIn(rootWith('without'))).toEqual(['/usr/lib/systemd/systemd-timesyncd or chronyd'])
})
