import { expect, it, onTestFinished, vi } from 'vitest'
import { downloadFromServers } from '../../../../../src/host/distribution/kubernetes/binary/binary.ts'
import {
  type ArtefactStore,
  ChecksumCache,
} from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { pathsIn } from '../../k3s/fixtures.ts'

it('a machine that is downloading k3s from the servers repeats its request only if the download makes no progress', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const download = Promise.withResolvers<string>()
  const ensure = vi.fn<ArtefactStore['ensure']>(() => download.promise)
  const ask = vi.fn(async () => ({ version: 'v1.36.3+k3s1', sha256: 'a'.repeat(64) }))
  const store = { ensure, offer: async () => undefined, find: async () => null, keep: async () => [] }
  const fetching = downloadFromServers(
    { kind: 'k3s', arch: 'amd64', version: null },
    {
      paths: pathsIn('/nowhere'),
      configuredBinary: null,
      store,
      checksums: new ChecksumCache(),
      searchPath: '',
      requestBinary: ask,
    },
    { signal: new AbortController().signal, onProblem: () => undefined },
  )
  const reportEvery10s = async (sizes: readonly number[]): Promise<void> => {
    for (const bytes of sizes) {
      await vi.advanceTimersByTimeAsync(10_000)
      ensure.mock.lastCall?.[1]?.progress?.({
        bytes,
        size: null,
        from: { origin: 0, peers: bytes },
        problem: null,
      })
    }
  }
  await reportEvery10s([1, 2, 3, 4])
  expect(ask).toHaveBeenCalledTimes(1)
  await reportEvery10s([4, 4, 4, 4])
  expect(ask).toHaveBeenCalledTimes(3)
  download.reject(new Error('cancelled'))
  await expect(fetching).rejects.toThrow('cancelled')
  expect(vi.getTimerCount()).toBe(0)
})
