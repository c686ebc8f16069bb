/** Tests the preparation steps of `muster image build`. test/boot/built.test.ts runs a real build. */
import { existsSync, mkdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { grantOperatorAccess } from '../../src/cli/image/access.ts'
import { makeOperatorKey, readOperatorKey } from '../../src/cli/operator/operator-key.ts'
import { readContexts } from '../../src/cli/sites/contexts-file.ts'
import { findInvokingUser, type InvokingUser } from '../../src/cli/sites/invoking-user.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { readSystemRecipe } from '../../src/config/image/system-recipe.ts'
import { formatAuthorizedKeys } from '../../src/core/base/settings.ts'
import { encodeToken, makeToken } from '../../src/core/base/token.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { run } from './run.ts'

const TOKEN = encodeToken(makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null))
const MUSTER = `muster:\n  token: ${TOKEN}\n`
const IS_ROOT = process.getuid?.() === 0

const directory = useEmptyDirectory()
let person: InvokingUser
beforeEach(() => {
  person = { sudoAccount: null, contextsPath: join(directory, 'home/.config/muster/contexts.yaml') }
})

function saved(text: string, name = 'shop.yaml'): string {
  const path = join(directory, name)
  return putFile(path, text.startsWith('#cloud-config') ? text : `#cloud-config\n${text}`, 0o600)
}

/** Returns the configuration that machines would read from the image. */
async function admitted(text: string, who = person) {
  const disk = readDiskConfig(saved(text), false, {})
  const result = await grantOperatorAccess(who, disk.config, disk.text)
  const { config } = readDiskConfig(saved(result.text, 'copy.yaml'), false, {})
  const { operator } = readOperatorKey(result.keyFile)
  return {
    ...result,
    operator,
    operators: formatAuthorizedKeys(config.settings.cluster),
    port: config.remote.port,
  }
}

describe('`muster image build`', () => {
  it.each([
    ['in YAML block style', MUSTER],
    ['with comments and four-space indentation', `muster: # ours\n    # secret\n    token: ${TOKEN}\n`],
    ['in YAML flow style', `muster: {token: ${TOKEN}}\n`],
    ['with CRLF line endings', `#cloud-config\r\nmuster:\r\n  token: ${TOKEN}\r\n`],
    ['with an empty list of operators', `muster:\n  operators: []\n  token: ${TOKEN}\n`],
  ])('adds the user’s operator key to a cloud-config written %s', async (_, text) => {
    const { operator, operators, port } = await admitted(text)
    expect({ operators, port }).toEqual({ operators: [operator], port: 7948 })
  })

  it('keeps the cloud-config’s reader keys, remote.port and other content when it adds the user’s operator key', async () => {
    const reader = `reader:${makeOperatorKey(join(directory, 'reader.pem')).operator}`
    const rest = 'write_files:\n  - {path: /etc/x, permissions: 0600} # octal for cloud-init\n'
    const found = await admitted(`${MUSTER}  operators:\n    - ${reader}\n  remote: {port: 443}\n${rest}`)
    expect(found).toMatchObject({ operators: [found.operator, reader], port: 443 })
    expect(found.text.endsWith(rest)).toBe(true)
  })

  it('creates an operator key and a CLI context that contains the shared address, and prints the paths of both files', async () => {
    const { keyFile, warnings } = await admitted(`${MUSTER}  address: 192.0.2.10\n`)
    expect(readContexts(person.contextsPath).byName.get('shop-12')).toMatchObject({
      addresses: ['192.0.2.10:7948'],
      key: keyFile,
      members: {},
    })
    expect(warnings).toEqual([expect.stringContaining(keyFile), expect.stringContaining(person.contextsPath)])
  })

  it('creates a CLI context without members, so that a remote `muster status` suggests `context add`', async () => {
    const { keyFile } = await admitted(`${MUSTER}  address: 192.0.2.10\n`)
    const ran = await run(['--cluster', 'shop-12', 'status'], {
      env: { MUSTER_CONTEXTS: person.contextsPath },
    })
    expect(ran.stderr).toContain(`muster context add shop-12 192.0.2.10:7948 --key ${keyFile}`)
  })

  it('reuses the first build’s operator key in later builds, whether or not a CLI context exists', async () => {
    const first = await admitted(MUSTER)
    expect((await admitted(`${MUSTER}  address: 192.0.2.10\n`)).operator).toBe(first.operator)
    expect((await admitted(`${MUSTER}  address: 192.0.2.10\n`)).operator).toBe(first.operator)
  })

  it('uses the operator key of an existing CLI context without changing the context, and fails if the key file is missing', async () => {
    const key = join(directory, 'me.pem')
    const { operator } = makeOperatorKey(key)
    const contexts = `contexts:\n  shop-12: {addresses: [192.0.2.11], key: ${key}}\n`
    person = { ...person, contextsPath: saved(contexts, 'contexts.yaml') }
    expect((await admitted(`${MUSTER}  address: 192.0.2.10\n`)).operators).toEqual([operator])
    expect(readFileSync(person.contextsPath, 'utf8')).toContain(contexts)
    rmSync(key)
    await expect(admitted(MUSTER)).rejects.toThrow(`${key} cannot be read`)
  })

  it('makes the user who ran sudo the owner of the operator key, contexts.yaml and new directories', async () => {
    const env = { SUDO_USER: 'nobody', HOME: '/root' }
    const found = await findInvokingUser({ env })
    // SUDO_USER is ignored unless the process runs as root.
    expect(found.sudoAccount?.name).toBe(IS_ROOT ? 'nobody' : undefined)
    expect(found.contextsPath.startsWith('/root/')).toBe(!IS_ROOT)
    const who = { ...found, contextsPath: person.contextsPath }
    const { keyFile } = await admitted(`${MUSTER}  address: 192.0.2.10\n`, who)
    const owners = [keyFile, who.contextsPath, join(directory, 'home/.config')].map(
      (path) => statSync(path).uid,
    )
    expect(new Set(owners)).toEqual(new Set([found.sudoAccount?.uid ?? process.getuid?.()]))
  })
})

describe('the cloud-config for an image build', () => {
  it('can list extra packages, and can give image.files as a path relative to the cloud-config’s directory', () => {
    mkdirSync(join(directory, 'ours'))
    const text = `packages: [htop, g++]\nimage: {files: ours, arch: arm64, mirror: "http://mirror/debian/"}\n`
    expect(readSystemRecipe(saved(`${text}${MUSTER}`))).toEqual({
      from: null,
      boot: { persistent: [], kernelArguments: [] },
      warnings: [],
      packages: ['htop', 'g++'],
      files: join(directory, 'ours'),
      arch: 'arm64',
      isVirtual: false,
      mirror: 'http://mirror/debian',
    })
  })

  it('can add persistent directories and kernel arguments with muster’s and Kairos’ keys', () => {
    const text = `image: {persistent: [/data/], kernel_args: quiet nomodeset}
install: {device: auto, bind_mounts: [/var/lib/till], grub_options: {extra_cmdline: "console=ttyS1,9600"}}
grub_options: {extra_active_cmdline: iommu=pt}\n`
    expect(readSystemRecipe(saved(`${text}${MUSTER}`))).toMatchObject({
      boot: {
        persistent: ['/data', '/var/lib/till'],
        kernelArguments: ['quiet', 'nomodeset', 'console=ttyS1,9600', 'iommu=pt'],
      },
      warnings: [{ key: 'install.device' }],
    })
  })

  it.each(['docker://', 'oci:', ''])('can name a registry image with the prefix %j', (prefix) => {
    const { from } = readSystemRecipe(saved(`image:\n  from: ${prefix}example.org/os:v1\n${MUSTER}`))
    expect(from).toBe('docker://example.org/os:v1')
  })

  it('brings a registry’s certificate and only its own password from Docker’s config.json to /oem', () => {
    const auths = { 'a.example': { auth: btoa('robot:sesame') }, 'b.example': { auth: btoa('me:other') } }
    putFile(join(directory, '.docker/config.json'), JSON.stringify({ auths }), 0o600)
    putFile(join(directory, 'ca.pem'), '-----BEGIN CERTIFICATE-----')
    const entry = '{host: a.example, username: robot, password_file: ".docker/config.json", ca_file: ca.pem}'
    const disk = readDiskConfig(
      saved(`${MUSTER}  os: {registries: [{host: c.example}, ${entry}]}\n`),
      false,
      {},
    )
    expect(Object.fromEntries(disk.oemFiles)).toEqual({
      'registries/2.password': 'sesame',
      'registries/2.pem': '-----BEGIN CERTIFICATE-----',
    })
    expect(disk.text).toContain('password_file: /oem/registries/2.password, ca_file: /oem/registries/2.pem}')
    expect(disk.files).toEqual([])
  })

  it.each([
    ['image.from is a mistyped path', 'image: {from: out/os.tar}', /image\.from: .*no archive/],
    [
      'image.from is combined with packages',
      'image: {from: os.tar}\npackages: [jq]',
      /packages: cannot be combined/,
    ],
    [
      'a persistent directory has `..`',
      'image: {persistent: [/data/../usr]}',
      /persistent\.0: must be an absolute/,
    ],
    ['/etc is to be persistent', 'install: {bind_mounts: [/etc]}', /bind_mounts\.0: cannot be persistent/],
    ['/etc/hosts is to be persistent', 'image: {persistent: [/etc/hosts]}', /0: cannot be persistent/],
    ['a kernel argument disables the fallback', 'image: {kernel_args: [panic=0]}', /cannot contain panic=0/],
    ['a kernel argument has a quote', `image: {kernel_args: ['a="b']}`, /kernel_args\.0: .*without quotes/],
    ['`packages` is not a list', 'packages: htop', /shop\.yaml:2: packages: must be a list/],
    [
      'a package name contains a shell command',
      'packages: ["htop; true"]',
      /shop\.yaml:2: packages\.0: must be a list of the names/,
    ],
    ['`image` has an unknown key', 'image: {file: ours}', /image\.file: unknown key\n.*files, arch/],
    ['image.arch is neither amd64 nor arm64', 'image: {arch: x86_64}', /image\.arch: must be amd64 or arm64/],
    [
      'the folder named in image.files does not exist',
      'image: {files: nowhere}',
      /image\.files: .*nowhere is not a folder/,
    ],
    [
      'the folder in image.files contains the cloud-config itself, which would expose the network token',
      'image: {files: .}',
      /image\.files: contains this cloud-config, whose token/,
    ],
    [
      'the folder in image.files has files under usr/local, which would be hidden on a running machine',
      'image: {files: ours}',
      /machines would not see what is in .*usr\/local.*\n.*usr\/bin/,
    ],
    [
      'the key `timezone` is misspelt',
      'timzone: UTC',
      /:\d+: timzone: nothing reads this key\n.*did you mean timezone\?/,
    ],
  ])('is rejected before the build starts if %s', async (_, line, expected) => {
    mkdirSync(join(directory, 'ours/usr/local'), { recursive: true })
    const ran = await run(['image', 'build', saved(`${line}\n${MUSTER}`)], {
      env: { MUSTER_CONTEXTS: person.contextsPath },
    })
    expect(ran).toMatchObject({ code: 2, stderr: expect.stringMatching(expected) })
    expect(existsSync(join(directory, 'home'))).toBe(false)
  })
})

describe('`muster image make`', () => {
  const warning = async (more: string): Promise<string | undefined> => {
    const { stderr } = await run(['image', 'make', join(directory, 'os.tar'), saved(`${MUSTER}${more}`)])
    expect(stderr).toContain('os.tar does not exist')
    return /^warning: .*nobody can get into.*/m.exec(stderr)?.[0]
  }

  it('warns if the cloud-config sets up neither a login account nor remote access with an operator key', {
    tags: ['root'],
  }, async () => {
    const operators = `  operators: [${makeOperatorKey(join(directory, 'me.pem')).operator}]\n`
    expect(await warning('')).toContain('muster operator new')
    expect(await warning(operators)).toContain('add `remote: {}`')
    expect(await warning(`${operators}  remote: {}\n`)).toBeUndefined()
    expect(await warning('users: [{name: anna, passwd: "$6$x$y", lock_passwd: false}]\n')).toBeUndefined()
  })
})
