import { createHash } from 'node:crypto'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { objectsIn } from '../../../../lab/kubernetes/deploy.ts'
import { withFailurePolicy } from '../../../../src/config/manifest/failure-policy.ts'
import { millis } from '../../../../src/core/base/ids.ts'
import type { KubernetesKind } from '../../../../src/core/base/settings.ts'
import type { ManifestsSpec } from '../../../../src/core/plan/specs.ts'
import type { ChartPolicy } from '../../../../src/host/distribution/manifests/chart-policy.ts'
import {
  clearManifests,
  manifestDirectory,
  manifestPath,
} from '../../../../src/host/distribution/manifests/files.ts'
import { startManifestGuard } from '../../../../src/host/distribution/manifests/guard.ts'
import { ManifestReconciler } from '../../../../src/host/distribution/manifests/manifest-reconciler.ts'
import { type Content, startContent } from '../../../../src/host/downloads/content.ts'
import { putFile } from '../../../directories.ts'

const CHARTS = { withFailurePolicy, chartPolicy: (): ChartPolicy => 'retry' }

function disk(kind: KubernetesKind) {
  const root = mkdtempSync(join(tmpdir(), 'muster manifests '))
  // A released watchdog may still be writing into the directory.
  onTestFinished(() => rmSync(root, { recursive: true, maxRetries: 5 }))
  const directory = manifestDirectory(kind, root)
  const write = (name: string, text: string): string => putFile(manifestPath(directory, name), text)
  /** Returns what Kubernetes would do with the file: apply it, leave the objects alone or, for k0s, delete them. */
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
  const logged: string[] = []
  const charts: { policy: ChartPolicy } = { policy: 'retry' }
  const reconciler = new ManifestReconciler({
    ...CHARTS,
    chartPolicy: () => charts.policy,
    log: (_, event) => logged.push(event),
    expectedKind: kind,
    dataDirectory: made.root,
    content,
  })
  let renewing: NodeJS.Timeout | undefined
  onTestFinished(async () => {
    clearInterval(renewing)
    await reconciler.stop()
    await content.stop()
  })
  const order = async (texts: Readonly<Record<string, string>>, more: Partial<ManifestsSpec> = {}) => {
    const planned = await Promise.all(
      Object.entries(texts).map(([name, text]) => content.adoptText(name, text)),
    )
    const renew = (): void => {
      const until = millis(performance.now() + 60_000)
      reconciler.apply({ kind, planned, shouldFetch: true, due: Object.keys(texts), until, ...more })
    }
    clearInterval(renewing)
    renewing = setInterval(renew, 1_000)
    renew()
  }
  return { ...made, reconciler, content, order, logged, charts }
}

const [ONE, TWO] = ['kind: One', 'kind: Two']

describe('the manifest reconciler', () => {
  const [shop, bar, till] = [named('shop', ONE), named('bar', TWO), named('till', '')]

  function named(name: string, text: string) {
    return { name, url: null, sha256: createHash('sha256').update(text).digest('hex') }
  }

  function started() {
    const { root, write, seen } = disk('k0s')
    write('shop', ONE)
    const content = {
      hideFromAgents: () => undefined,
      find: vi.fn<Content['find']>(async () => null),
      ensure: vi.fn<Content['ensure']>(() => new Promise(() => undefined)),
    }
    const reconciler = new ManifestReconciler({
      ...CHARTS,
      log: () => undefined,
      expectedKind: 'k0s',
      dataDirectory: root,
      content,
    })
    onTestFinished(() => reconciler.stop())
    const order = (planned: ManifestsSpec['planned'], due = planned.map(({ name }) => name)): void =>
      reconciler.apply({
        kind: 'k0s',
        planned,
        shouldFetch: true,
        due,
        until: millis(performance.now() + 600_000),
      })
    /** Lists each download and whether it was cancelled. */
    const downloads = () =>
      content.ensure.mock.calls.map(([{ name }, options]) => [name, options?.signal?.aborted])
    return { content, order, seen, downloads }
  }

  test('downloads each missing manifest once, and cancels a download if its manifest is removed from the plan', async () => {
    const { content, order, downloads } = started()
    content.find.mockResolvedValueOnce('in the store')
    order([shop, bar, till], ['bar', 'till'])
    await expect.poll(downloads).toEqual([
      ['bar', false],
      ['till', false],
    ])
    order([till, named('new', 'new')])
    await expect.poll(downloads).toEqual([
      ['bar', true],
      ['till', false],
      ['new', false],
    ])
  })

  test('does not delete the file of a manifest that is removed from the plan and immediately added again', async () => {
    const { order, seen, downloads } = started()
    order([])
    // Yield, so that the first reconciliation starts and reads the directory.
    await Promise.resolve()
    order([shop, bar])
    await expect.poll(downloads).not.toEqual([])
    expect(seen('shop')).toBe('left alone')
  })

  test('retries a failed manifest download without waiting for the plan to change', async () => {
    const { content, order, downloads } = started()
    content.ensure.mockRejectedValueOnce(new Error('no route'))
    order([bar])
    await expect.poll(downloads).toHaveLength(2)
  })

  test('stops k0s from applying an outdated manifest file even while a lookup in the download cache hangs', async () => {
    const { content, order, seen } = started()
    const stalled = Promise.withResolvers<null>()
    onTestFinished(() => stalled.resolve(null))
    content.find.mockResolvedValueOnce(null).mockReturnValue(stalled.promise)
    const orderAndSee = (due: string[]): string => {
      order([shop, bar], due)
      return seen('shop')
    }
    orderAndSee(['shop'])
    await expect.poll(() => [orderAndSee(['shop']), content.find.mock.calls.length]).toEqual([ONE, 2])
    await expect.poll(() => orderAndSee([])).toBe('left alone')
  })
})

describe.each(['k3s', 'k0s'] as const)('the manifest reconciler for %s', (kind) => {
  test('writes and updates the files of the manifests in the plan, and keeps files that muster did not write', async () => {
    const { directory, order, seen } = await server(kind)
    await order({ shop: ONE, bar: ONE })
    await expect.poll(() => [seen('shop'), seen('bar')]).toEqual([ONE, ONE])
    writeFileSync(join(directory.path, 'traefik.yaml'), ONE)
    await order({ shop: TWO })
    await expect.poll(() => seen('shop')).toBe(TWO)
    await order({})
    await expect.poll(() => readdirSync(directory.path)).toEqual(['traefik.yaml'])
  })

  test('keeps a copy of a manifest that the owner has edited, before it restores the manifest', async () => {
    const { directory, order, seen, write, logged } = await server(kind)
    await order({ shop: ONE })
    await expect.poll(() => logged).toContain('manifest.placed')

    write('shop', `${TWO} # edited`)
    await expect.poll(() => seen('shop'), { timeout: 10_000 }).toBe(ONE)
    expect(readFileSync(join(directory.path, 'edited-app-shop.yaml.before-muster'), 'utf8')).toContain(
      '# edited',
    )
  })

  test('immediately stops applying the old version of a changed manifest, even if the new version cannot be applied yet', async () => {
    const { order, seen } = await server(kind)
    for (const more of [{ due: [] }, { planned: [{ name: 'shop', url: null, sha256: 'a'.repeat(64) }] }]) {
      await order({ shop: ONE })
      await expect.poll(() => seen('shop')).toBe(ONE)
      await order({ shop: TWO }, more)
      await expect.poll(() => seen('shop')).toBe('left alone')
    }
  })

  test('does not delete a removed manifest’s Kubernetes objects while the machine’s copy of the plan may be outdated', async () => {
    const { order, seen } = await server(kind)
    await order({ shop: ONE })
    await expect.poll(() => seen('shop')).toBe(ONE)
    await order({}, { until: null })
    await expect.poll(() => seen('shop')).toBe('left alone')
  })

  test('disables auto-deployment of muster’s manifest files at daemon startup and at daemon shutdown', async () => {
    const { reconciler, order, seen } = await server(kind, ({ write }) => write('shop', ONE))
    await expect.poll(() => seen('shop')).toBe('left alone')
    await order({ shop: TWO })
    await expect.poll(() => seen('shop')).toBe(TWO)
    await reconciler.stop()
    expect(seen('shop')).toBe('left alone')
  })

  test('has a watchdog process that disables auto-deployment of muster’s manifest files when the daemon disconnects', async () => {
    const { directory, write, seen } = disk(kind)
    for (const name of ['shop', 'bar']) write(name, ONE)
    startManifestGuard(directory).release()
    await expect.poll(() => [seen('shop'), seen('bar')]).toEqual(['left alone', 'left alone'])
  })

  test('can delete muster’s manifest files from the auto-deploy directory while Kubernetes is not running', async () => {
    const { directory, write } = disk(kind)
    write('shop', ONE)
    await clearManifests(directory)
    expect(readdirSync(directory.path)).toEqual([])
  })
})

test('the manifest watchdog process makes k3s ignore muster’s manifest files if the daemon’s keepalives stop', async () => {
  const { directory, write, seen } = disk('k3s')
  write('shop', ONE)
  const guard = startManifestGuard(directory)
  await expect.poll(() => guard.isRunning).toBe(false)
  expect(seen('shop')).toBe('left alone')
})

test('a server reports a problem if it cannot download a manifest, while an agent does not download manifests at all', async () => {
  const { root, reconciler, content, order, directory } = await server('k3s')
  const planned = [
    { name: 'shop', url: `file://${root.replaceAll(' ', '%20')}/gone`, sha256: 'a'.repeat(64) },
  ]
  await order({}, { planned })
  await expect.poll(() => reconciler.problems()).toMatchObject([{ code: 'k3s.not-fetched' }])
  await order({}, { planned, shouldFetch: false })
  await expect.poll(() => [reconciler.problems(), content.activeDownloads()]).toEqual([[], []])
  expect(existsSync(directory.path)).toBe(false)
})

test('the manifest reconciler does not rewrite unchanged manifest files when another manifest is added later', async () => {
  const { order, seen, logged } = await server('k3s')
  await order({ shop: ONE, bar: TWO })
  await expect.poll(() => [seen('shop'), seen('bar')]).toEqual([ONE, TWO])
  // Use a second watchdog as a timer. It starts later and gets no keepalives, so it exits only after the reconciler's
  // first lease would have expired.
  const clock = startManifestGuard(disk('k3s').directory)
  await expect.poll(() => clock.isRunning).toBe(false)
  await order({ shop: ONE, bar: TWO, till: ONE })
  await expect.poll(() => [seen('till'), logged.length]).toEqual([ONE, 3])
})

test('the manifest reconciler writes only the newer version of a manifest if the plan changes during reconciliation', async () => {
  const { reconciler, content, order, seen, logged } = await server('k3s')
  const [one, two, bar] = [
    await content.adoptText('shop', ONE),
    await content.adoptText('shop', TWO),
    await content.adoptText('bar', ONE),
  ]
  const given = {
    kind: 'k3s',
    shouldFetch: true,
    due: ['shop'],
    until: millis(performance.now() + 600_000),
  } as const
  const { find } = content
  vi.spyOn(content, 'find').mockImplementationOnce((sha256) => {
    reconciler.apply({ ...given, planned: [two, bar] })
    return find(sha256)
  })
  reconciler.apply({ ...given, planned: [one] })
  await expect.poll(() => [seen('shop'), logged.length]).toEqual([TWO, 1])
  await order({ shop: TWO }, { until: millis(0) })
  await expect.poll(() => seen('shop')).toBe('left alone')
  expect(logged).toHaveLength(1)
})

test('no manifest file is written for a manifest change that arrives while the daemon is shutting down', async () => {
  const { reconciler, content, logged } = await server('k3s')
  const planned = [await content.adoptText('shop', ONE)]
  const stopped = reconciler.stop()
  reconciler.apply({
    kind: 'k3s',
    planned,
    shouldFetch: true,
    due: ['shop'],
    until: millis(performance.now() + 600_000),
  })
  await stopped
  expect(logged).toEqual([])
})

test('the manifest reconciler reports a problem while the manifest directory is unwritable, and writes the manifest once the directory is writable', async () => {
  const { reconciler, content, directory, logged } = await server('k3s')
  putFile(directory.path, '')
  const planned = [await content.adoptText('shop', ONE)]
  reconciler.apply({
    kind: 'k3s',
    planned,
    shouldFetch: true,
    due: ['shop'],
    until: millis(performance.now() + 600_000),
  })
  await expect.poll(() => reconciler.problems()).toHaveLength(1)
  rmSync(directory.path)
  await expect.poll(() => [reconciler.problems(), logged]).toEqual([[], ['manifest.placed']])
})

test('the manifest reconciler leaves existing manifest files untouched on a machine that runs only etcd', async () => {
  const { content } = await server('k3s')
  const { root, write, seen } = disk('k0s')
  write('shop', ONE)
  const reconciler = new ManifestReconciler({
    ...CHARTS,
    log: () => undefined,
    expectedKind: 'etcd',
    dataDirectory: root,
    content,
  })
  await reconciler.stop()
  expect([seen('shop'), reconciler.problems()]).toEqual([ONE, []])
})

test('the manifest reconciler stops cleanly if the distribution has no manifest directory', async () => {
  const { content } = await server('k3s')
  const reconciler = new ManifestReconciler({
    ...CHARTS,
    log: () => undefined,
    expectedKind: 'none',
    dataDirectory: null,
    content,
  })
  await expect(reconciler.stop()).resolves.toBeUndefined()
})

test('the manifest reconciler reports a manifest that SOPS has encrypted, and applies only the others', async () => {
  const { order, reconciler, directory } = await server('k3s')
  const encrypted = 'kind: Secret\nsops:\n  mac: ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]\n'
  await order({ db: encrypted, shop: ONE })
  await expect.poll(() => existsSync(manifestPath(directory, 'shop'))).toBe(true)
  expect(existsSync(manifestPath(directory, 'db'))).toBe(false)
  expect(reconciler.problems()).toMatchObject([
    { message: expect.stringContaining('db is encrypted with SOPS') },
  ])
})

describe('a HelmChart without a failure policy', () => {
  const CHART =
    'apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: till}\nspec: {chart: till}\n'

  test('waits for the version of k3s, and gets the policy that fits it', async () => {
    const { order, seen, charts, logged } = await server('k3s')
    charts.policy = 'unknown'
    await order({ till: CHART, shop: ONE })
    await expect.poll(() => seen('shop')).toBe(ONE)
    expect(seen('till')).toBe('left alone')

    charts.policy = 'abort'
    await expect.poll(() => seen('till')).toContain('abort')
    charts.policy = 'retry'
    await expect.poll(() => seen('till')).toContain('retry')
    expect(objectsIn(seen('till'))).toMatchObject([{ spec: { chart: 'till', failurePolicy: 'retry' } }])

    // A later pass leaves both files in place.
    await order({ till: CHART, shop: ONE, bar: TWO })
    await expect.poll(() => logged.length).toBe(4)
    expect(seen('bar')).toBe(TWO)
  })

  test('changes no value at the end of the manifest', async () => {
    const { order, seen } = await server('k3s')
    await order({ till: `${CHART}---\nkind: Secret\nstringData:\n  key: |+\n    abc\n\n` })
    await expect.poll(() => seen('till')).toContain('retry')
    expect(objectsIn(seen('till'))[1]).toMatchObject({ stringData: { key: 'abc\n\n' } })
  })

  test('is reported and withheld from k3s if the policy cannot be inserted', async () => {
    const { order, seen, reconciler } = await server('k3s')
    await order({ till: CHART.replace('spec: {chart: till}', 'x: &spec {chart: till}\nspec: *spec') })
    await expect.poll(() => reconciler.problems()).toMatchObject([{ code: 'config.manifest' }])
    expect(seen('till')).toBe('left alone')
  })
})
