import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { type NodeConfig, readConfig } from '../../src/config.ts'
import { passwordEncodings } from '../../src/host/observe/journal/daemon-secrets.ts'
import { parseReference } from '../../src/host/os/images/registry/reference.ts'
import { registryBlobs } from '../../src/host/os/images/registry/registry.ts'
import { defined } from '../defined.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { type Registry, startRegistry } from '../host/os/images/containers.ts'
import { TOKEN } from './config-files.ts'

const work = useEmptyDirectory()
const FILE = join(work, 'password')
const KEY = { type: 'service_account', private_key: 'not\na key' }

function writeConfig(entry: object): string {
  const registries = [{ host: 'a.example', username: 'robot', password_file: 'password', ...entry }]
  const muster = { token: TOKEN, os: { registries } }
  return putFile(join(work, 'muster.yaml'), `#cloud-config\nmuster: ${JSON.stringify(muster)}\n`)
}

const configWith = (entry: object): NodeConfig =>
  readConfig({ files: [writeConfig(entry)], env: {}, flags: {}, mayBeMember: true })

const loginsOf = (passwords: Record<string, string>): string => {
  const auths = Object.entries(passwords).map(([key, password]) => [key, { auth: btoa(`robot:${password}`) }])
  return JSON.stringify({ auths: Object.fromEntries(auths) }, null, '\t')
}

describe('reading a registry’s password file', () => {
  const read = (text: string, username = 'robot'): object => {
    putFile(FILE, text)
    const { os, optionalFiles } = configWith({ username })
    return {
      password: os.registries.get('a.example')?.passwords?.current?.get('')?.reveal(),
      problems: optionalFiles.problems().map(({ message }) => message),
    }
  }

  it.each([
    ['a password that begins with a brace', '{x7!\r\n', 'robot', '{x7!'],
    ['Google’s key file', JSON.stringify(KEY, null, 2), '_json_key', JSON.stringify(KEY)],
    ['a key in wrapped base64', 'ewog\nIH0=\n', '_json_key_base64', 'ewogIH0='],
    ['a config.json with a BOM', `\uFEFF${loginsOf({ 'a.example': 'sesame' })}`, 'robot', 'sesame'],
  ])('accepts %s', (_, text, username, password) => {
    expect(read(text, username)).toEqual({ password, problems: [] })
  })

  it.each([
    ['{"credHelpers":{"a.example":"gcloud"}}', 'credential helper'],
    ['{"auths":{"a.example":{}},"credsStore":"desktop"}', 'credential helper'],
    ['{"auths":{"a.example":{"identitytoken":"x"}}}', 'identity token'],
    ['{"auths":{"a.example":{"auth":"eDp5"},}}', 'not valid JSON'],
  ])('takes no password from %s, and names the cause', (text, cause) => {
    expect(read(text)).toEqual({ password: undefined, problems: [expect.stringContaining(cause)] })
  })

  it.each(['{"token":"x"}', '"sesame"', 'robot:sesame', 'password: sesame', 'machine a.example password x'])(
    'uses %s as the password, but warns',
    (text) => {
      expect(read(text)).toEqual({ password: text, problems: [expect.stringContaining('the whole line')] })
    },
  )
})

describe('pulling from a registry with a password', () => {
  async function registryWith(password: string): Promise<Registry> {
    const registry = await startRegistry(work, 'registry')
    registry.manifests.set('v1', Buffer.from('manifest'))
    registry.credentials = { username: 'robot', password }
    return registry
  }
  const entryOf = ({ host, caFile }: Registry): object => ({ host, ca_file: caFile })
  async function pull({ host }: Registry, { os: { registries } }: NodeConfig): Promise<string> {
    const reference = defined(parseReference(`${host}/os/test:v1`))
    const { signal } = new AbortController()
    return String(await registryBlobs({ reference, registries, workDirectory: work, env: {}, signal }).root())
  }

  it('names a missing file, uses and redacts a renewed password at once, and keeps it if the file is lost', async () => {
    await using registry = await registryWith('renewed-password')
    const config = configWith(entryOf(registry))
    await expect(pull(registry, config)).rejects.toThrow(`${FILE} does not exist`)
    putFile(FILE, 'expired-password')
    await expect(pull(registry, config)).rejects.toThrow('HTTP status 401')
    putFile(FILE, 'renewed-password')
    expect(await pull(registry, config)).toBe('manifest')
    expect(passwordEncodings(config)).toContain('renewed-password')
    rmSync(FILE)
    expect(await pull(registry, config)).toBe('manifest')
  })

  it('uses Podman’s login for the image’s path, also from the copy on a new disk', async () => {
    await using registry = await registryWith('right')
    const { host } = registry
    const logins = {
      [host]: 'host',
      [`${host}/os/te`]: 'prefix',
      [`${host}/os`]: 'right',
      'b.example': 'other',
    }
    putFile(FILE, loginsOf(logins))
    expect(await pull(registry, configWith(entryOf(registry)))).toBe('manifest')

    const { oemFiles } = readDiskConfig(writeConfig(entryOf(registry)), false, {})
    const copy = defined(oemFiles.get('registries/1.password'))
    expect(copy).not.toContain('b.example')
    putFile(FILE, copy)
    expect(await pull(registry, configWith(entryOf(registry)))).toBe('manifest')
  })
})
