// @module-tag e2fsprogs
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { programArchitecture } from '../../../src/host/os/images/inspect-image.ts'
import {
  checkSystemRequirements,
  type SystemRequirements,
} from '../../../src/tools/disk-images/system-requirements.ts'

const NOTHING: SystemRequirements = { program: null, blocks: {}, others: [], machineErrors: [], files: [] }
const K3S: SystemRequirements = { ...NOTHING, program: { name: 'k3s', path: null } }
const HOOK = 'etc/initramfs-tools/scripts/slots'
const SERVICE = 'etc/systemd/system/multi-user.target.wants/muster.service'
/** Of an image from config/debian/Dockerfile. */
const DEBIAN = [HOOK, SERVICE, 'usr/bin/muster']
const KAIROS = ['etc/kairos-release', 'usr/bin/muster']

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-system-'))
})
afterEach(() => rmSync(directory, { recursive: true }))

async function imageOf(files: readonly string[], text: string | Buffer = 'something'): Promise<string> {
  const tree = join(directory, 'tree')
  for (const file of files) {
    const path = join(tree, file)
    mkdirSync(dirname(path), { recursive: true })
    // systemctl's symlink leads out of the image here.
    if (file === SERVICE) symlinkSync('/lib/systemd/system/muster.service', path)
    else writeFileSync(path, text)
  }
  const path = join(directory, 'system.img')
  await makeFileSystem(tree, path)
  return path
}

it.each([
  ['Debian’s', DEBIAN, NOTHING],
  ['Kairos’', KAIROS, NOTHING],
  ['one with k3s', [...DEBIAN, 'usr/bin/k3s'], K3S],
  ['one with k3s elsewhere', [...KAIROS, 'opt/k3s'], { ...K3S, program: { name: 'k3s', path: '/opt/k3s' } }],
])('takes a system that boots: %s', async (_, files, wanted) => {
  expect(await checkSystemRequirements(await imageOf(files), wanted)).toEqual([])
})

const without = (file: string): string[] => DEBIAN.filter((each) => each !== file)
it.each([
  [
    'an initrd that mounts no slots',
    without(HOOK),
    NOTHING,
    /its initrd lacks muster’s script for mounting A\/B slots/,
    /config\/debian\/Dockerfile/,
  ],
  ['no muster', without('usr/bin/muster'), NOTHING, /it does not contain muster/, /below \/usr/],
  [
    'muster where the machine’s own partition will be',
    [...without('usr/bin/muster'), 'usr/local/bin/muster'],
    NOTHING,
    /muster is installed in \/usr\/local\/bin, which .* hides/,
    /below \/usr/,
  ],
  ['no service', without(SERVICE), NOTHING, /the muster service is not enabled/, /systemctl enable muster/],
  [
    'keys of one machine',
    [...DEBIAN, 'var/lib/muster/identity'],
    NOTHING,
    /muster’s keys .* share/,
    /remove/,
  ],
  ['SSH keys', [...DEBIAN, 'etc/ssh/ssh_host_rsa_key'], NOTHING, /SSH keys .* share/, /remove/],
  [
    'no k0s',
    DEBIAN,
    { ...K3S, program: { name: 'k0s', path: null } },
    /it has no k0s .* specifies no download/,
    /\/usr\/bin/,
  ],
  [
    'k3s where the machine’s own partition will be',
    [...DEBIAN, 'usr/local/bin/k3s'],
    { ...K3S, program: { name: 'k3s', path: '/usr/local/bin/k3s' } },
    /\/usr\/local\/bin\/k3s, but .* is mounted over/,
    /remove distribution\.bin from/,
  ],
] as const)('refuses %s', async (_, files, wanted, message, hint) => {
  const refused = checkSystemRequirements(await imageOf(files), wanted)
  await expect(refused).rejects.toMatchObject({
    code: 'MUSTER_E_DISK_SYSTEM',
    message: expect.stringMatching(message),
    hint: expect.stringMatching(hint),
  })
})

it('refuses a Kairos whose own provider would act on the configuration, beside which muster does not start', async () => {
  const image = await imageOf([...KAIROS, 'system/providers/agent-provider-kairos'])
  expect(await checkSystemRequirements(image, { ...NOTHING, blocks: { muster: {} } })).toEqual([])
  await expect(checkSystemRequirements(image, { ...NOTHING, blocks: { p2p: {} } })).rejects.toMatchObject({
    message: expect.stringContaining('/system/providers/agent-provider-kairos'),
    hint: expect.stringMatching(/use a \*core\* image/),
  })
})

it('takes a system without k3s, and says that its machines must download that', async () => {
  expect(await checkSystemRequirements(await imageOf(DEBIAN), K3S)).toEqual([
    expect.stringMatching(/has no k3s .* need internet access or an offline bundle/),
  ])
})

it('refuses a k3s for another processor', async () => {
  const program = readFileSync(process.execPath).subarray(0, 4_096)
  expect(programArchitecture(program)).toBe(process.arch)
  const [other, machine] = process.arch === 'arm64' ? ['x64', 62] : ['arm64', 183]
  program.writeUInt16LE(machine, 0x12)
  const image = await imageOf([...DEBIAN, 'usr/bin/k3s'], program)
  await expect(checkSystemRequirements(image, K3S)).rejects.toThrow(`/usr/bin/k3s is built for ${other}`)
})

it.each([
  ['', DEBIAN, /build accounts and settings into the image$/],
  [', cloud-init neither', [...DEBIAN, 'usr/bin/cloud-init'], /cloud-init does not read \/oem, .*nocloud/],
] as const)('says which settings nobody in the system reads%s', async (_, files, how) => {
  const [said] = await checkSystemRequirements(await imageOf(files), {
    ...NOTHING,
    others: ['users', 'hostname'],
  })
  expect(said).toContain('reads users, hostname from the cloud-config')
  expect(said).toMatch(how)
})

it('says only what muster’s own Debian leaves out of the cloud-config', async () => {
  const image = await imageOf([...DEBIAN, 'usr/lib/muster/cloud-config'])
  const wanted = { ...NOTHING, others: ['users', 'packages'], machineErrors: ['a fault'] }
  expect(await checkSystemRequirements(image, wanted)).toEqual([
    'a fault',
    'only `muster image build` reads `packages:`',
  ])
})

it('refuses a configuration whose files machines would not find', async () => {
  const image = await imageOf([...DEBIAN, 'etc/muster/password', 'usr/local/password'])
  const naming = (file: string) => checkSystemRequirements(image, { ...NOTHING, files: [file] })
  expect(await naming('/etc/muster/password')).toEqual([])
  await expect(naming('/etc/muster/ca.pem')).rejects.toThrow(
    /refers to \/etc\/muster\/ca\.pem, .* would be missing/,
  )
  await expect(naming('/usr/local/password')).rejects.toThrow(/\/usr\/local\/password/)
})
