import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  DEFAULT_REGISTRY_SETTINGS,
  parseReference,
} from '../../../../../src/host/os/images/registry/reference.ts'
import { registryBlobs } from '../../../../../src/host/os/images/registry/registry.ts'
import { useSharedDirectory } from '../../../../directories.ts'
import { type Registry, startRegistry } from '../containers.ts'

const directory = useSharedDirectory()
let registry: Registry
beforeAll(async () => {
  registry = await startRegistry(directory, 'registry')
  registry.manifests.set('v1', Buffer.from('{}'))
})
afterAll(() => registry?.[Symbol.asyncDispose]())

function ask(image = `${registry.host}/os/test:v1`, mirror: string | null = null): Promise<Uint8Array> {
  const reference = parseReference(image)
  if (reference === null) throw new Error('no reference')
  const access = { ...DEFAULT_REGISTRY_SETTINGS, mirror, caFile: registry.caFile }
  const registries = new Map([[reference.registry, access]])
  const { signal } = new AbortController()
  return registryBlobs({
    reference,
    registries,
    workDirectory: directory,
    env: {},
    signal,
    backoffMs: 1,
  }).root()
}

it('the registry client waits one second and retries if a rate-limited response has "Retry-After: 1"', async () => {
  registry.limit = { times: 1, retryAfter: '1' }
  const began = performance.now()
  expect(Buffer.from(await ask()).toString()).toBe('{}')
  expect(performance.now() - began).toBeGreaterThan(990)
})

it('the registry client fails with a hint instead of waiting if the registry’s Retry-After header asks for a delay of hours', async () => {
  registry.limit = { times: 9, retryAfter: new Date(Date.now() + 6 * 3_600_000).toUTCString() }
  await expect(ask()).rejects.toMatchObject({
    message: expect.stringMatching(/too many requests, ask again in 3[56]\d min/),
    hint: expect.stringMatching(/configure credentials or a mirror/),
  })
  expect(registry.limit.times).toBe(8)
})

it('the registry client supports a mirror with a path prefix, such as a Harbor proxy project', async () => {
  registry.limit = null
  expect(Buffer.from(await ask('registry.invalid/test:v1', `${registry.host}/os`)).toString()).toBe('{}')
})

it('the registry client accepts a mirror whose path begins with /v2, as Talos and containerd write it', async () => {
  expect(String(await ask(`${registry.host}/test:v1`, `${registry.host}/v2/os`))).toBe('{}')
})
