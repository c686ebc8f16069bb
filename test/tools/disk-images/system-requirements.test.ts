// @module-tag e2fsprogs
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { parseElfArchitecture } from '../../../src/host/os/images/inspect-image.ts'
import {
  checkSystemRequirements,
  type SystemRequirements,
} from '../../../src/tools/disk-images/system-requirements.ts'
import { useEmptyDirectory } from '../../directories.ts'

const NOTHING: SystemRequirements = {
  binary: null,
  cloudConfig: {},
  otherKeys: [],
  machineErrors: [],
  files: [],
}
const K3S: SystemRequirements = { ...NOTHING, binary: { name: 'k3s', path: null } }
const HOOK = 'etc/initramfs-tools/scripts/slots'
const SERVICE = 'etc/systemd/system/multi-user.target.wants/muster.service'
/** The files of an image built from config/debian/Dockerfile. */
const DEBIAN = [HOOK, SERVICE, 'usr/bin/muster']
const KAIROS = ['etc/kairos-release', 'usr/bin/muster']

const directory = useEmptyDirectory()

async function imageOf(files: readonly string[], text: string | Buffer = 'something'): Promise<string> {
  const tree = join(directory, 'tree')
  for (const file of files) {
    const path = join(tree, file)
    mkdirSync(dirname(path), { recursive: true })
    // systemctl's symlink is absolute, so on this machine it points outside the image.
    if (file === SERVICE) symlinkSync('/lib/systemd/system/muster.service', path)
    else writeFileSync(path, text)
  }
  const path = join(directory, 'system.img')
  await makeFileSystem(tree, path)
  return path
}

it.each([
  ['based on Debian', DEBIAN, NOTHING],
  ['based on Kairos', KAIROS, NOTHING],
  ['with k3s', [...DEBIAN, 'usr/bin/k3s'], K3S],
  [
    'with k3s at a custom path',
    [...KAIROS, 'opt/k3s'],
    { ...K3S, binary: { name: 'k3s', path: '/opt/k3s' } },
  ],
])('the OS image check accepts a bootable root file system %s', async (_, files, wanted) => {
  expect(await checkSystemRequirements(await imageOf(files), wanted)).toEqual([])
})

const without = (file: string): string[] => DEBIAN.filter((each) => each !== file)
it.each([
  [
    'an initrd that cannot mount A/B slots',
    without(HOOK),
    NOTHING,
    /its initrd lacks muster’s script for mounting A\/B slots/,
    /config\/debian\/Dockerfile/,
  ],
  ['no muster binary', without('usr/bin/muster'), NOTHING, /it does not contain muster/, /below \/usr/],
  [
    'muster in /usr/local, which the persistent partition hides',
    [...without('usr/bin/muster'), 'usr/local/bin/muster'],
    NOTHING,
    /muster is installed in \/usr\/local\/bin, which .* hides/,
    /below \/usr/,
  ],
  [
    'no enabled muster service',
    without(SERVICE),
    NOTHING,
    /the muster service is not enabled/,
    /systemctl enable muster/,
  ],
  [
    'a baked-in machine identity',
    [...DEBIAN, 'var/lib/muster/identity'],
    NOTHING,
    /muster’s keys .* share/,
    /remove/,
  ],
  [
    'SSH host keys, which all machines would share',
    [...DEBIAN, 'etc/ssh/ssh_host_rsa_key'],
    NOTHING,
    /SSH keys .* share/,
    /remove/,
  ],
  [
    'no k0s binary, if k0s is configured without a download',
    DEBIAN,
    { ...K3S, binary: { name: 'k0s', path: null } },
    /it has no k0s .* specifies no download/,
    /\/usr\/bin/,
  ],
  [
    'k3s in /usr/local, which the persistent partition hides',
    [...DEBIAN, 'usr/local/bin/k3s'],
    { ...K3S, binary: { name: 'k3s', path: '/usr/local/bin/k3s' } },
    /\/usr\/local\/bin\/k3s, but .* is mounted over/,
    /remove distribution\.bin from/,
  ],
] as const)(
  'the OS image check rejects a root file system with %s',
  async (_, files, wanted, message, hint) => {
    const refused = checkSystemRequirements(await imageOf(files), wanted)
    await expect(refused).rejects.toMatchObject({
      code: 'MUSTER_E_DISK_SYSTEM',
      message: expect.stringMatching(message),
      hint: expect.stringMatching(hint),
    })
  },
)

it('the OS image check rejects an image that contains Kairos’ own provider plugin if the cloud-config has a `p2p:` block', async () => {
  const image = await imageOf([...KAIROS, 'system/providers/agent-provider-kairos'])
  expect(await checkSystemRequirements(image, { ...NOTHING, cloudConfig: { muster: {} } })).toEqual([])
  await expect(
    checkSystemRequirements(image, { ...NOTHING, cloudConfig: { p2p: {} } }),
  ).rejects.toMatchObject({
    message: expect.stringContaining('/system/providers/agent-provider-kairos'),
    hint: expect.stringMatching(/use a \*core\* image/),
  })
})

it('the OS image check accepts a system without k3s, and notes that machines must download it', async () => {
  expect(await checkSystemRequirements(await imageOf(DEBIAN), K3S)).toEqual([
    expect.stringMatching(/has no k3s .* need internet access or an offline bundle/),
  ])
})

it('the OS image check rejects a k3s binary for another CPU architecture', async () => {
  const program = readFileSync(process.execPath).subarray(0, 4_096)
  expect(parseElfArchitecture(program)).toBe(process.arch)
  const [other, machine] = process.arch === 'arm64' ? ['x64', 62] : ['arm64', 183]
  program.writeUInt16LE(machine, 0x12)
  const image = await imageOf([...DEBIAN, 'usr/bin/k3s'], program)
  await expect(checkSystemRequirements(image, K3S)).rejects.toThrow(`/usr/bin/k3s is built for ${other}`)
})

it.each([
  [' if no program in the image reads them', DEBIAN, /build accounts and settings into the image$/],
  [
    ' in an image with cloud-init, which does not read /oem',
    [...DEBIAN, 'usr/bin/cloud-init'],
    /cloud-init does not read \/oem, .*nocloud/,
  ],
] as const)(
  'the OS image check warns that `users` and `hostname` in the cloud-config would have no effect%s',
  async (_, files, how) => {
    const [errorText] = await checkSystemRequirements(await imageOf(files), {
      ...NOTHING,
      otherKeys: ['users', 'hostname'],
    })
    expect(errorText).toContain('reads users, hostname from the cloud-config')
    expect(errorText).toMatch(how)
  },
)

it('the OS image check warns that muster’s Debian image ignores `packages:` in a cloud-config, but accepts `users:`', async () => {
  const image = await imageOf([...DEBIAN, 'usr/lib/muster/cloud-config'])
  const wanted = { ...NOTHING, otherKeys: ['users', 'packages'], machineErrors: ['a fault'] }
  expect(await checkSystemRequirements(image, wanted)).toEqual([
    'a fault',
    'only `muster image build` reads `packages:`',
  ])
})

it('the OS image check fails if the cloud-config refers to a file that will be missing or hidden by a mount at boot', async () => {
  const image = await imageOf([...DEBIAN, 'etc/muster/password', 'usr/local/etc/password'])
  const checkWithFile = (file: string) => checkSystemRequirements(image, { ...NOTHING, files: [file] })
  expect(await checkWithFile('/etc/muster/password')).toEqual([
    expect.stringContaining('will not see /usr/local/etc/password'),
  ])
  await expect(checkWithFile('/etc/muster/ca.pem')).rejects.toThrow(
    /refers to \/etc\/muster\/ca\.pem, .* would be missing/,
  )
  await expect(checkWithFile('/usr/local/etc/password')).rejects.toThrow(/\/usr\/local\/etc\/password/)
})
