/**
 * Builds the full image for physical machines with an installed muster under sudo. A mirror on loopback serves a stub
 * for k3s. These tests only inspect the image. end-to-end.test.ts and recovery.test.ts boot built images.
 */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type BuiltDisk, buildDisk, systemOf, textIn, writeCloudConfig } from '../../lab/boot/built-disk.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { formatIssueLine } from '../../src/config/config-error.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { validateWithImageTools } from '../../src/config/machine/image-validators.ts'
import { debugfs, findInode, imageHasPath } from '../../src/host/os/images/debugfs.ts'
import { HEAD } from '../config/machine/examples.ts'
import { VALIDATED_FILES } from './validated-files.ts'

const K3S = '#!/bin/sh\necho "k3s version v1.36.3+k3s1"\n'
const NOBODY = 65_534
const SLOW_MS = 3_600_000

let directory: string
let mirror: Server
let operator: RemoteOperator
let cloudConfig: string
let built: BuiltDisk
let system: string

beforeAll(async () => {
  directory = mkdtempSync('/var/tmp/muster-built-')
  mirror = createServer((_, response) => void response.end(K3S)).listen(0, '127.0.0.1')
  await once(mirror, 'listening')
  await execa('dpkg-deb', ['--extract', (await buildMuster()).deb, join(directory, 'installed')])
  mkdirSync(join(directory, 'work'))
  const variables = [
    'SUDO_USER=nobody',
    `TMPDIR=${join(directory, 'work')}`,
    `MUSTER_K3S_MIRROR=http://127.0.0.1:${(mirror.address() as AddressInfo).port}`,
    `MUSTER_K3S_TESTED=v1.36.3+k3s1 amd64=${createHash('sha256').update(K3S).digest('hex')}`,
  ]
  operator = new RemoteOperator(['env', ...variables, join(directory, 'installed/usr/bin/muster')], directory)
  mkdirSync(join(directory, 'our files/etc'), { recursive: true, mode: 0o700 })
  writeFileSync(join(directory, 'our files/etc/password'), 'secret', { mode: 0o600 })
  const ours = { packages: ['jq'], image: { files: 'our files' } }
  cloudConfig = await writeCloudConfig(operator, directory, ours, { address: '192.0.2.10' })
  built = await buildDisk(operator, cloudConfig)
  system = await systemOf(built)
}, SLOW_MS)
afterAll(() => {
  mirror?.close()
  rmSync(directory, { recursive: true, force: true })
})

it('the built OS image contains k3s, firmware, storage tools and the user’s packages', async () => {
  expect(await textIn(system, '/usr/bin/k3s')).toBe(K3S.trimEnd())
  const firmware = ['rtl_nic', 'bnx2', 'bnx2x', 'qed', 'i915'].map((name) => `/usr/lib/firmware/${name}`)
  for (const path of [
    ...firmware,
    '/usr/sbin/apparmor_parser',
    '/usr/sbin/iscsiadm',
    '/usr/sbin/mount.nfs',
    '/usr/bin/jq',
  ])
    expect(await findInode(system, path), path).not.toBeNull()
})

it('the initrd has the microcode of AMD and Intel, regardless of the build computer’s CPU', async () => {
  const initrd = join(directory, 'initrd')
  await debugfs(system, `dump ${(await findInode(system, '/boot/initrd'))?.path} ${initrd}`)
  for (const vendor of ['AuthenticAMD', 'GenuineIntel'])
    expect(readFileSync(initrd).includes(`kernel/x86/microcode/${vendor}.bin`), vendor).toBe(true)
  expect(await textIn(system, '/etc/default/amd64-microcode')).toMatch(/^AMD64UCODE_INITRAMFS=early$/m)
})

it('the built OS image keeps mode 0600 on a private file that the user added, and mode 0755 on / and /etc', async () => {
  expect(await debugfs(system, 'stat /etc/password')).toMatch(/Mode: +0600.*User: +0 /s)
  expect(await debugfs(system, 'stat /etc')).toMatch(/Mode: +0755/)
  expect(await debugfs(system, 'stat /')).toMatch(/Mode: +0755/)
})

it('`sudo muster image build` creates the disk image, operator key and contexts.yaml with the invoking user as their owner', () => {
  const stats = ['lab.img', 'lab.pem', 'contexts.yaml'].map((name) => statSync(join(directory, name)))
  expect(stats.map(({ uid, mode }) => [uid, mode & 0o777])).toEqual(Array(3).fill([NOBODY, 0o600]))
  expect(readdirSync(join(directory, 'work'))).toEqual([])
})

it('the built OS image contains no host name, resolv.conf, SSH host key or machine ID', async () => {
  const paths = [
    ...['hostname', 'resolv.conf', '.resolv.conf.systemd-resolved.bak'],
    ...['ssh/ssh_host_ed25519_key', 'iscsi/initiatorname.iscsi'],
  ]
  for (const path of paths) expect(await imageHasPath(system, `/etc/${path}`), path).toBe(false)
  expect(await textIn(system, '/etc/machine-id')).toBe('')
})

describe('validation with the built OS image’s netplan and cloud-init', () => {
  const root = () => join(directory, 'root')
  beforeAll(async () => {
    mkdirSync(root())
    await execa('mount', ['-o', 'loop,ro', system, root()])
    return () => execa('umount', ['--lazy', root()])
  }, SLOW_MS)

  it.each(
    VALIDATED_FILES.map(
      ([label, text, error]) => [error ? 'rejects' : 'accepts', label, text, error] as const,
    ),
  )('%s a cloud-config with %s', async (_, _label, text, error) => {
    const file = join(directory, 'judged.yaml')
    writeFileSync(file, HEAD + text)
    const { review, machineErrors } = readDiskConfig(file, true, {})
    const { errors: faults, warnings } = await validateWithImageTools(review, root())
    expect([...machineErrors, ...warnings]).toEqual([])
    expect(faults.map(formatIssueLine)).toEqual(error === null ? [] : [expect.stringMatching(error)])
    expect(JSON.stringify(faults)).not.toContain('s3cret')
  })
})

it(
  'a second `image build` replaces the existing disk image only if the build succeeds',
  async () => {
    const [text, key] = [cloudConfig, join(directory, 'lab.pem')].map((path) => readFileSync(path, 'utf8'))
    const { ino } = statSync(built.file)
    writeFileSync(cloudConfig, text?.replace('jq', 'jqq') ?? '')
    await expect(buildDisk(operator, cloudConfig)).rejects.toThrow('Debian 13 has no package jqq')
    expect(statSync(built.file).ino).toBe(ino)

    writeFileSync(cloudConfig, text ?? '')
    const next = await buildDisk(operator, cloudConfig)
    expect(next.system.version > built.system.version).toBe(true)
    expect(statSync(built.file).ino).not.toBe(ino)
    expect(readFileSync(join(directory, 'lab.pem'), 'utf8')).toBe(key)
  },
  SLOW_MS,
)
