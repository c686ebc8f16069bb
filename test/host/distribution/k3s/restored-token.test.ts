import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { expect, it, onTestFinished } from 'vitest'
import {
  finishRestore,
  hasFormerToken,
  isRestoreUnfinished,
  recordRestore,
} from '../../../../src/host/distribution/k3s/restored-token.ts'
import type { KubernetesApi, KubernetesNode } from '../../../../src/host/distribution/kubernetes/api.ts'
import { testDirectory } from '../../../directories.ts'
import { answering, apiServer, problem, type Routes } from '../faults.ts'
import { k3sOrder, member, pathsIn, plainNode } from './fixtures.ts'

const nodeAt = (name: string, address: string): KubernetesNode => ({
  ...plainNode(name, false),
  addresses: [{ type: 'InternalIP', address }],
})

it('muster deletes the k3s node password Secrets after restoring a snapshot of the same cluster', async () => {
  const root = mkdtempSync(`${tmpdir()}/muster-former-`)
  onTestFinished(() => rmSync(root, { recursive: true }))
  const paths = pathsIn(root)
  mkdirSync(paths.state)
  const servers = [member('ada', '10.86.0.1'), member('bob', '10.86.0.2')]
  const order = k3sOrder({ secret: new Uint8Array(32), servers })
  await recordRestore(paths, order, null)
  expect([isRestoreUnfinished(paths, order), hasFormerToken(paths, order)]).toEqual([true, false])

  const deleted: string[] = []
  const patched: Record<string, unknown> = {}
  const api = {
    nodes: async () => [nodeAt('ada', '10.86.0.1'), nodeAt('bob', '10.86.0.1'), nodeAt('cyd', '10.86.0.3')],
    delete: async (path: string) => deleted.push(path) > 0,
    async request(_: string, path: string, body: { status: { addresses: unknown } }): Promise<string> {
      patched[path] = body.status.addresses
      return ''
    },
  }
  expect(await finishRestore(order, api as unknown as KubernetesApi, paths)).toBe(true)
  expect(deleted.map((path) => /secrets\/(\w+)/.exec(path)?.[1])).toEqual(['ada', 'bob', 'cyd'])
  expect(patched).toEqual({
    '/api/v1/nodes/bob/status': [{ type: 'InternalIP', address: '10.86.0.2' }],
    '/api/v1/nodes/cyd/status': null,
  })
  expect(isRestoreUnfinished(paths, order)).toBe(false)
})

it('the token of a restored backup is remembered until its rotation has succeeded', async () => {
  const paths = pathsIn(testDirectory())
  mkdirSync(paths.state)
  const order = k3sOrder()
  await recordRestore(paths, order, 'of-the-backup')
  const routes: Routes = {
    'GET /api/v1/nodes': { items: [] },
    'GET /v1-k3s/server-bootstrap': 401,
    'PUT /v1-k3s/token': 503,
  }
  const { api } = await apiServer(answering(routes))

  await expect(finishRestore(order, api, paths)).rejects.toMatchObject(problem('k3s.token-not-rotated'))
  expect(hasFormerToken(paths, order)).toBe(true)

  routes['PUT /v1-k3s/token'] = 200
  expect([await finishRestore(order, api, paths), hasFormerToken(paths, order)]).toEqual([false, false])
})
