import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { objectsIn } from '../../../../lab/kubernetes/deploy.ts'
import { millis } from '../../../../src/core/base/ids.ts'
import type { KubernetesKind } from '../../../../src/core/base/settings.ts'
import type { ManifestsOrder } from '../../../../src/core/plan/orders.ts'
import {
  clearManifests,
  manifestDirectory,
  manifestPath,
} from '../../../../src/host/distribution/manifests/files.ts'
import { startManifestGuard } from '../../../../src/host/distribution/manifests/guard.ts'
import { ManifestKeeper } from '../../../../src/host/distribution/manifests/keeper.ts'
import { startContent } from '../../../../src/host/downloads/content.ts'

function disk(kind: KubernetesKind) {
  const root = mkdtempSync(join(tmpdir(), 'muster manifests '))
  onTestFinished(() => rmSync(root, { recursive: true }))
  const directory = manifestDirectory(kind, root)
  const write = (name: string, text: string): void => {
    mkdirSync(dirname(manifestPath(directory, name)), { recursive: true })
    writeFileSync(manifestPath(directory, name), text)
  }
  /** What the program makes of it: applies the text, leaves the objects alone, or, for k0s, deletes them. */
  const seen = (name: string): string => {
    const path = manifestPath(directory, name)
    try {
      const text = readFileSync(path, 'utf8')
      return objectsIn(text).length > 0 ? text : 'deleted'
    } catch {
      return kind === 'k0s' && !existsSync(path) ? 'deleted' : 'left alone'
    }
  }
  return { root, directory, write, seen }
}

async function server(
  kind: KubernetesKind,
  before: (made: ReturnType<typeof disk>) => void = () => undefined,
) {
  const made = disk(kind)
  before(made)
  const quiet = { log: () => undefined, count: () => undefined }
  const content = await startContent({
    ...{ ...quiet, directory: join(made.root, 'content') },
    ...{ bytesPerSecond: null, origin: { caFile: null, env: {} } },
  })
  const keeper = new ManifestKeeper({ ...quiet, expected: kind, dataDirectory: made.root, content })
  let renewing: NodeJS.Timeout | undefined
  onTestFinished(async () => {
    clearInterval(renewing)
    await keeper.stop()
    await content.stop()
  })
  const order = async (texts: Readonly<Record<string, string>>, more: Partial<ManifestsOrder> = {}) => {
    const planned = await Promise.all(
      Object.entries(texts).map(([name, text]) => content.adoptText(name, text)),
    )
    const renew = (): void => {
      const until = millis(performance.now() + 60_000)
      keeper.apply({ kind, planned, isWanted: true, due: Object.keys(texts), until, ...more })
    }
    clearInterval(renewing)
    renewing = setInterval(renew, 1_000)
    renew()
  }
  return { ...made, keeper, content, order }
}

const [ONE, TWO] = ['kind: One', 'kind: Two']

describe.each(['k3s', 'k0s'] as const)('%s', (kind) => {
  test('gets what is due, follows a change, and keeps files that are not muster’s', async () => {
    const { directory, order, seen } = await server(kind)
    await order({ shop: ONE, bar: ONE })
    await expect.poll(() => [seen('shop'), seen('bar')]).toEqual([ONE, ONE])
    writeFileSync(join(directory.path, 'traefik.yaml'), ONE)
    await order({ shop: TWO })
    await expect.poll(() => seen('shop')).toBe(TWO)
    await order({})
    await expect.poll(() => readdirSync(directory.path)).toEqual(['traefik.yaml'])
  })

  test('loses the former version at once, even if the new one is not due, or is nowhere', async () => {
    const { order, seen } = await server(kind)
    for (const more of [{ due: [] }, { planned: [{ name: 'shop', url: null, sha256: 'a'.repeat(64) }] }]) {
      await order({ shop: ONE })
      await expect.poll(() => seen('shop')).toBe(ONE)
      await order({ shop: TWO }, more)
      await expect.poll(() => seen('shop')).toBe('left alone')
    }
  })

  test('deletes nothing by a plan that may be old', async () => {
    const { order, seen } = await server(kind)
    await order({ shop: ONE })
    await expect.poll(() => seen('shop')).toBe(ONE)
    await order({}, { until: null })
    await expect.poll(() => seen('shop')).toBe('left alone')
  })

  test('has none from an earlier daemon, and none once this one has stopped', async () => {
    const { keeper, order, seen } = await server(kind, ({ write }) => write('shop', ONE))
    await expect.poll(() => seen('shop')).toBe('left alone')
    await order({ shop: TWO })
    await expect.poll(() => seen('shop')).toBe(TWO)
    await keeper.stop()
    expect(seen('shop')).toBe('left alone')
  })

  test('has none once the daemon’s end of the guard closes', async () => {
    const { directory, write, seen } = disk(kind)
    for (const name of ['shop', 'bar']) write(name, ONE)
    startManifestGuard(directory).release()
    await expect.poll(() => [seen('shop'), seen('bar')]).toEqual(['left alone', 'left alone'])
  })

  test('starts with an empty directory', async () => {
    const { directory, write } = disk(kind)
    write('shop', ONE)
    await clearManifests(directory)
    expect(readdirSync(directory.path)).toEqual([])
  })
})

test('the guard withdraws the manifests of a daemon that renews nothing', async () => {
  const { directory, write, seen } = disk('k3s')
  write('shop', ONE)
  const guard = startManifestGuard(directory)
  await expect.poll(() => guard.isRunning).toBe(false)
  expect(seen('shop')).toBe('left alone')
})

test('a manifest that cannot be fetched is a problem on a server, and an agent fetches none', async () => {
  const { root, keeper, content, order, directory } = await server('k3s')
  const planned = [
    { name: 'shop', url: `file://${root.replaceAll(' ', '%20')}/gone`, sha256: 'a'.repeat(64) },
  ]
  await order({}, { planned })
  await expect.poll(() => keeper.problems()).toMatchObject([{ code: 'k3s.not-fetched' }])
  await order({}, { planned, isWanted: false })
  await expect.poll(() => [keeper.problems(), content.facts()]).toEqual([[], []])
  expect(existsSync(directory.path)).toBe(false)
})
