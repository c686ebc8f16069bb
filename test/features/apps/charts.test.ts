import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { packTar } from 'modern-tar'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { extractManifests } from '../../../src/config/image/disk-manifests.ts'
import { chartManifest } from '../../../src/config/manifest/chart-manifest.ts'
import { parseManifestValues, readManifest } from '../../../src/config/manifest/read-manifest.ts'
import { CHART_ROUTES } from '../../../src/features/apps/api.ts'
import type { ReleaseReport } from '../../../src/features/apps/app-report.ts'
import { noKubernetesApiError } from '../../../src/features/apps/apps.ts'
import { chartSupplier } from '../../../src/features/apps/charts/archives.ts'
import { chartProgress } from '../../../src/features/apps/charts/helm-job.ts'
import { CONFIG_HASH } from '../../../src/features/apps/charts/release.ts'
import { templateFlags } from '../../../src/features/apps/cli/charts/preview.ts'
import { chartWrapperObjects } from '../../../src/features/apps/cli/charts/release.ts'
import { EMPTY_MANIFEST_SHA256 } from '../../../src/features/apps/manifest-content.ts'
import { PERMISSIONS } from '../../../src/host/api/remote-access.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { errorsOf, read, TOKEN } from '../../config/config-files.ts'
import { putFile } from '../../directories.ts'

const lab = useDaemon()
const body = 'apiVersion: v2\nname: till\nversion: 1.5.0\n'
const ARCHIVE = gzipSync(await packTar([{ header: { name: 'till/Chart.yaml', size: body.length }, body }]))

const file = (name: string, content: string | Buffer): string => putFile(join(lab().directory, name), content)
const configText = (entry: string, kind = 'k3s'): string =>
  `muster: {token: ${TOKEN}, distribution: {kind: ${kind}, manifests: [${entry}]}}`
const config = (entry: string, kind?: string): string[] => [file('muster.yaml', configText(entry, kind))]

describe('on a computer without Helm,', () => {
  let release: ReleaseReport
  const readRelease = vi.fn(async () => release)
  const apply = (...words: string[]) =>
    run(['app', 'apply', ...words, '--socket', lab().socket], { env: { PATH: lab().directory } })
  const useDistribution = (kind: string): void => {
    lab().daemon.planSettings = { index: 4, settings: read(config('', kind)).settings.cluster }
  }

  beforeEach(async () => {
    const { daemon } = lab()
    release = {
      isSupported: true,
      isNameTaken: false,
      namespace: 'shop',
      orphanNamespace: null,
      attempt: '',
      isDeployed: true,
      error: null,
      objects: [],
      keptOnUninstall: [],
      withData: [],
      rendered: null,
      values: ['{}'],
      isPolicyOverridden: false,
    }
    const others = daemon.featureRoutes()
    daemon.featureRoutes = () => [...others, ...bindRoutes(CHART_ROUTES, { release: readRelease })]
    daemon.onOrder = () => {
      const { name = '', text = '' } = daemon.receivedManifests.at(-1) ?? {}
      daemon.appsNow = [{ name, sha256: sha256Hex(text), state: 'applied', reason: null, objects: [] }]
    }
    useDistribution('k3s')
    await lab().start()
  })

  it('`muster app apply` generates the same HelmChart manifest for a chart as a cloud-config entry does', async () => {
    const { stdout } = await apply(
      file('download.tgz', ARCHIVE),
      '--values',
      file('v.yaml', '\uFEFFa: 1\r\n'),
    )
    expect(stdout).toBe('till is applied: chart till 1.5.0 in the namespace shop\n')
    const { manifests } = read(config('{file: download.tgz, name: till, namespace: shop, values: "a: 1\\n"}'))
    expect(manifests).toMatchObject(lab().daemon.receivedManifests)
  })

  it('`muster app apply` reuses a chart’s previously applied values if --values is not given', async () => {
    release = { ...release, values: ['password: old'] }
    await apply(file('till.tgz', ARCHIVE), '--timeout', '30m')
    const { text = '' } = lab().daemon.receivedManifests[0] ?? {}
    expect(text).toContain(btoa('password: old'))
    expect(parseManifestValues(text)[1]).toHaveProperty('spec.timeout', '1800000ms')
  })

  it('`muster config add distribution.manifests` refuses a chart that would move a Helm release to another namespace', async () => {
    const entry = file('till-1.5.0.tgz', ARCHIVE)
    const { stderr } = await run([
      'config',
      'add',
      'distribution.manifests',
      entry,
      '--yes',
      '--socket',
      lab().socket,
    ])
    expect(stderr).toContain('Helm cannot move a release')
  })

  it('`muster app remove` prints an error for an already removed app whose Helm release still exists or cannot be read', async () => {
    const { daemon, socket } = lab()
    daemon.appsNow = [
      { name: 'till', sha256: EMPTY_MANIFEST_SHA256, state: 'applied', reason: null, objects: [] },
    ]
    const remove = async () => (await run(['app', 'remove', 'till', '--yes', '--socket', socket])).stderr
    release = { ...release, orphanNamespace: 'shop' }
    expect(await remove()).toContain('could not uninstall')
    readRelease.mockRejectedValueOnce(noKubernetesApiError('no answer'))
    expect(await remove()).toContain('cannot read the Helm release')
    expect(daemon.orders).toEqual([])
  })

  it('`muster app remove` changes nothing if it cannot read which objects a chart’s release has', async () => {
    const { daemon, socket } = lab()
    const objects = chartWrapperObjects('till')
    daemon.appsNow = [{ name: 'till', sha256: sha256Hex('till'), state: 'applied', reason: null, objects }]
    readRelease.mockRejectedValueOnce(noKubernetesApiError('no answer'))

    expect(await run(['app', 'remove', 'till', '--yes', '--socket', socket])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('cannot read the Helm release till'),
    })
    expect(daemon.orders).toEqual([])
  })

  it('`muster app remove` keeps a chart in the plan if it cannot check that Helm has uninstalled it', async () => {
    const { daemon, socket } = lab()
    const objects = chartWrapperObjects('till')
    daemon.appsNow = [{ name: 'till', sha256: sha256Hex('till'), state: 'applied', reason: null, objects }]
    readRelease.mockResolvedValueOnce(release).mockRejectedValueOnce(noKubernetesApiError('no answer'))

    expect(await run(['app', 'remove', 'till', '--yes', '--socket', socket])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('cannot read the Helm release till'),
    })
    expect(daemon.receivedManifests.map(({ text }) => sha256Hex(text))).toEqual([EMPTY_MANIFEST_SHA256])
    expect(daemon.orders).toHaveLength(1)
  })

  it.for([
    ['has a duplicate key', 'twice', 'a: 1\na: 2'],
    ['is indented with no-break spaces', 'no-break space', 'a:\n\u00a0\u00a0b: 2'],
  ] as const)('`app apply` warns about a Helm values file that %s', async ([, words, text]) => {
    expect((await apply(file('till.tgz', ARCHIVE), '-f', file('v.yaml', text))).stderr).toContain(words)
  })

  it('`muster app apply` refuses a chart if an app of the same name was installed from a different chart', async () => {
    lab().daemon.appsNow = [
      {
        name: 'till',
        sha256: sha256Hex(''),
        state: 'applied',
        reason: null,
        objects: chartWrapperObjects('till'),
      },
    ]
    release = { ...release, chartName: 'postgresql' }
    expect((await apply(file('till.tgz', ARCHIVE), '--yes')).stderr).toContain(
      'is a release of the chart postgresql',
    )
    expect(lab().daemon.orders).toEqual([])
  })

  it('muster builds `helm template` arguments that include --is-upgrade and --kube-version if the release already exists', () => {
    expect(
      templateFlags({ ...release, rendered: '' }, 'v1.36.3+k3s1', [
        { apiVersion: 'a/v1', kind: 'B', namespaced: true },
      ]),
    ).toEqual([
      '--skip-tests',
      '--is-upgrade',
      '--kube-version=v1.36.3+k3s1',
      '--api-versions=a/v1',
      '--api-versions=a/v1/B',
    ])
  })

  it('`muster app apply` applies the chart version that --version specifies', async () => {
    const { stdout } = await apply('oci://registry.example/till', '--version', '1.4.0', '--pull-in-cluster')
    expect(stdout).toContain('chart till 1.4.0')
  })

  it('`muster app apply` fails if the Helm release has failed, even if a server with an older muster reports the app as applied', async () => {
    release = { ...release, isDeployed: false, error: 'hook failed' }
    expect(await apply(file('till.tgz', ARCHIVE))).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('hook failed'),
    })
  })

  it.for<[string, string, () => string[]]>([
    ['an oversized chart', 'larger than 768 KiB', () => [file('till.tgz', randomBytes(768 * 1024 + 1))]],
    ['a truncated chart', 'the archive is damaged', () => [file('till.tgz', ARCHIVE.subarray(0, 50))]],
    [
      'a values file in key=value syntax',
      'not a YAML map',
      () => [file('till.tgz', ARCHIVE), '--values', file('v.yaml', 'a=1')],
    ],
    [
      'a values file that contains Markdown',
      'has a code fence',
      () => [file('till.tgz', ARCHIVE), '-f', file('v.yaml', '```yaml\na: 1\n```')],
    ],
    ['the --set option', 'pass `--values FILE`', () => [file('till.tgz', ARCHIVE), '--set', 'a=1']],
    ['a REPO/CHART name', 'needs Helm to pull this chart', () => ['shop/till']],
    ['both a chart and a YAML file', 'cannot be combined', () => [file('till.tgz', ARCHIVE), 'values.yaml']],
    ['--values for a plain manifest', 'only for Helm charts', () => ['shop.yaml', '--values', 'values.yaml']],
    ['an oci:// chart', 'helm is not on the PATH', () => ['oci://registry.example/till']],
    [
      'a chart version range',
      'needs an exact version',
      () => ['oci://registry.example/till', '--version', '^1', '--pull-in-cluster'],
    ],
    ['an http:// --repo URL', 'must be an https:// URL', () => ['till', '--repo', 'http://charts.example']],
    [
      'a new --namespace for an existing Helm release',
      'cannot move a release',
      () => [file('till.tgz', ARCHIVE), '--namespace', 'other'],
    ],
  ])('`app apply` exits with 2 if it is given %s, and prints "%s"', async ([, message, words]) => {
    expect(await apply(...words())).toMatchObject({ code: 2, stderr: expect.stringContaining(message) })
  })

  it.for<[string, string, string, Partial<ReleaseReport>]>([
    ['the cluster runs k0s', 'only with k3s', 'k0s', {}],
    ['the k3s version cannot retry failed Helm releases', 'too old to retry', 'k3s', { isSupported: false }],
    ['an unrelated HelmChart has the same name', 'does not belong to this app', 'k3s', { isNameTaken: true }],
    ['a HelmChartConfig conflicts', 'overrides the failure policy', 'k3s', { isPolicyOverridden: true }],
    [
      'the user has not agreed to adopt a release installed outside muster',
      'takes over the existing Helm release',
      'k3s',
      { rendered: '' },
    ],
    [
      'the user has not confirmed a change that might delete objects',
      'cannot preview',
      'k3s',
      { objects: [{ group: '', kind: 'Service', namespace: 'shop', name: 'till' }] },
    ],
  ])('`app apply` uploads no chart if %s, and prints "%s"', async ([, message, kind, changes]) => {
    useDistribution(kind)
    release = { ...release, ...changes }
    expect((await apply(file('till.tgz', ARCHIVE))).stderr).toContain(message)
    expect(lab().daemon.receivedManifests).toEqual([])
  })
})

it('the remote API does not allow a reader key to read a Helm release', () => {
  expect(PERMISSIONS[CHART_ROUTES.release.permission].reader).toBe('no')
})

it.for([
  ['does not warn', 'sets no failurePolicy', '{}', 0],
  ['warns', 'has the failurePolicy "reinstall"', '{failurePolicy: reinstall}', 1],
  ['does not warn', 'has the failurePolicy "abort"', '{failurePolicy: abort}', 0],
] as const)(
  'muster %s that k3s reinstalls failed Helm releases if a user’s HelmChart %s',
  ([, , spec, count]) => {
    const text = `apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: till}\nspec: ${spec}`
    expect(readManifest(Buffer.from(text), 'it')).toHaveProperty('warnings.length', count)
  },
)

describe('a Helm chart in a cloud-config', () => {
  it('is embedded in a built disk image as one manifest that contains the chart and its values', () => {
    file('till-1.5.0.tgz', ARCHIVE)
    const entry = '{file: till-1.5.0.tgz, values: "a: 1"}'
    const { files, text } = extractManifests(configText(entry), read(config(entry)).manifests)
    expect([...files]).toEqual([
      ['manifests/till.manifest', chartManifest('till', 'default', { source: ARCHIVE, values: ['a: 1'] })],
    ])
    expect(text).not.toContain('values')
  })

  it('produces a manifest with a fixed checksum, so that different muster releases generate the same manifest', () => {
    const [manifest] = read(config('{chart: till, repo: "https://charts.example", version: 1.5.0}')).manifests
    expect(parseManifestValues(manifest?.text ?? '')[1]).toMatchObject({
      spec: { chart: 'till', version: '1.5.0', failurePolicy: 'retry' },
    })
    expect(manifest?.sha256).toMatchInlineSnapshot(
      `"df8a459ff7219fb5b003c67eddaf7b32869049d5cc43b3f5f18b9eb7756bd1b8"`,
    )
  })

  it.for([
    ['it has no version', '{chart: "oci://registry.example/till"}', 'k3s', 'no exact chart version'],
    [
      'it has the name of a chart that k3s bundles',
      '{chart: "oci://registry.example/traefik", version: 1.5.0}',
      'k3s',
      'own charts',
    ],
    ['it names no repository', '{chart: till, version: 1.5.0}', 'k3s', 'not a valid entry'],
    ['its URL has no checksum', '"https://charts.example/till-1.5.0.tgz"', 'k3s', 'has no checksum'],
    [
      'it has values but its URL points to a plain manifest',
      `{url: "https://charts.example/till.yaml", checksum: ${'a'.repeat(64)}, values: "a: 1"}`,
      'k3s',
      'not a valid entry',
    ],
    [
      'the configured distribution is k0s',
      '{chart: "oci://registry.example/till", version: 1.5.0}',
      'k0s',
      'only with k3s',
    ],
  ] as const)('is rejected if %s', ([, entry, kind, message]) => {
    expect(errorsOf(config(entry, kind))[0]?.message).toContain(message)
  })
})

it('a server that fails to download a Helm chart archive reports the error, and retries a minute later', async () => {
  const { directory } = lab()
  const ensure = vi.fn(async () => file('stored', ARCHIVE)).mockRejectedValueOnce(new Error('no route'))
  const download = { url: 'https://charts.example/till.tgz', sha256: sha256Hex(ARCHIVE) }
  const adoptLocal = async () => ({ ...download, name: 'till', size: null })
  let now = 0
  const supply = chartSupplier({ ensure, adoptLocal }, { ...SYSTEM_CLOCK, monotonic: () => now }, directory)
  await expect.poll(() => supply(download)).toBe('no route')
  expect(ensure).toHaveBeenCalledOnce()
  now = 60_000
  await expect.poll(() => supply(download)).toBeNull()
  expect(readFileSync(join(directory, `server/static/muster-charts/${download.sha256}.tgz`))).toEqual(ARCHIVE)
})

describe('the status check of a Helm chart installation', () => {
  type Revision = readonly [hash: string, status: string, description?: string]
  const HOOK_FAILED: Revision = ['NEW', 'failed', 'hook failed']

  async function check(
    revisions: readonly Revision[],
    { digest = 'd2', log = '', annotations = {}, suspend = false, stalledMs = 0, pod = {} } = {},
  ) {
    const patches: unknown[] = []
    const template = {
      metadata: { annotations: { [CONFIG_HASH]: 'SHA256=NEW' } },
      spec: { key: `${digest}-0.yaml` },
    }
    const secrets = revisions.map(([hash, status, description], index) => ({
      metadata: { name: '', labels: { [CONFIG_HASH]: hash, status, version: String(index + 9) } },
      data: { release: btoa(gzipSync(JSON.stringify({ info: { description } })).toString('base64')) },
    }))
    const request = async (method: string, path: string, patch?: object | null): Promise<string> => {
      if (method === 'PATCH') patches.push(patch)
      if (path.endsWith('.v1')) throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
      if (path.includes('/log')) return log
      if (path.includes('/jobs/'))
        return JSON.stringify({ metadata: { name: 'job', annotations }, spec: { suspend, template } })
      return JSON.stringify({
        items: path.includes('/secrets') ? secrets : [{ metadata: { name: 'pod' }, ...pod }],
      })
    }
    const chart = {
      name: 'till',
      namespace: 'shop',
      digest: 'd2',
      attempt: '',
      download: undefined,
      owner: '',
      isDeleted: false,
    }
    return {
      ...(await chartProgress(chart, { api: { request }, isLeader: true, stalledMs: () => stalledMs })),
      patches,
    }
  }

  it.for<[string, string, Revision[]]>([
    ['pending', 'Helm has deployed only the old chart', [['OLD', 'deployed']]],
    ['pending', 'the latest failed revision is from the previous chart', [HOOK_FAILED, ['OLD', 'failed']]],
    [
      'pending',
      'the release was only marked as failed by the helm-set-status plugin',
      [['NEW', 'failed', 'status forced by helm-set-status']],
    ],
    ['pending', 'Helm was interrupted while preparing the upgrade', [['NEW', 'failed', 'Preparing upgrade']]],
    ['failed', 'Helm retries a failed hook', [['OLD', 'deployed'], HOOK_FAILED, ['NEW', 'pending-upgrade']]],
    ['deployed', 'a retry succeeded after a hook failed', [HOOK_FAILED, ['NEW', 'deployed']]],
  ])('reports a chart upgrade as "%s" if %s', async ([kind, , revisions]) => {
    expect(await check(revisions)).toMatchObject({ kind, patches: [] })
  })

  it('reports Helm as running only if the pod of the Helm Job is Ready', async () => {
    for (const ready of ['True', 'False']) {
      const status = {
        conditions: [{ type: 'Ready', status: ready }],
        containerStatuses: [{ name: 'helm', state: { running: {} } }],
      }
      expect(
        await check([['NEW', 'pending-upgrade']], { pod: { spec: { nodeName: 'rack-2' }, status } }),
      ).toMatchObject({
        reason: expect.stringContaining('pod on rack-2'),
        isRunning: ready === 'True',
      })
    }
  })

  it('ignores the Helm Job that installed the previous version of the chart', async () => {
    expect((await check([['NEW', 'deployed']], { digest: 'd1' })).kind).toBe('pending')
  })

  it('reports errors from `helm install` in the Job’s log, but not from `helm status`', async () => {
    const log = '++ helm status till\nError: release: not found\n+ helm install till\n'
    expect((await check([], { log })).kind).toBe('pending')
    expect(await check([], { log: `${log}Error: schema:\n- port\n+ exit\n` })).toMatchObject({
      message: 'schema:\n- port',
    })
  })

  it('reports "pending" instead of a failure if Helm’s download of the chart from a cluster server returns HTTP 404', async () => {
    const log =
      '+ helm install till\nError: failed to fetch https://10.43.0.1/static/muster-charts/ab.tgz : 404 Not Found'
    expect((await check([], { log })).kind).toBe('pending')
  })

  it('suspends the Helm Job for ten minutes after three failed Helm revisions', async () => {
    const patches = async (job: Parameters<typeof check>[1]) =>
      (await check([HOOK_FAILED, HOOK_FAILED, HOOK_FAILED], job)).patches
    const annotations = { 'muster.dev/paused': 'true' }
    expect(await patches({})).toMatchObject([{ metadata: { annotations }, spec: { suspend: true } }])
    expect(await patches({ annotations, suspend: true, stalledMs: 599_000 })).toEqual([])
    expect(await patches({ annotations, suspend: true, stalledMs: 600_000 })).toMatchObject([
      { spec: { suspend: false } },
    ])
    expect(await patches({ annotations })).toEqual([])
  })
})
