/** Tests what muster does if a binary or an image archive cannot be obtained, or is damaged. */

import { createHash } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import type { SkewContext } from '../../../../../src/core/kubernetes/version-skew.ts'
import {
  activateBinary,
  type BinarySources,
  downloadFromServers,
  findBinary,
  findDownloadedBinary,
  replaceFile,
} from '../../../../../src/host/distribution/kubernetes/binary/binary.ts'
import { hostArchitecture } from '../../../../../src/host/distribution/kubernetes/binary/elf.ts'
import {
  type ArtefactStore,
  ChecksumCache,
} from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { installImages } from '../../../../../src/host/distribution/kubernetes/binary/images.ts'
import { inspectBinaryFile } from '../../../../../src/host/distribution/kubernetes/binary/inspect.ts'
import { K3sSupply } from '../../../../../src/host/distribution/kubernetes/binary/k3s-supply.ts'
import { Preparations } from '../../../../../src/host/distribution/kubernetes/binary/preparation.ts'
import { ReleaseDownloads } from '../../../../../src/host/distribution/kubernetes/binary/release-downloads.ts'
import { SharedFiles } from '../../../../../src/host/distribution/kubernetes/binary/shared-files.ts'
import { findReplacement } from '../../../../../src/host/distribution/kubernetes/binary/skew-guard.ts'
import { SEARCH_PATH } from '../../../../../src/host/distribution/kubernetes/paths.ts'
import { noBinary } from '../../../../../src/host/distribution/kubernetes/problems/kubernetes-problems.ts'
import { BLOCKED_POLL_INTERVAL_MS } from '../../../../../src/host/distribution/timing.ts'
import { ContentError } from '../../../../../src/host/downloads/errors.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { afterTimeout, HANGS, problem, putScript } from '../../faults.ts'
import { k3sOrder, pathsIn } from '../../k3s/fixtures.ts'

const root = useEmptyDirectory()
const paths = pathsIn(root)
const bin = dirname(paths.binary)
const local = join(root, 'k3s')
const arch = hostArchitecture() ?? 'amd64'
const version = 'v1.33.10+k3s1'
const K3S = `#!/bin/sh\necho 'k3s version ${version}'\n`
const sha256 = createHash('sha256').update(K3S).digest('hex')
const downloaded = { ...defaultKubernetesSettings(), version, artefacts: [{ arch, url: null, sha256 }] }
const fetching = { signal: new AbortController().signal, onProblem: () => undefined }

const storeOf = (content: string, more: Partial<ArtefactStore> = {}): ArtefactStore => ({
  ensure: async () => putFile(join(root, 'stored'), content),
  offer: async () => undefined,
  find: async () => null,
  keep: async () => [],
  ...more,
})

const sourcesOf = (store: ArtefactStore | null, more: Partial<BinarySources> = {}): BinarySources => ({
  paths,
  configuredBinary: local,
  store,
  checksums: new ChecksumCache(),
  searchPath: SEARCH_PATH,
  ...more,
})

describe('a copy with a wrong checksum', () => {
  const damaged = storeOf(`${K3S}# damaged`)

  it.each([
    ['the download in the settings', downloaded],
    ['a server', { ...defaultKubernetesSettings(), version }],
  ])('of a binary from %s is deleted, so that no later attempt runs it', async (_, settings) => {
    const sources = sourcesOf(damaged, { requestBinary: async () => ({ version, sha256 }) })
    await expect(findBinary(settings, sources, fetching)).rejects.toMatchObject(problem('k3s.wrong-checksum'))
    expect(await findDownloadedBinary(version, sources)).toBeNull()
  })

  it('of an image archive is deleted, so that k3s does not import it', async () => {
    const settings = { ...defaultKubernetesSettings(), images: [{ name: 'shop.tar', url: null, sha256 }] }
    await expect(installImages(settings, sourcesOf(damaged), fetching)).rejects.toMatchObject(
      problem('k3s.wrong-checksum'),
    )
    expect(readdirSync(paths.images)).toEqual([])
  })
})

it('a damaged earlier download is skipped in favour of an intact one', async () => {
  putFile(join(bin, `k3s-${'0'.repeat(16)}`), '', 0o755)
  const intact = putFile(join(bin, `k3s-${'1'.repeat(16)}`), K3S, 0o755)
  expect(await findBinary(defaultKubernetesSettings(), sourcesOf(null), fetching)).toMatchObject({
    path: intact,
  })
})

it('another machine supplies the binary if the installed one has a wrong checksum', async () => {
  putScript(local, 'exit 1')
  expect(await findBinary(downloaded, sourcesOf(storeOf(K3S)), fetching)).toMatchObject({ version })
})

it('a binary that hangs is reported as unusable after a minute', async () => {
  putScript(local, HANGS)
  const found = afterTimeout(local, 60_000, () =>
    findBinary(defaultKubernetesSettings(), sourcesOf(null), fetching),
  )
  await expect(found).rejects.toMatchObject(problem('k3s.unusable-binary', 'timed out'))
})

it('the inspection of a user’s binary explains a missing file and a binary that hangs', async () => {
  expect(await inspectBinaryFile('k3s', local)).toMatchObject({ message: `cannot read the file ${local}` })
  putScript(local, HANGS)
  expect(await afterTimeout(local, 60_000, () => inspectBinaryFile('k3s', local))).toMatchObject({
    message: expect.stringContaining('does not report a k3s version'),
  })
})

it('a copy that cannot be moved into place leaves no temporary file', async () => {
  putFile(join(bin, 'k3s/in-the-way'), '')
  await expect(replaceFile(putFile(local, K3S), paths.binary, 0o755)).rejects.toMatchObject({
    code: 'EISDIR',
  })
  expect(readdirSync(bin)).toEqual(['k3s'])
})

it('the link to a download keeps a user’s binary at its path, and replaces the link of an interrupted attempt', async () => {
  putFile(paths.binary, 'of the user')
  putFile(`${paths.binary}.new`, '')
  await activateBinary(await findBinary(downloaded, sourcesOf(storeOf(K3S)), fetching), paths, new Set())
  expect(readFileSync(`${paths.binary}.before-muster`, 'utf8')).toBe('of the user')
  expect(readFileSync(paths.binary, 'utf8')).toBe(K3S)
})

describe('the preparation of k3s', () => {
  function preparationsWith(store: ArtefactStore | null) {
    const offerErrors: unknown[] = []
    const preparations = new Preparations(
      sourcesOf(store),
      () => undefined,
      (error) => offerErrors.push(error),
    )
    onTestFinished(() => preparations.stop())
    return { preparations, offerErrors }
  }

  it('is repeated after a pause, and shows its last problem until it succeeds', async () => {
    const { preparations } = preparationsWith(null)
    const settings = defaultKubernetesSettings()
    preparations.reconcile([settings], 0)
    await expect.poll(() => preparations.result(settings)).toMatchObject(problem('k3s.no-binary'))

    putFile(local, K3S, 0o755)
    expect(
      preparations.reconcile([settings], performance.now() + BLOCKED_POLL_INTERVAL_MS + 1),
    ).toMatchObject([problem('k3s.no-binary')])
    await expect
      .poll(() => preparations.result(settings))
      .toMatchObject({ installedBinary: { version }, problem: null })
  })

  it('succeeds although the binary cannot be shared with other machines', async () => {
    const offer = () => Promise.reject(new Error('no space left'))
    const { preparations, offerErrors } = preparationsWith(storeOf(K3S, { offer }))
    preparations.reconcile([downloaded], 0)
    await expect.poll(() => offerErrors).toHaveLength(1)
    expect(preparations.result(downloaded)).toMatchObject({ installedBinary: { version }, problem: null })
  })

  it('cancels the download for settings that were withdrawn', async () => {
    const ensure = vi.fn<ArtefactStore['ensure']>(() => new Promise(() => undefined))
    const { preparations } = preparationsWith(storeOf(K3S, { ensure }))
    preparations.reconcile([downloaded], 0)
    await expect.poll(() => ensure.mock.calls).toHaveLength(1)
    preparations.reconcile([], 0)
    expect(ensure.mock.calls[0]?.[1]?.signal?.aborted).toBe(true)
  })

  it.each<[string, SkewContext, object]>([
    [
      'an agent gets the servers’ older version',
      { membership: 'agent', serverVersions: ['v1.31.1+k3s1'] },
      { substitute: { version: 'v1.31.1+k3s1' } },
    ],
    [
      'an agent waits for the servers’ version',
      { membership: 'agent', serverVersions: [] },
      { substitute: null, prepared: { installedBinary: null, problem: null } },
    ],
    [
      'a member refuses to skip a minor version',
      { membership: 'member', serverVersions: ['v1.31.1+k3s1'] },
      { substitute: null, prepared: problem('k3s.wrong-version') },
    ],
  ])('does not start the machine’s own binary while %s', async (_, context, replacement) => {
    putFile(local, K3S, 0o755)
    const { preparations } = preparationsWith(null)
    const settings = defaultKubernetesSettings()
    preparations.reconcile([settings], 0)
    await expect
      .poll(() => findReplacement('k3s', settings, preparations, null, context, null))
      .toMatchObject(replacement)
  })
})

it('a failure to delete unused downloads is counted', async () => {
  const counters: string[] = []
  const store = storeOf('', { keep: () => Promise.reject(new Error('EIO')) })
  new SharedFiles(store, (counter) => counters.push(counter)).keep([])
  await expect.poll(() => counters).toEqual(['content.not-cleared'])
})

describe('the download of a k3s release', () => {
  const file = { version, arch }

  function downloadsWith(ensure: ArtefactStore['ensure']): ReleaseDownloads {
    vi.useFakeTimers()
    const source = { address: null, tested: { version: 'v1.30.1+k3s1', sha256: {} } }
    const downloads = new ReleaseDownloads(source, { caFile: null, env: {} }, { ensure })
    onTestFinished(() => {
      downloads.stop()
      vi.useRealTimers()
    })
    return downloads
  }

  const retriesForever: ArtefactStore['ensure'] = (_, { signal, progress } = {}) =>
    new Promise((_resolve, reject) => {
      signal?.addEventListener('abort', () => reject(signal.reason))
      const error = new ContentError('MUSTER_E_CONTENT_ORIGIN', 'HTTP status 503', 'wait')
      progress?.({ bytes: 0, size: null, from: { origin: 0, peers: 0 }, problem: error })
    })

  it('is repeated 30 s after a failure', async () => {
    const ensure = vi
      .fn<ArtefactStore['ensure']>()
      .mockRejectedValueOnce(new Error('EIO'))
      .mockResolvedValue('stored')
    const downloads = downloadsWith(ensure)
    await downloads.request(file, sha256).ended
    vi.advanceTimersByTime(29_999)
    expect(downloads.request(file, sha256).failure?.message).toContain('EIO')
    vi.advanceTimersByTime(1)
    await downloads.request(file, sha256).ended
    expect(downloads.peek(file)).toMatchObject({ path: 'stored', failure: null })
  })

  it('starts again at once when a server supplies the checksum that this machine could not look up', async () => {
    const downloads = downloadsWith(async () => 'stored')
    await downloads.request(file, null).ended
    expect(downloads.peek(file)?.failure?.code).toBe('MUSTER_E_CONTENT_NOBODY')
    await downloads.request(file, sha256).ended
    expect(downloads.peek(file)?.path).toBe('stored')
  })

  it('is cancelled once nobody has asked for it for a minute', async () => {
    const downloads = downloadsWith(retriesForever)
    const { ended } = downloads.request(file, sha256)
    vi.advanceTimersByTime(59_000)
    downloads.request(file, sha256)
    vi.advanceTimersByTime(59_000)
    expect(downloads.checksums()).toEqual([sha256])
    vi.advanceTimersByTime(1_000)
    await ended
    expect(downloads.checksums()).toEqual([])
  })

  it('for another machine’s architecture ends at its first error', async () => {
    const download = downloadsWith(retriesForever).request(
      { version, arch: arch === 'arm64' ? 'amd64' : 'arm64' },
      sha256,
    )
    await download.ended
    expect(download.failure?.message).toBe('HTTP status 503')
  })
})

it('a stalled download from a server continues although the repeated request fails', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  const ask = vi.fn().mockResolvedValueOnce({ version, sha256 }).mockRejectedValue(new Error('no route'))
  const ensure = async (): Promise<string> => {
    await vi.advanceTimersByTimeAsync(30_000)
    return putFile(join(root, 'stored'), K3S)
  }
  const sources = sourcesOf(storeOf(K3S, { ensure }), { requestBinary: ask })
  expect(await downloadFromServers({ kind: 'k3s', arch, version }, sources, fetching)).toMatchObject({
    version,
  })
  expect(ask).toHaveBeenCalledTimes(3)
})

it('a machine reports its missing k3s if a server has the binary, but has not shared it for 30 s', async () => {
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const server = {
    id: 'bob',
    name: 'bob',
    isServer: true,
    versionReport: { has: version, chose: null, sha256: null },
  }
  const options = {
    source: { address: null, tested: { version, sha256: {} } },
    origin: { caFile: null, env: {} },
    queryVersions: async () => [server],
    bundledBinaries: () => [],
  }
  const store = storeOf(K3S)
  const supply = new K3sSupply(
    options,
    { ...sourcesOf(store, { configuredBinary: null, requestBinary: async () => null }), store },
    k3sOrder,
  )
  const find = () => supply.find(version, arch, noBinary('k3s', [local]), fetching)
  await expect(find()).rejects.toMatchObject(problem('k3s.on-its-way'))
  now.mockReturnValue(30_000)
  await expect(find()).rejects.toMatchObject(problem('k3s.no-binary', local))
})
