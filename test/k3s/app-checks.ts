/** Tests of `muster app` on real daemons, shared by k3s and k0s. */
import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import * as z from 'zod'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { logged, untilSeen } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { TIMEOUT_MS } from './machines.ts'

export interface AppCluster {
  readonly server: LabHost
  /** The server, plus an agent if the tested distribution can run a kubelet on this host. */
  readonly members: readonly LabHost[]
  /** Calls Kubernetes as its administrator. */
  call(
    method: string,
    path: string,
    body?: object,
  ): Promise<{ readonly status: number; readonly text: string }>
  /** Writes a file that all machines can read, and returns its path on the machines. */
  share(name: string, text: string): string
}

export const map = (name: string, namespace = 'default', open = '9-18'): string =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}, namespace: ${namespace}}\ndata: {open: "${open}"}\n`
const CLAIM = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: stock, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`
const deployment = (label: string): string => `apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: default}
spec:
  replicas: 0
  selector: {matchLabels: {app: till}}
  template: {metadata: {labels: {app: ${label}}}, spec: {containers: [{name: till, image: till}]}}
`
const joined = (...documents: string[]): string => documents.join('---\n')
const MAPS = '/api/v1/namespaces/default/configmaps'
const STOCK = '/api/v1/namespaces/default/persistentvolumeclaims/stock'
const TILL = '/apis/apps/v1/namespaces/default/deployments/till'

export const WEB_PAGE = '<!DOCTYPE html>\n<html><body>Sign in</body></html>\n'
export const sha256Of = (text: string): string => createHash('sha256').update(text).digest('hex')

export function appChecks(of: () => AppCluster): void {
  const app = (...words: string[]): Promise<ExecResult> =>
    of().server.muster(['app', ...words], { timeoutMs: TIMEOUT_MS })
  const apply = (file: string, text: string, ...more: string[]): Promise<ExecResult> =>
    app('apply', of().share(file, text), ...more)
  const exists = async (path: string): Promise<boolean> => {
    const { status, text } = await of().call('GET', path)
    return status === 200 && !text.includes('"deletionTimestamp"')
  }
  const untilProblem = (name: string, words: string | null): Promise<unknown> =>
    untilSeen(of().members, `${name} has ${words ?? 'no problem'} on every machine`, async () => {
      const all = await Promise.all(of().members.map((host) => host.status()))
      if (all.includes(null)) return false
      const shown = all.map((status) => status?.problems.find(({ code }) => code === `app.refused.${name}`))
      return shown.every((problem) =>
        words === null ? problem === undefined : problem?.message.includes(words),
      )
    })

  it('`app apply` creates an app’s objects, and requires confirmation for an update that would delete a PersistentVolumeClaim', async () => {
    await succeeded(apply('shop-1.4.yaml', joined(map('hours'), CLAIM)))
    expect([await exists(`${MAPS}/hours`), await exists(STOCK)]).toEqual([true, true])

    const unconfirmed = await apply('shop-1.5.yaml', map('hours', 'default', '8-20'))
    expect(unconfirmed.exitCode).toBe(2)
    expect(unconfirmed.stderr).toContain('PersistentVolumeClaim default/stock, with the data on its volume')
    expect(await exists(STOCK)).toBe(true)

    await succeeded(apply('shop-1.5.yaml', map('hours', 'default', '8-20'), '--yes'))
    expect((await of().call('GET', `${MAPS}/hours`)).text).toContain('"open":"8-20"')
    await untilSeen([of().server], 'the claim is deleted', async () => !(await exists(STOCK)))
    for (const host of of().members)
      await untilSeen([host], 'it lists shop', async () =>
        /^shop +applied /m.test((await host.muster(['app', 'list'])).stdout),
      )
    expect(logged(of().server, 'datastore.ending')).toEqual([])
    expect((await of().server.status())?.rollout).toBeNull()
  })

  it('if Kubernetes rejects a manifest, `app apply` fails and every machine reports a problem until a valid manifest is applied', async () => {
    const refused = await apply('shop.yaml', joined(map('hours', 'default', '0-24'), deployment('typo')))
    expect(refused.exitCode).toBe(1)
    expect(refused.stderr).toMatch(
      /refuses shop: Deployment default\/till: .*`selector` does not match template/,
    )
    await untilProblem('shop', '`selector` does not match')

    await succeeded(apply('shop.yaml', map('hours', 'default', '8-20'), '--yes'))
    expect((await of().call('GET', `${MAPS}/hours`)).text).toContain('"open":"8-20"')
    await untilProblem('shop', null)
  })

  it('if one of an app’s objects is deleted, `app list` shows the app as incomplete on every member, and `app apply` recreates the object', async () => {
    await succeeded(apply('menu.yaml', map('menu')))
    await of().call('DELETE', `${MAPS}/menu`)
    for (const host of of().members)
      await untilSeen([host], 'menu is incomplete', async () =>
        /^menu +incomplete .* lacks ConfigMap default\/menu/m.test(
          (await host.muster(['app', 'list'])).stdout,
        ),
      )
    const { stdout } = await succeeded(apply('menu.yaml', map('menu')))
    expect(stdout).toBe('menu is applied, and got back ConfigMap default/menu')
    expect(await exists(`${MAPS}/menu`)).toBe(true)
  })

  it('a manifest is applied automatically once its missing namespace exists', async () => {
    const refused = await apply('late.yaml', map('late', 'later'))
    expect([refused.exitCode, refused.stderr]).toEqual([
      1,
      expect.stringContaining('namespaces "later" not found'),
    ])
    await untilProblem('late', 'not found')
    const created = await of().call('POST', '/api/v1/namespaces', { metadata: { name: 'later' } })
    expect(created.status, created.text).toBe(201)
    await untilProblem('late', null)
    expect(await exists('/api/v1/namespaces/later/configmaps/late')).toBe(true)
  })

  it('`app apply` succeeds if a manifest lists a Namespace after the objects in it', async () => {
    await succeeded(
      apply(
        'back.yaml',
        joined(map('first', 'back'), 'apiVersion: v1\nkind: Namespace\nmetadata: {name: back}\n'),
      ),
    )
    expect(await exists('/api/v1/namespaces/back/configmaps/first')).toBe(true)
  })

  it('removing an app deletes its objects, even if its manifest was only partly applied', async () => {
    const secret =
      'apiVersion: v1\nkind: Secret\nmetadata: {name: key, namespace: default}\ndata: {key: "sesame!"}\n'
    const refused = await apply('till.yaml', joined(deployment('till'), secret))
    expect([refused.exitCode, refused.stderr]).toEqual([1, expect.stringContaining('illegal base64')])
    expect(await exists(TILL)).toBe(true)
    expect(JSON.stringify(await of().server.status())).not.toContain('sesame')

    const { stderr } = await succeeded(app('remove', 'till', '--yes'))
    expect(stderr).toContain('  Deployment default/till\n')
    expect(await exists(TILL)).toBe(false)
    await untilProblem('till', null)
    const { apps } = z
      .object({ apps: z.array(z.object({ name: z.string() })) })
      .parse(JSON.parse((await succeeded(app('list', '--json'))).stdout))
    expect(apps.map(({ name }) => name)).not.toContain('till')
    expect((await succeeded(apply('till.yaml', map('till'), '--dry-run'))).stdout).not.toContain(
      'earlier app',
    )
  })

  it('`app show` and `app rollback` accept an earlier version from the app’s history, even after the app was removed', async () => {
    const open = async (): Promise<string> =>
      JSON.parse((await of().call('GET', `${MAPS}/sign`)).text).data.open
    const changes = async (hours: string): Promise<boolean> =>
      JSON.parse((await succeeded(apply('sign.yaml', map('sign', 'default', hours), '--json'))).stdout)
        .changed
    expect([await changes('1-2'), await changes('3-4'), await changes('3-4')]).toEqual([true, true, false])
    await succeeded(app('rollback', 'sign'))
    expect(await open()).toBe('1-2')
    expect((await succeeded(app('history', 'sign'))).stdout).toMatch(
      /^3 \(current\) .*root@.*rollback to version 1/m,
    )
    await succeeded(app('remove', 'sign', '--yes'))
    expect(`${(await succeeded(app('show', 'sign', '--revision', '2'))).stdout}\n`).toBe(
      map('sign', 'default', '3-4'),
    )
    expect((await app('rollback', 'sign', '--to', '9')).stderr).toContain('has no version 9')
    await succeeded(app('rollback', 'sign', '--to', '2'))
    expect(await open()).toBe('3-4')
  })

  it('an HTML page that is configured as a manifest is reported as a problem', async () => {
    const { server } = of()
    const curl = [
      'curl',
      '-sf',
      '--unix-socket',
      '/run/muster.sock',
      '--json',
      '@-',
      'http://muster/v1/manifests',
    ]
    await succeeded(server.exec(curl, { input: JSON.stringify({ name: 'page', text: WEB_PAGE }) }))
    const item = `{name: page, url: "http://127.0.0.1:9/page.yaml", checksum: "${sha256Of(WEB_PAGE)}"}`
    await succeeded(server.muster(['config', 'add', '--yes', 'distribution.manifests', item]))
    await untilProblem('page', 'it is not a manifest')
    await succeeded(app('remove', 'page', '--yes'))
    await untilProblem('page', null)
  })

  it('a local volume without a backup is reported by `status` on every member, and by `node remove` for the volume’s machine', async () => {
    const { server, members, call } = of()
    const created = await call(
      'POST',
      '/api/v1/persistentvolumes',
      localVolume('notes', server.name, 'default'),
    )
    expect(created.status, created.text).toBe(201)
    for (const member of members) {
      const status = async () => (await member.muster(['status'])).stdout
      await expect
        .poll(status, { timeout: TIMEOUT_MS, interval: 2_000 })
        .toMatch(/not in the backup +1 volume/)
      // The only server cannot be removed.
      const { exitCode, stderr } = await member.muster(['node', 'remove', server.name, '--yes'])
      expect([exitCode, stderr]).toEqual([1, expect.stringContaining('/storage/pvc-1_default_notes')])
    }
  })
}
