import { createHash } from 'node:crypto'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { WORKLOAD_ROUTES } from '../../../src/features/apps/api.ts'
import type { AppObject, AppReport } from '../../../src/features/apps/app-report.ts'
import { noKubernetesApiError } from '../../../src/features/apps/apps.ts'
import { resolveAppName } from '../../../src/features/apps/cli/app-name.ts'
import { manifestWarnings } from '../../../src/features/apps/cli/manifest-warnings.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { PeerCallError } from '../../../src/host/net/rpc/protocol.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CliRunOptions, type CommandResult, run, Screen } from '../../cli/run.ts'
import { putFile } from '../../directories.ts'

const lab = useDaemon()
const sumOf = (content: string | Buffer): string => createHash('sha256').update(content).digest('hex')
const HOURS = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: hours, namespace: shop}\n'
const hours: AppObject = { group: '', kind: 'ConfigMap', namespace: 'shop', name: 'hours' }
const space: AppObject = { group: '', kind: 'Namespace', namespace: null, name: 'shop' }
const stock: AppObject = { group: '', kind: 'PersistentVolumeClaim', namespace: 'shop', name: 'stock' }
const appWith = (name: string, objects: AppObject[] | null): AppReport => ({
  ...{ name, sha256: sumOf(name), state: 'applied', reason: null, objects },
})
const settings: ClusterSettings = {
  ...CLUSTER,
  maxNodes: 1_000,
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}

const ELSEWHERE = HOURS.replace('shop}', 'other}')

const app = (words: readonly string[], runOptions?: CliRunOptions): Promise<CommandResult> =>
  run(['app', ...words, '--socket', lab().socket], runOptions)

const fileWith = (name: string, text: string): string => putFile(join(lab().directory, name), text)

async function served(body: string | Buffer): Promise<string> {
  const server = createServer((_, response) => response.end(body))
  const port = await listenOnLoopback(server)
  onTestFinished(() => void server.close())
  return `http://127.0.0.1:${port}/shop.yaml`
}

/** Sets the state that the fake daemon reports for the next manifest. */
function setNextState(state: AppReport['state'], reason: string | null = null, isStalled?: true): void {
  const { daemon } = lab()
  daemon.onOrder = () => {
    if (daemon.receivedManifests.length === 0) return
    const { name = '', text = '' } = daemon.receivedManifests.at(-1) ?? {}
    daemon.appsNow = [{ name, sha256: sumOf(text), state, reason, isStalled, objects: null }]
  }
}

beforeEach(async () => {
  lab().daemon.planSettings = { index: 4, settings }
  setNextState('applied')
  await lab().start()
})

describe('`muster app remove`', () => {
  it('warns that all volumes are deleted, and needs confirmation, if no server knows the app’s objects', async () => {
    lab().daemon.appsNow = [appWith('shop', null)]
    const { code, stderr } = await app(['remove', 'shop'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('deletes all of them, with their volumes')])
    expect(lab().daemon.orders).toEqual([])
  })

  it('keeps the app in the plan if Kubernetes refuses to delete its objects', async () => {
    lab().daemon.appsNow = [appWith('shop', [hours])]
    setNextState('refused', 'a webhook denies the deletion')
    const { code, stderr } = await app(['remove', 'shop', '--yes'])
    expect([code, stderr]).toEqual([1, expect.stringContaining('a webhook denies the deletion')])
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'manifest', file: { sha256: expect.any(String) } } },
    ])
  })
})

describe('muster app apply', () => {
  it('requires confirmation if objects of a removed app with the same name still exist', async () => {
    lab().daemon.leftovers = ['shop']
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([2, expect.stringContaining('objects of an earlier app named shop')])
    expect(lab().daemon.receivedManifests).toEqual([])
    expect((await app(['apply', fileWith('till.yaml', HOURS)])).code).toBe(0)
  })

  it('requires confirmation if no server can tell whether objects of an earlier app exist', async () => {
    lab().daemon.hasLeftovers = async () => null
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([
      2,
      expect.stringContaining('No server can tell whether Kubernetes still has'),
    ])
    expect(lab().daemon.receivedManifests).toEqual([])
  })

  it('refuses even with --yes if no server can tell which volumes need a backup', async () => {
    const { daemon } = lab()
    daemon.claims = () => ({ ok: false, message: 'Kubernetes is down', hint: '' })
    daemon.hasLeftovers = async () => null
    const words = ['apply', fileWith('shop.yaml', HOURS), '--yes']
    expect(await app(words)).toMatchObject({ code: 1, stderr: expect.stringContaining('cannot back up') })
    expect(daemon.receivedManifests).toEqual([])
    expect((await app([...words, '--skip-volume-backup'])).code).toBe(0)
  })

  it('retries and succeeds if another command changes the same app concurrently', async () => {
    const { daemon } = lab()
    daemon.appsNow = [appWith('shop', null)]
    daemon.appImages = () => {
      daemon.appsNow = [{ ...appWith('shop', [hours]), sha256: sumOf('') }]
      return { archives: [], machines: [] }
    }
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([0, expect.stringMatching(/Starting again.*changed shop/)])
  })

  it('exits with code 3 if its requests to the daemon time out', async () => {
    const { daemon } = lab()
    const over = new AbortController()
    let polls = 0
    daemon.onOrder = () => {
      daemon.apps = () => {
        if (++polls === 2) over.abort()
        throw new PeerCallError('MUSTER_E_API_TIMEOUT', 'no answer', 'wait')
      }
    }
    const apply = () => app(['apply', fileWith('shop.yaml', HOURS)], { timeout: over.signal })
    expect(await apply()).toMatchObject({ code: 3, stderr: expect.stringContaining('cannot tell whether') })
    expect(await apply()).toMatchObject({ code: 3 })
  })

  it('exits with 1 and suggests checking the machines if the daemon reports that a stuck pod blocks the installation', async () => {
    setNextState('refused', 'pod helm on rack-2', true)
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([1, expect.stringMatching(/on rack-2.*check the machines/s)])
  })

  it('decodes a UTF-16 manifest from a URL in the same way as a file', async () => {
    const bytes = Buffer.from(`\uFEFF${HOURS.replaceAll('\n', '\r\n')}`, 'utf16le')
    const { stdout } = await app(['apply', await served(bytes), '--checksum', sumOf(bytes)])
    expect(stdout).toBe('shop is applied: 1 object\n')
    expect(lab().daemon.receivedManifests).toEqual([{ name: 'shop', text: HOURS }])
  })

  const PAGE = '<!DOCTYPE html><html></html>'
  it.for([
    [
      'a URL that returns a web page instead of a manifest',
      PAGE,
      ['--checksum', sumOf(PAGE)],
      'is not a manifest',
    ],
    [
      'a downloaded manifest that does not match the given checksum',
      HOURS,
      ['--checksum', sumOf('')],
      `has the checksum ${sumOf(HOURS)}`,
    ],
    ['a manifest URL with a truncated checksum', HOURS, ['--checksum', 'a'.repeat(63)], 'has 63 digits'],
    ['an http:// manifest URL unless --checksum is given', HOURS, [], 'add --checksum'],
  ] as const)('refuses %s', async ([, body, more, words]) => {
    expect((await app(['apply', await served(body), ...more])).stderr).toContain(words)
    expect(lab().daemon.orders).toEqual([])
  })

  it('lists the objects that it would delete, with Namespaces and PVCs first, and changes nothing if the user declines', async () => {
    lab().daemon.appsNow = [
      appWith('shop', [{ ...hours, name: 'old' }, space, stock]),
      appWith('till', [{ ...hours, name: 'till' }]),
    ]
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', ELSEWHERE), '--name', 'shop'], {
      isInteractive: true,
      stdin: 'n\n',
    })
    expect(stderr.split('\n').slice(0, 4)).toEqual([
      'The new manifest of shop lacks these objects. Kubernetes deletes them:',
      '  Namespace shop, with everything in it, volumes too, although till uses it',
      '  PersistentVolumeClaim shop/stock, with the data on its volume',
      '  ConfigMap shop/old',
    ])
    expect([code, lab().daemon.orders, lab().daemon.receivedManifests]).toEqual([1, [], []])
  })

  it('keeps a Namespace that the new manifest lacks but has objects in, and changes nothing if that is repeated', async () => {
    const { daemon } = lab()
    daemon.appsNow = [appWith('shop', [hours, space])]
    const words = ['apply', fileWith('shop.yaml', HOURS), '--json']
    // This daemon keeps no manifests, so the possible loss of labels needs confirmation.
    expect(await app(words)).toMatchObject({ code: 2, stderr: expect.stringContaining('labels') })
    expect(JSON.parse((await app([...words, '--yes'])).stdout)).toMatchObject({
      deleted: [],
      message: expect.stringContaining('keeping Namespace shop'),
    })
    const { text = '' } = daemon.receivedManifests[0] ?? {}
    expect(text).toContain(`kind: Namespace\nmetadata: {name: "shop"}\n---\n${HOURS}`)
    daemon.appsNow = [{ ...appWith('shop', [space, hours]), sha256: sumOf(text) }]
    expect(JSON.parse((await app([...words, '--dry-run'])).stdout)).toMatchObject({ changed: false })
  })

  it('refuses even with --yes to delete a claim that the new manifest still mounts', async () => {
    lab().daemon.appsNow = [appWith('shop', [hours, stock])]
    const pod =
      'apiVersion: v1\nkind: Pod\nmetadata: {name: till, namespace: shop}\nspec: {volumes: [{persistentVolumeClaim: {claimName: stock}}]}\n'
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', pod), '--name', 'shop', '--yes'])
    expect([code, stderr]).toEqual([
      1,
      expect.stringContaining('PersistentVolumeClaim shop/stock (for Pod shop/till)'),
    ])
    expect(lab().daemon.orders).toEqual([])
  })

  it('reports that it will not delete a PVC that now belongs to another app', async () => {
    lab().daemon.appsNow = [
      { ...appWith('shop', [hours, stock]), strays: [{ object: stock, fate: 'taken' }] },
    ]
    const { stdout } = await app(['apply', fileWith('shop.yaml', HOURS), '--dry-run'])
    expect(stdout).toContain('keeps what another app has taken over: PersistentVolumeClaim shop/stock')
    expect(stdout).not.toContain('deletes')
  })

  it('lists another app’s PVC among the objects to be deleted if the new manifest drops the Namespace that contains the PVC', async () => {
    lab().daemon.appsNow = [
      { ...appWith('shop', [hours, space, stock]), strays: [{ object: stock, fate: 'taken' }] },
    ]
    const { stdout } = await app([
      'apply',
      fileWith('shop.yaml', ELSEWHERE),
      '--name',
      'shop',
      '--dry-run',
      '--json',
    ])
    expect(JSON.parse(stdout)).toMatchObject({ deleted: [hours, space, stock] })
  })

  it.for([
    ['the local machine cannot reapply manifests', false, 'this machine cannot reapply it'],
    ['is still missing after the manifest is reapplied', true, 'is still missing ConfigMap shop/hours'],
  ] as const)('exits with 1 if the app’s ConfigMap was deleted and %s', async ([, isServer, words]) => {
    const strays = [{ object: hours, fate: 'deleted' }] as const
    lab().daemon.appsNow = [{ ...appWith('shop', [hours]), sha256: sumOf(HOURS), strays }]
    lab().daemon.applyAgain = async () => isServer
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([1, expect.stringContaining(words)])
  })

  it('suggests --namespace if the manifest’s namespace does not exist, and succeeds when rerun with that option', async () => {
    const { daemon } = lab()
    const words = ['apply', fileWith('shop.yaml', HOURS)]
    setNextState('refused', 'namespaces "shop" not found')
    expect((await app(words)).stderr).toContain('pass `--namespace shop`')
    const createNamespace = vi
      .fn(() => ({ isNew: true }))
      .mockImplementationOnce(() => {
        throw noKubernetesApiError()
      })
    const routes = [
      ...daemon.featureRoutes(),
      ...bindRoutes({ createNamespace: WORKLOAD_ROUTES.createNamespace }, { createNamespace }),
    ]
    daemon.featureRoutes = () => routes
    await lab().stop()
    await lab().start()
    expect((await app([...words, '-n', 'shop'])).stderr).toContain('does not run the Kubernetes API')
    daemon.applyAgain = async () => {
      daemon.appsNow = [{ ...appWith('shop', [hours]), sha256: sumOf(HOURS) }]
      return true
    }
    expect((await app([...words, '-n', 'shop'])).code).toBe(0)
  })

  it('requires confirmation to update an app if no server can list the app’s current Kubernetes objects', async () => {
    lab().daemon.appsNow = [appWith('shop', null)]
    const { code, stderr } = await app(['apply', fileWith('shop.yaml', HOURS)])
    expect([code, stderr]).toEqual([2, expect.stringContaining('No server can tell')])
  })

  it('changes nothing with --dry-run', async () => {
    lab().daemon.appsNow = [appWith('shop', [hours, stock])]
    const { stdout } = await app(['apply', fileWith('shop.yaml', HOURS), '--dry-run', '--json'])
    expect(JSON.parse(stdout)).toMatchObject({ name: 'shop', added: [], deleted: [stock] })
    expect(lab().daemon.orders).toMatchObject([{ command: { verb: 'manifest', dryRun: true } }])
    expect(lab().daemon.receivedManifests).toEqual([])
  })

  it('exits with 1 under --dry-run if the leader would refuse the change', async () => {
    lab().daemon.appsNow = [appWith('shop', [hours, stock])]
    lab().daemon.answer = { ok: false, message: 'muster is too old', hint: 'update it', later: false }
    for (const words of [
      ['apply', fileWith('shop.yaml', HOURS)],
      ['remove', 'shop'],
    ])
      expect(await app([...words, '--dry-run'])).toMatchObject({ code: 1, stdout: '' })
  })

  it('does not replace an app with an unrelated manifest that is also named install.yaml, even with --yes', async () => {
    lab().daemon.appsNow = [appWith('install', [stock])]
    const { code, stderr } = await app(['apply', fileWith('install.yaml', HOURS), '--yes'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('choose a different --name')])
  })

  it('refuses to create a second app from an existing app’s manifest under a new file name', async () => {
    lab().daemon.appsNow = [appWith('shop', [hours])]
    const { code, stderr } = await app(['apply', fileWith('shop-new.yaml', HOURS), '--yes'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('`--name shop` updates that app')])
  })

  it('exits with 1 and prints why the app is pending if Kubernetes has not applied the manifest before the timeout', async () => {
    setNextState('pending', 'failed calling webhook')
    const over = new AbortController()
    const stderr = new Screen()
    const ran = app(['apply', fileWith('shop.yaml', HOURS)], { timeout: over.signal, stderr })
    await expect.poll(() => stderr.text).toContain('not yet')
    over.abort()
    expect((await ran).code).toBe(1)
    expect(stderr.text).toMatch(/has not applied shop within 5 ?m\w*: failed calling webhook/)
  })
})

it.for([
  ['shop-1.5.yaml', 'names a new app "shop", without the version', [], 'shop'],
  ['shop_v2.0.1-rc1.yml', 'ignores the version and updates the existing app "shop"', ['shop'], 'shop'],
  ['shop-1.5.yaml', 'updates an existing app "shop-1-4" despite the new version', ['shop-1-4'], 'shop-1-4'],
  ['shop-1.5.yaml', 'updates the app "shop-1-5" even if "shop" exists too', ['shop', 'shop-1-5'], 'shop-1-5'],
  ['till-2.yaml', 'creates the app "till-2" instead of updating the app "till-1"', ['till-1'], 'till-2'],
] as const)('`app apply %s` %s', ([file, , present, name]) => {
  expect(resolveAppName(file, undefined, present)).toBe(name)
})

describe('the preview of a change to the manifests in the cluster settings', () => {
  const withManifest = (name: string, sha256: string, distribution: 'k3s' | 'k0s'): ClusterSettings => ({
    ...{ ...settings, distribution },
    k3s: { ...defaultKubernetesSettings(), manifests: [{ name, url: null, sha256 }] },
  })
  const old = appWith('shop-1-4', [hours, stock])
  const warnings = (name: string, distribution: 'k3s' | 'k0s'): Promise<string[]> =>
    manifestWarnings(
      withManifest(old.name, old.sha256, distribution),
      withManifest(name, sumOf(HOURS), distribution),
      [{ name, sha256: sumOf(HOURS), text: HOURS }],
      {
        routes: () => ({
          apps: async () => [old],
          hasLeftovers: async () => ({ hasLeftovers: false, isChecked: true }),
          servedKinds: async () => ({ kinds: [] }),
        }),
      } as never,
    ).then((effects) => effects.warnings)

  it('warns that Kubernetes will delete the objects that the new manifest no longer contains', async () => {
    expect(await warnings('shop-1-4', 'k3s')).toEqual([
      'The new manifest of shop-1-4 lacks these objects. Kubernetes deletes them:',
      '  PersistentVolumeClaim shop/stock, with the data on its volume',
    ])
  })

  it('warns that k0s will delete an app’s objects if the app’s manifest is renamed', async () => {
    expect(await warnings('shop-1-5', 'k0s')).toEqual([
      'The manifest shop-1-4 is removed, and k0s deletes its objects:',
      '  PersistentVolumeClaim shop/stock, with the data on its volume',
      '  ConfigMap shop/hours',
      'If shop-1-5 is the next version of shop-1-4, set `name: shop-1-4` in its entry.',
    ])
  })
})
