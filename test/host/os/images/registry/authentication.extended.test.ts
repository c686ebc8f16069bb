import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import type { ImageBlobs } from '../../../../../src/host/os/images/registry/blobs.ts'
import {
  DEFAULT_REGISTRY_SETTINGS,
  parseReference,
  type RegistrySettings,
} from '../../../../../src/host/os/images/registry/reference.ts'
import { registryBlobs } from '../../../../../src/host/os/images/registry/registry.ts'
import { useSharedDirectory } from '../../../../directories.ts'
import { fixedPassword, type Registry, startRegistry } from '../containers.ts'

const directory = useSharedDirectory()
let registry: Registry
let mirror: Registry
let caFile: string
beforeAll(async () => {
  registry = await startRegistry(directory, 'registry')
  mirror = await startRegistry(directory, 'mirror')
  caFile = join(directory, 'both.pem')
  writeFileSync(caFile, [registry, mirror].map((each) => readFileSync(each.caFile, 'utf8')).join('\n'))
})
beforeEach(() => {
  for (const each of [registry, mirror]) {
    each.manifests.set('v1', Buffer.from('{}'))
    Object.assign(each, { credentials: null, logins: null, redirectTo: null })
    each.requests.length = 0
  }
  registry.credentials = ROBOT
})
afterAll(async () => {
  await registry?.[Symbol.asyncDispose]()
  await mirror?.[Symbol.asyncDispose]()
})

const ROBOT = { username: 'robot', password: 'sesame' }
const as = ({ username, password }: typeof ROBOT): Partial<RegistrySettings> => ({
  username,
  passwords: fixedPassword(password),
})

/** @param accesses the registry settings for each host */
function connect(accesses: Readonly<Record<string, Partial<RegistrySettings>>>): ImageBlobs {
  const reference = parseReference(`${registry.host}/os/test:v1`)
  if (reference === null) throw new Error('no reference')
  const registries = new Map(
    Object.entries({ [registry.host]: {}, ...accesses }).map(([host, access]) => [
      host,
      { ...DEFAULT_REGISTRY_SETTINGS, caFile, ...access },
    ]),
  )
  const { signal } = new AbortController()
  return registryBlobs({ reference, registries, workDirectory: directory, env: {}, signal, backoffMs: 1 })
}
const get = async (accesses: Parameters<typeof connect>[0]): Promise<string> =>
  Buffer.from(await connect(accesses).root()).toString()

it.each([
  ['only Bearer', 'Bearer', ['Bearer realm="REALM",service="registry",scope="repository:os/test:pull"']],
  [
    'Bearer and Basic, like Gitea',
    'Bearer',
    ['Bearer realm="REALM",service="x",scope="*"', 'Basic realm="G"'],
  ],
  ['Basic and Bearer', 'Bearer', ['Basic realm="Gitea"', 'Bearer realm="REALM"']],
  ['only Basic, like ECR', 'Basic', ['Basic realm="https://ecr.example/",service="ecr.amazonaws.com"']],
  [
    'Basic, and Bearer with a token URL that is not HTTPS',
    'Basic',
    ['Bearer realm="http://a.example/token"', 'Basic'],
  ],
  ['Basic and an unknown scheme', 'Basic', ['Negotiate', 'Digest realm="a, b"', 'BASIC realm="c"']],
])(
  'the registry client logs in to a registry whose WWW-Authenticate header offers %s',
  async (_, scheme, logins) => {
    registry.logins = logins
    expect(await get({ [registry.host]: as(ROBOT) })).toBe('{}')
    expect(registry.requests.at(-1)).toBe(`/v2/os/test/manifests/v1 ${scheme}`)
  },
)

it('the registry client retries if the token server is briefly unavailable', async () => {
  registry.logins = [`Bearer realm="https://${mirror.host}/token"`]
  mirror.limit = { times: 2, retryAfter: '0', status: 503 }
  expect(await get({ [registry.host]: as(ROBOT) })).toBe('{}')
  expect(mirror.limit.times).toBe(0)
})

it('the registry client explains why it cannot log in if a registry offers only Negotiate authentication, or a token server without HTTPS', async () => {
  registry.logins = ['Negotiate']
  await expect(get({ [registry.host]: as(ROBOT) })).rejects.toThrow(
    /does not support password authentication \(neg/,
  )
  registry.logins = ['Bearer realm="http://a.example/token"']
  await expect(get({ [registry.host]: as(ROBOT) })).rejects.toThrow(
    /http:\/\/a\.example\/token is not an https/,
  )
})

it.each([[['Basic realm="a"']], [['Bearer realm="REALM"']]])(
  'the registry client fails with an error that names the registry if no credentials are configured and the response has `WWW-Authenticate: %s`',
  async (logins) => {
    registry.logins = logins
    await expect(get({})).rejects.toThrow(`os.registries has none for ${registry.host}`)
  },
)

it('the registry client requests a new access token if its current token has expired', async () => {
  const blobs = connect({ [registry.host]: as(ROBOT) })
  await blobs.root()
  registry.token = 'another'
  expect(Buffer.from(await blobs.root()).toString()).toBe('{}')
  registry.token = 'the-token'
})

it.each([['Basic realm="mirror"'], ['Bearer realm="REALM"']])(
  'the registry client does not send the upstream registry’s password to a mirror that responds with `WWW-Authenticate: %s`',
  async (login) => {
    Object.assign(mirror, { credentials: { username: 'other', password: 'other' }, logins: [login] })
    expect(await get({ [registry.host]: { ...as(ROBOT), mirror: mirror.host } })).toBe('{}')
    expect(mirror.requests.length).toBeGreaterThan(0)
    expect(mirror.requests.filter((line) => !line.endsWith(' open'))).toEqual([])
  },
)

it('the registry client logs in to a mirror with the mirror’s own credentials', async () => {
  mirror.credentials = { username: 'cache', password: 'own' }
  const accesses = { [registry.host]: { mirror: mirror.host }, [mirror.host]: as(mirror.credentials) }
  expect(await get(accesses)).toBe('{}')
  expect(registry.requests).toEqual([])
})

it('the registry client adds the query parameter ns=<registry host> to requests to a mirror, but not to requests to the registry itself', async () => {
  mirror.manifests.clear()
  await get({ [registry.host]: { ...as(ROBOT), mirror: mirror.host } })
  expect(mirror.requests).toEqual([`/v2/os/test/manifests/v1?ns=${registry.host} open`])
  expect(registry.requests.filter((line) => line.includes('ns='))).toEqual([])
})

it('the registry client does not send the registry’s password to another host after a redirect, even if that host asks for a login', async () => {
  Object.assign(registry, { redirectTo: mirror.host })
  for (const logins of [['Bearer realm="REALM"'], ['Basic realm="mine"']]) {
    Object.assign(mirror, { credentials: { username: 'other', password: 'other' }, logins })
    const blob = { mediaType: 'x', digest: `sha256:${'a'.repeat(64)}`, size: 2 }
    await expect(connect({ [registry.host]: as(ROBOT) }).document(blob)).rejects.toThrow(
      `os.registries has none for ${mirror.host}`,
    )
  }
  expect(mirror.requests.filter((line) => !line.endsWith(' open'))).toEqual([])
})
