/** Tests how the `muster image` commands validate their input. test/boot covers the resulting disk images. */
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readClusterAccess } from '../../src/cli/image/serve.ts'
import { addWipeTarget } from '../../src/cli/image/wipe-option.ts'
import { encodeToken, makeToken } from '../../src/core/base/token.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { documentOf, run } from './run.ts'

const tokenFor = (machines: number): string =>
  encodeToken(makeToken(new Uint8Array(32).fill(7), machines, 'shop-12', null))

const directory = useEmptyDirectory()

const configured = (text: string): string => putFile(join(directory, 'shop.yaml'), text, 0o600)
const usual = (machines = 3): string => configured(`#cloud-config\nmuster:\n  token: ${tokenFor(machines)}\n`)

it.each([
  [
    'no network token',
    () => '#cloud-config\nmuster: {servers: 3}\n',
    /muster\.token: is missing/,
    /muster token new/,
  ],
  [
    'no #cloud-config header',
    () => `muster:\n  token: ${tokenFor(3)}\n`,
    /shop\.yaml:1: would be ignored .*#cloud-config/,
    /first line/,
  ],
  [
    'a token_file that exists only on the build host',
    () => {
      writeFileSync(join(directory, 'token'), tokenFor(3), { mode: 0o600 })
      return '#cloud-config\nmuster:\n  token_file: token\n'
    },
    /shop\.yaml:3: muster\.token_file: this key refers to a local file that is not copied into the disk image/,
    /replace token_file with the token itself/,
  ],
  [
    'a registry password_file that does not exist',
    () => {
      const registry = '{host: registry.example.org, username: shop, password_file: password}'
      return `#cloud-config\nmuster:\n  token: ${tokenFor(3)}\n  os:\n    registries:\n      - ${registry}\n`
    },
    /shop\.yaml:6: muster\.os\.registries.*password_file: this key refers to a local file that is not copied into the disk image/,
    /check that the file exists/,
  ],
  [
    'a token for a single-machine cluster, if --one-machine is not given',
    () => `#cloud-config\nmuster:\n  token: ${tokenFor(1)}\n`,
    /shop\.yaml:3: muster\.token: is for one machine/,
    /muster token new --expect 3 --network shop-12.*--one-machine/,
  ],
])('`image make` rejects a cloud-config with %s', async (_, text, message, hint) => {
  const ran = await run(['image', 'make', 'os.tar', configured(text()), '--json'])
  expect(ran.code).toBe(2)
  const { faults } = documentOf(ran) as { faults: readonly unknown[] }
  expect(faults).toHaveLength(1)
  expect(ran.stderr).toMatch(message)
  expect(ran.stderr).toMatch(hint)
})

it('`image make --one-machine` accepts a token for a single-machine cluster', {
  tags: ['root'],
}, async () => {
  const ran = await run(['image', 'make', join(directory, 'os.tar'), usual(1), '--one-machine'])
  expect(ran.code).toBe(1)
  expect(ran.stderr).toContain(`${directory}/os.tar does not exist`)
  expect(ran.stderr).toContain('docker://REGISTRY/NAME:TAG')
})

it('`image make` accepts a cloud-config whose password_file and ca_file are absolute paths that do not exist on the build host', {
  tags: ['root'],
}, async () => {
  const registry =
    '{host: registry.example.org, username: shop, password_file: /etc/os/password, ca_file: /etc/os/ca.pem}'
  const text = `#cloud-config\nmuster: {token: ${tokenFor(3)}, os: {registries: [${registry}]}}\n`
  const ran = await run(['image', 'make', join(directory, 'os.tar'), configured(text)])
  expect(ran.code, ran.stderr).toBe(1)
  expect(ran.stderr).toContain(`${directory}/os.tar does not exist`)
})

it('`image make` refuses to overwrite an existing output file', async () => {
  const output = putFile(join(directory, 'disk.img'), 'something')
  const ran = await run(['image', 'make', directory, usual(), '--output', output])
  expect(ran.code).toBe(1)
  expect(ran.stderr).toMatch(/disk\.img already exists\n.*--output/)
})

it('`image make` reports a missing output folder', { tags: ['root'] }, async () => {
  const output = join(directory, 'nowhere/disk.img')
  const ran = await run(['image', 'make', directory, usual(), '--output', output])
  expect(ran.code).toBe(1)
  expect(ran.stderr).toContain('nowhere')
  expect(existsSync(output)).toBe(false)
})

it.each(['4', '4 apples', '-1GB', ''])(
  '`image make` rejects the malformed size %j as the value of --slot',
  async (slot) => {
    const ran = await run(['image', 'make', 'os.tar', usual(), '--slot', slot])
    expect(ran.code).toBe(2)
    expect(ran.stderr).toMatch(/is not a size\n.*such as 4GB/)
  },
)

const foreignImage = (): string => putFile(join(directory, 'other.img'), 'something')

it('`image stick` rejects a disk image that muster did not build', { tags: ['root'] }, async () => {
  const ran = await run(['image', 'stick', foreignImage(), join(directory, 'stick.img')])
  expect(ran).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/is not a disk image that muster built\n.*muster image make/),
  })
})

it('`image serve` rejects the loopback interface', { tags: ['root'] }, async () => {
  const ran = await run(['image', 'serve', foreignImage(), '--interface', 'lo'])
  expect(ran).toMatchObject({ code: 1, stderr: expect.stringContaining('lo has no IPv4') })
})

it('`image stick` reports a missing disk image', async () => {
  const ran = await run(['image', 'stick', join(directory, 'nowhere.img'), join(directory, 'stick.img')])
  expect(ran.code).toBe(1)
  expect(ran.stderr).toMatch(/nowhere\.img does not exist\n.*muster image make/)
})

it.each(['a b', '52:54:00', ''])(
  '`image stick` rejects --wipe %j as neither a MAC address nor a disk serial number',
  async (name) => {
    const ran = await run(['image', 'stick', 'shop.img', 'stick.img', `--wipe=${name}`])
    expect(ran.code).toBe(2)
    expect(ran.stderr).toMatch(/is neither a MAC address nor .* disk\n.*52:54:00:12:34:56/)
  },
)

it.each([
  ['a device name such as nvme0n1', 'nvme0n1', 'a disk’s name'],
  ['a machine name such as node-3f2a', 'node-3f2a', 'a machine’s name'],
  ['a MAC address with only five bytes', '52-54-00-ab-34', 'six bytes'],
])('the installer rejects %s as the value of its --wipe option', (_, name, why) => {
  expect(() => addWipeTarget(name, [])).toThrow(why)
})

it.each([
  '52:54:00:AB:34:56',
  '52-54-00-AB-34-56',
  '525400ab3456',
  '5254.00ab.3456',
  '52:54:0:ab:34:56',
  'enx525400ab3456',
  '01-52-54-00-ab-34-56',
])('the installer’s --wipe option normalises %j to the MAC address 52:54:00:ab:34:56', (name) => {
  expect(addWipeTarget(name, [])).toContain('52:54:00:ab:34:56')
})

it.each([
  ['a duplicate key outside the muster block', 'stages: {boot: [], boot: []}', ', address: 192.0.2.10'],
  ['an old token in a comment', `# until May: ${tokenFor(5)}`, ', address: 192.0.2.10'],
  ['a host name starting with "muster1", as tokens do', 'hostname: muster1a', ', address: 192.0.2.10'],
  ['the shared address in the Kairos setting kubevip.eip', 'kubevip: {eip: 192.0.2.10}', ''],
])(
  '`image serve` reads the right token and shared address from a cloud-config with %s',
  (_, before, more) => {
    const file = configured(`#cloud-config\n${before}\nmuster: {token: ${tokenFor(3)}${more}}\n`)
    expect(readClusterAccess(file, expect.unreachable)).toMatchObject({
      token: { expect: 3 },
      address: '192.0.2.10',
    })
  },
)

it('`image serve` warns and continues if the cloud-config has a setting that this muster release does not know', () => {
  const warnings: string[] = []
  const file = configured(`#cloud-config\nmuster: {token: ${tokenFor(3)}, teleport: true}\n`)
  expect(readClusterAccess(file, (text) => warnings.push(text))).toBeNull()
  expect(warnings).toEqual([expect.stringMatching(/muster\.teleport: .*cannot show them join/)])
})
