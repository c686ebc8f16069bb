/** Uses the real Distribution registry and skopeo. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  CREDENTIALS,
  type LocalRegistry,
  PASSWORD,
  startLocalRegistry,
  USERNAME,
} from '../../lab/machines/container-registry.ts'
import { until } from '../../lab/machines/until.ts'
import { archiveContainer } from '../../src/features/bundles/build/container-archive.ts'
import { withOciLayout } from '../../src/host/os/engines/oci-layout.ts'
import { parseOciDocument } from '../../src/host/os/images/oci.ts'
import { prepareImage } from '../../src/host/os/images/prepare-image.ts'
import { parseReference, type RegistrySettings } from '../../src/host/os/images/registry/reference.ts'
import { registryBlobs } from '../../src/host/os/images/registry/registry.ts'
import { resolveContainer } from '../../src/host/os/images/registry/resolve.ts'
import { systemShell } from '../../src/host/os/shell.ts'
import { defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import { by } from '../host/os/engines/fake.ts'
import {
  bootableTree,
  containerOf,
  fixedPassword,
  indexOf,
  tarOf,
  writeLayout,
} from '../host/os/images/containers.ts'

const { signal } = new AbortController()

const work = useSharedDirectory()
const place = (name: string): string => join(work, name)
const skopeo = (...args: string[]): string => {
  const policy = ['--insecure-policy', '--override-os', 'linux', '--override-arch', 'amd64']
  return execFileSync('skopeo', [...policy, ...args], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] })
}
let host: string
let access: RegistrySettings
let registry: LocalRegistry

beforeAll(async () => {
  chmodSync(work, 0o755)
  registry = await startLocalRegistry(work)
  host = registry.host
  access = { mirror: null, username: USERNAME, passwords: fixedPassword(PASSWORD), caFile: registry.caFile }

  const tar = tarOf(bootableTree(place('root')))
  const images = ['amd64', 'arm64'].map((architecture) => ({
    architecture,
    built: containerOf([tar], { architecture }),
  }))
  for (const { built } of images) writeLayout(place('layout'), built, indexOf(images))
  const index = indexOf(images)
  const root = createHash('sha256').update(index).digest('hex')
  writeFileSync(place(`layout/blobs/sha256/${root}`), index)
  const mediaType = 'application/vnd.oci.image.index.v1+json'
  const manifests = [{ mediaType, digest: `sha256:${root}`, size: index.length }]
  writeFileSync(place('layout/index.json'), JSON.stringify({ schemaVersion: 2, manifests }))
  skopeo('copy', '--all', ...registry.pushOptions, `oci:${place('layout')}`, `docker://${host}/os/test:v1`)
})
afterAll(() => {
  registry?.[Symbol.dispose]()
})

const reference = () => defined(parseReference(`${host}/os/test:v1`))
const blobsIn = (directory: string) =>
  registryBlobs({
    reference: reference(),
    registries: new Map([[host, access]]),
    workDirectory: place(directory),
    env: {},
    signal,
  })
const prepared = (source: string) =>
  prepareImage(
    { source, digest: null, signature: null, version: null },
    {
      ...{ directory: place('prepared'), keys: [], registries: new Map([[host, access]]), env: {}, signal },
      arch: 'x64',
      ensure: () => Promise.reject(new Error('nothing is fetched from peers')),
    },
  )

it('muster converts a multi-architecture container image from a real registry into an OS image', async () => {
  const options = { directory: place('resolve'), registries: new Map([[host, access]]), env: {}, signal }
  const { images, digest } = await resolveContainer(reference(), options)
  expect(images.map(({ architecture }) => architecture)).toEqual(['amd64', 'arm64'])
  const output = skopeo(
    ...['inspect', '--raw', '--creds', CREDENTIALS, '--cert-dir', place('trusted')],
    `docker://${host}/os/test:v1`,
  )
  expect(createHash('sha256').update(output).digest('hex')).toBe(digest)
  expect(await prepared(`oci:${host}/os/test:v1`)).toMatchObject({ version: 'v1.2-container' })
})

it('an interrupted download of an image layer from a real container registry resumes with a range request instead of starting over', async () => {
  const whole = blobsIn('whole')
  const index = parseOciDocument(await whole.root(), 'the index')
  if (index.kind !== 'index' || index.manifests[0] === undefined) throw new Error('no index')
  const manifest = parseOciDocument(await whole.document(index.manifests[0]), 'the manifest')
  const layer = defined(manifest.kind === 'manifest' ? manifest.manifest.layers[0] : undefined)
  const bytes = readFileSync(await whole.file(layer))
  mkdirSync(place('broken'))
  writeFileSync(place(`broken/${layer.digest.slice(7)}.part`), bytes.subarray(0, 100))
  expect(readFileSync(await blobsIn('broken').file(layer))).toEqual(bytes)
  await until('the registry logs the download', () => / 206 /.test(registry.log()))
})

it('skopeo reads muster’s image archives, and muster reads skopeo’s', async () => {
  await archiveContainer(blobsIn('archived'), ['amd64'], place('bundled.tar'), signal)
  const inspected = JSON.parse(skopeo('inspect', `oci-archive:${place('bundled.tar')}`))
  expect(inspected).toMatchObject({
    Architecture: 'amd64',
    Labels: { 'org.opencontainers.image.version': 'v1.2-container' },
  })
  // Run skopeo as an unprivileged user, as bootc and rpm-ostree do.
  const shell = systemShell({ env: process.env, markerDirectory: place('notes') })
  const unpacked = await withOciLayout(
    shell,
    by(null, 'v2', place('bundled.tar')),
    (layout) =>
      shell.run('setpriv', [
        '--reuid=nobody',
        '--regid=nogroup',
        '--clear-groups',
        'skopeo',
        'inspect',
        `oci:${layout}`,
      ]),
    place('cache'),
  )
  expect(unpacked, unpacked.stderr).toMatchObject({
    exitCode: 0,
    stdout: expect.stringContaining('v1.2-container'),
  })
  for (const kind of ['oci-archive', 'docker-archive']) {
    const path = place(`${kind}.tar`)
    skopeo('copy', `oci-archive:${place('bundled.tar')}`, `${kind}:${path}:os/test:v1`)
    expect(await prepared(`ocifile:${path}`), kind).toMatchObject({ version: 'v1.2-container' })
  }
})
