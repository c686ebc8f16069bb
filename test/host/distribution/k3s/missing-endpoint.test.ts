/** Tests a server whose muster has restarted without its `external_db_file`. */
import { readFileSync } from 'node:fs'
import { beforeEach, expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { directoriesIn, k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

const DATABASE = 'postgres://db/k3s'
const root = useEmptyDirectory()
const order = k3sOrder({ settings: { ...defaultKubernetesSettings(), external: true } })
const context = { machine: MACHINE, target: null, version: null }
const refusal = { problem: { code: 'k3s.no-endpoint' } }
const distroWith = (url: string | null) => k3sDistro({ ...directoriesIn(root), externalDatastore: () => url })

beforeEach(() => distroWith(DATABASE).writeFiles(order, context))

it('the missing URL is no reason to restart k3s in a rollout', () => {
  expect(distroWith(null).restartFingerprint(order, context)).toBe(
    distroWith(DATABASE).restartFingerprint(order, context),
  )
})

it('a rollout restarts k3s with the new settings and the previous URL', async () => {
  const renamed = { ...order, self: { ...order.self, name: 'renamed' } }
  await distroWith(null).check(renamed, MACHINE)
  await distroWith(null).writeFiles(renamed, context)
  const config = readFileSync(pathsIn(root).config, 'utf8')
  expect(config).toContain('node-name: renamed')
  expect(config).toContain(`datastore-endpoint: ${DATABASE}`)
})

it('a server does not join with the URL of an earlier cluster', async () => {
  await expect(distroWith(null).check({ ...order, action: 'join' }, MACHINE)).rejects.toMatchObject(refusal)
})

it('a server does not start with the URL in a config.yaml that muster has not written', async () => {
  putFile(pathsIn(root).config, `datastore-endpoint: ${DATABASE}\n`)
  await expect(distroWith(null).check(order, MACHINE)).rejects.toMatchObject(refusal)
})
