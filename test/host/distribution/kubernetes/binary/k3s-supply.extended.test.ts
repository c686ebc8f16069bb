/** Runs in-process machines with real, connected content stores and a release mirror on loopback. */
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { type HostProblem, isError } from '../../../../../src/core/base/problem.ts'
import { K3S_FILES } from '../../../../../src/core/kubernetes/k3s-release.ts'
import type { KubernetesSpec } from '../../../../../src/core/plan/specs.ts'
import { problemFromError } from '../../../../../src/host/distribution/datastore-problems.ts'
import {
  type BinarySources,
  findBinary,
  type InstalledBinary,
} from '../../../../../src/host/distribution/kubernetes/binary/binary.ts'
import {
  type Architecture,
  hostArchitecture,
} from '../../../../../src/host/distribution/kubernetes/binary/elf.ts'
import { ChecksumCache } from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import {
  K3sSupply,
  type SupplyOptions,
} from '../../../../../src/host/distribution/kubernetes/binary/k3s-supply.ts'
import { writeLastStart } from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { putFile } from '../../../../directories.ts'
import { makeNodes, type Nodes, sha256, type TestOrigin } from '../../../downloads/nodes.ts'
import { CA_HASH, k3sOrder, member, pathsIn } from '../../k3s/fixtures.ts'

const ARCH = hostArchitecture() ?? 'amd64'
const OTHER_ARCH: Architecture = ARCH === 'arm64' ? 'amd64' : 'arm64'
const [OLDER, TESTED, LATER] = ['v1.35.7+k3s1', 'v1.36.3+k3s1', 'v1.37.1+k3s1']
const PORTAL = Buffer.from('<html>Please accept the terms of this hotel’s network</html>')

const binary = (version: string, arch = ARCH): Buffer =>
  Buffer.from(`#!/bin/sh\necho 'k3s version ${version} (0123)'\n# ${arch.repeat(20_000)}\n`)

let nodes: Nodes
let mirror: TestOrigin
let files: Map<string, Buffer>
/** Paths that the mirror has answered with a file. */
let served: string[]
let machines: Machine[]

beforeEach(async () => {
  nodes = makeNodes()
  files = new Map()
  served = []
  machines = []
  for (const version of [OLDER, TESTED, LATER])
    for (const arch of [ARCH, OTHER_ARCH]) {
      const list = `${'0'.repeat(64)}  k3s-airgap-images-${arch}.tar\n${sha256(binary(version, arch))}  ${K3S_FILES[arch]}\n`
      files.set(`${version}/${K3S_FILES[arch]}`, binary(version, arch))
      files.set(`${version}/sha256sum-${arch}.txt`, Buffer.from(list))
    }
  mirror = await nodes.origin(Buffer.alloc(0))
  mirror.behaviour = ({ url = '' }, response) => {
    const [, way, ...rest] = decodeURIComponent(url).split('/')
    const bytes = way === 'open' ? files.get(rest.join('/')) : undefined
    if (bytes !== undefined) served.push(rest.join('/'))
    response.writeHead(bytes !== undefined ? 200 : way === 'open' ? 404 : 403).end(bytes)
    return true
  }
})
afterEach(async () => {
  vi.restoreAllMocks()
  for (const { supply } of machines) supply.stop()
  await nodes?.end()
})

function advanceClock(ms: number): void {
  const now = performance.now() + ms
  vi.restoreAllMocks()
  const ahead = now - performance.now()
  const real = performance.now.bind(performance)
  vi.spyOn(performance, 'now').mockImplementation(() => real() + ahead)
}

interface MachineOptions {
  readonly role?: 'server' | 'agent'
  readonly tested?: string
  readonly isOffline?: boolean
  readonly own?: string
  readonly bin?: string
  /** The directory of an earlier daemon on the same machine. */
  readonly root?: string
}

interface Machine {
  readonly root: string
  readonly supply: K3sSupply
  readonly sources: BinarySources
  readonly bundled: ReturnType<SupplyOptions['bundledBinaries']>[number][]
  order: KubernetesSpec
  isUnreachable: boolean
  program: InstalledBinary | null
}

const put = ({ root }: Pick<Machine, 'root'>, bytes: Buffer): string =>
  putFile(join(root, 'path/k3s'), bytes, 0o755)

async function machine(name: string, setup: MachineOptions = {}): Promise<Machine> {
  const { role = 'server', tested = TESTED, isOffline = false, own, bin = null } = setup
  const root = setup.root ?? (await nodes.directory())
  if (own !== undefined) put({ root }, binary(own))
  const { content } = await nodes.start()
  const others = (): Machine[] => machines.filter((other) => other !== made)
  const plain = {
    paths: pathsIn(root),
    configuredBinary: bin,
    store: content,
    checksums: new ChecksumCache(),
    searchPath: join(root, 'path'),
    requestBinary: async ({ version }) => {
      const provider = others().find(
        ({ order, program }) => order.role === 'server' && program?.version === version,
      )
      if (provider?.program == null) return null
      const offer = { version: provider.program.version, sha256: sha256(binary(provider.program.version)) }
      await provider.sources.store?.offer(offer.sha256, provider.program.path)
      return offer
    },
  } satisfies BinarySources
  const options: SupplyOptions = {
    source: {
      address: new URL(isOffline ? '/blocked' : '/open', mirror.url).href,
      tested: { version: tested, sha256: { [ARCH]: sha256(binary(tested)) } },
    },
    origin: { caFile: null, env: {} },
    bundledBinaries: () => made.bundled,
    queryVersions: (request, recipients) =>
      Promise.all(
        others()
          .filter(({ order }) => recipients === 'members' || order.role === 'server')
          .map(async ({ order, supply, isUnreachable }) => ({
            id: order.self.id,
            name: order.self.name,
            isServer: order.role === 'server',
            versionReport: isUnreachable ? null : await supply.versionReport(request),
          })),
      ),
  }
  const supply = new K3sSupply(options, plain, () => made.order)
  const made: Machine = {
    root,
    supply,
    sources: { ...plain, supplyBinary: supply.find.bind(supply) },
    bundled: [],
    order: k3sOrder({ role, action: 'stop', self: member(name, '10.86.0.9') }),
    isUnreachable: false,
    program: null,
  }
  machines.push(made)
  return made
}

/** Tries once to get k3s. Returns the version that it found, or the problem. */
async function attempt(one: Machine, version: string | null = null): Promise<string | HostProblem> {
  const how = { signal: new AbortController().signal, onProblem: () => undefined }
  try {
    one.program = await findBinary({ version, artefacts: [] }, one.sources, how)
    return one.program.version
  } catch (error) {
    return problemFromError(error, one.root)
  }
}

const expectVersion = (one: Machine, version: string, named: string | null = null): Promise<void> =>
  expect.poll(() => attempt(one, named)).toBe(version)

const expectProblem = (
  one: Machine,
  message: RegExp,
  hint: RegExp,
  named: string | null = null,
): Promise<void> =>
  expect
    .poll(() => attempt(one, named))
    .toMatchObject({
      code: expect.toSatisfy((code: string) => isError({ code })),
      message: expect.stringMatching(message),
      hint: expect.stringMatching(hint),
    })

function name(version: string): void {
  for (const each of machines) {
    const settings = { ...each.order.settings, version }
    each.order = { ...each.order, settings, version, prepare: { revision: 2, settings } }
  }
}

/** Simulates that the machine has started k3s and created the datastore. */
async function bootstrap(first: Machine): Promise<void> {
  const k3s = first.program?.version ?? ''
  mkdirSync(first.sources.paths.state, { recursive: true })
  const started = { role: 'server', name: 'a', revision: 1, digest: CA_HASH, target: null } as const
  await writeLastStart(first.sources.paths.state, { ...started, k3s, artefacts: [], before: [] })
  for (const each of machines) each.order = { ...each.order, clusterId: CA_HASH, members: [first.order.self] }
  first.order = { ...first.order, action: 'run' }
}

const PROGRAM = `${TESTED}/${K3S_FILES[ARCH]}`

describe('a new cluster that needs a k3s binary', () => {
  it('downloads the default k3s release once, even if only an agent has internet access', async () => {
    await machine('a', { isOffline: true })
    await machine('b', { isOffline: true })
    await machine('c', { role: 'agent', tested: TESTED })
    await Promise.all(machines.map((each) => expectVersion(each, TESTED)))
    expect(served).toEqual([PROGRAM])
  })

  it('downloads the configured k3s release and its checksum through the only server with internet access', async () => {
    await machine('a', { isOffline: true })
    await machine('b')
    await machine('c', { role: 'agent', isOffline: true })
    name(LATER)
    await Promise.all(machines.map((each) => expectVersion(each, LATER, LATER)))
    expect(served).toEqual([`${LATER}/sha256sum-${ARCH}.txt`, `${LATER}/${K3S_FILES[ARCH]}`])
  })

  it('copies the k3s binary that is preinstalled on one server instead of downloading k3s from the internet', async () => {
    const [a, b] = [await machine('a'), await machine('b', { own: OLDER })]
    expect(await attempt(a)).toMatchObject({ code: 'k3s.on-its-way' })
    await expectVersion(b, OLDER)
    await expectVersion(a, OLDER)
    expect(mirror.requests).toEqual([])
  })

  it('waits 30 s for an unreachable server, which might have the binary, before downloading k3s from the internet', async () => {
    const a = await machine('a')
    ;(await machine('b')).isUnreachable = true
    expect(await attempt(a)).toMatchObject({ code: 'k3s.on-its-way' })
    expect(mirror.requests).toEqual([])
    advanceClock(30_000)
    await expectVersion(a, TESTED)
  })

  it('downloads nothing and asks the user to set `distribution.version` if k3s is preinstalled only on an agent', async () => {
    const a = await machine('a')
    await machine('b', { role: 'agent', own: OLDER })
    await expectProblem(a, /agent b has v1\.35\.7/, /muster config set distribution\.version v1\.35\.7/)
    expect(mirror.requests).toEqual([])
    name(OLDER)
    await expectVersion(a, OLDER, OLDER)
  })

  it('agrees on one k3s version even if its machines run muster releases with different default k3s versions', async () => {
    const [a, b] = [await machine('a'), await machine('b', { tested: LATER })]
    await Promise.all([expectVersion(a, TESTED), expectVersion(b, LATER)])
    await bootstrap(a)
    expect([b.supply.mustChooseAgain(b.order), b.supply.mustChooseAgain(b.order)]).toEqual([true, false])
    await expectVersion(b, TESTED)
  })
})

describe('a running cluster', () => {
  it('gives a joining agent the cluster’s k3s version, even if the agent’s muster release defaults to a newer version', async () => {
    const [a, b] = [await machine('a', { own: OLDER }), await machine('b', { role: 'agent', tested: LATER })]
    await expectVersion(a, OLDER)
    await bootstrap(a)
    a.isUnreachable = true
    await attempt(b)
    advanceClock(30_000)
    expect(await attempt(b)).toMatchObject({ code: 'k3s.no-binary' })
    a.isUnreachable = false
    await expectVersion(b, OLDER)
    expect(mirror.requests).toEqual([])
  })

  it('still uses its original k3s version after an update to a muster release with a newer default k3s version', async () => {
    const a = await machine('a')
    await expectVersion(a, TESTED)
    await bootstrap(a)
    await expectVersion(a, TESTED)
    await expectVersion(a, LATER, LATER)
    await bootstrap(a)
    machines.pop()?.supply.stop()
    const again = await machine('a', { root: a.root, tested: LATER, isOffline: true })
    again.order = a.order
    expect(await attempt(again)).toBe(TESTED)
  })

  it('lets an agent use its previously downloaded k3s binary while all other machines are off', async () => {
    const a = await machine('a', { role: 'agent' })
    await expectVersion(a, OLDER, OLDER)
    await bootstrap(a)
    a.order = { ...a.order, members: [member('off', '10.86.0.1')] }
    expect(await attempt(a)).toBe(OLDER)
  })

  it('downloads a k3s binary for another CPU architecture on a machine’s request, but only in the cluster’s k3s version', async () => {
    const a = await machine('a', { own: OLDER })
    await expectVersion(a, OLDER)
    await bootstrap(a)
    const ask = (version: string, isStuck: boolean) =>
      a.supply.versionReport({ arch: OTHER_ARCH, version, isStuck })
    await ask(OLDER, false)
    await ask(LATER, true)
    expect(a.supply.checksumsToKeep(a.order)).toEqual([])
    const wanted = sha256(binary(OLDER, OTHER_ARCH))
    await expect.poll(() => ask(OLDER, true)).toEqual({ has: null, chose: null, sha256: wanted })
    await expect.poll(() => a.sources.store?.find(wanted)).not.toBeNull()
    expect(a.supply.checksumsToKeep(a.order)).toEqual([wanted])
    expect(served).toEqual([`${OLDER}/sha256sum-${OTHER_ARCH}.txt`, `${OLDER}/${K3S_FILES[OTHER_ARCH]}`])
  })
})

describe('without internet access, a missing k3s binary', () => {
  const HINTS = /access to the internet .* on one \w+ server as \/usr\/local\/bin\/k3s, or load a bundle/

  it('is copied to the other machines once the user installs k3s on one server', async () => {
    const [a, b] = [await machine('a', { isOffline: true }), await machine('b', { isOffline: true })]
    await expectProblem(a, /k3s is not installed .* cannot get k3s v1\.36\.3\+k3s1 from http/, HINTS)
    put(b, binary(OLDER))
    await expectVersion(b, OLDER)
    await expectVersion(a, OLDER)
  })

  it('is supplied to all machines from an offline bundle on one server, even if the bundle has a non-default k3s version', async () => {
    const [a, b] = [await machine('a', { isOffline: true }), await machine('b', { isOffline: true })]
    await expectProblem(a, /cannot get k3s/, HINTS)
    await b.sources.store?.offer(sha256(binary(LATER)), await nodes.file(binary(LATER)))
    b.bundled.push({ version: LATER, arch: ARCH, sha256: sha256(binary(LATER)) })
    await Promise.all([expectVersion(a, LATER), expectVersion(b, LATER)])
  })
})

describe('a k3s download', () => {
  it('reports a problem if the requested release does not exist, and succeeds once that release is published', async () => {
    const a = await machine('a', { own: OLDER })
    const list = `${LATER}/sha256sum-${ARCH}.txt`
    const kept = files.get(list) ?? PORTAL
    files.delete(list)
    await expectProblem(
      a,
      /is k3s v1\.35\.7.* HTTP status 404/,
      /no such release .* `muster k3s upgrade VERSION`/,
      LATER,
    )
    files.set(list, kept)
    advanceClock(30_000)
    await expectVersion(a, LATER, LATER)
  })

  it('reports a problem if the mirror serves a login page instead of the checksum file', async () => {
    files.set(`${LATER}/sha256sum-${ARCH}.txt`, PORTAL)
    await expectProblem(await machine('a'), /sha256sum-\w+\.txt has no line for k3s/, /login page/, LATER)
  })

  it.each([
    ['a login page', PORTAL],
    ['a truncated binary', binary(TESTED).subarray(0, 50_000)],
  ])('is rejected if the mirror serves %s along with a matching checksum', async (_what, bytes) => {
    files.set(PROGRAM, bytes)
    files.set(`${TESTED}/sha256sum-${ARCH}.txt`, Buffer.from(`${sha256(bytes)}  ${K3S_FILES[ARCH]}\n`))
    const a = await machine('a')
    await expectProblem(a, new RegExp(`has the SHA-256 ${sha256(bytes)}`), /does not use the downloaded file/)
    files.set(PROGRAM, binary(TESTED))
    advanceClock(10 * 60_000)
    await expectVersion(a, TESTED)
  })

  it('resumes after a broken connection', async () => {
    mirror.content = binary(TESTED)
    mirror.behaviour = (_request, response) => {
      mirror.behaviour = null
      response.writeHead(200, { 'content-length': mirror.content.length })
      response.write(mirror.content.subarray(0, 30_000), () => response.socket?.end())
      return true
    }
    await expectVersion(await machine('a'), TESTED)
    expect(mirror.requests).toEqual([{ range: null }, { range: 'bytes=30000-' }])
  })

  it('is not attempted if the preinstalled k3s is not a valid executable, or if the configured binary path does not exist', async () => {
    const a = await machine('a')
    put(a, PORTAL)
    expect(await attempt(a)).toMatchObject({ code: 'k3s.no-program' })
    rmSync(join(a.root, 'path/k3s'))
    const b = await machine('b', { bin: join(a.root, 'nowhere') })
    expect(await attempt(b)).toMatchObject({
      code: 'k3s.no-binary',
      message: expect.stringContaining('nowhere'),
    })
    expect(mirror.requests).toEqual([])
  })
})
