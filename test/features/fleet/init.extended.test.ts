/** `sites init` writes no secret, and names what it leaves out. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execaSync } from 'execa'
import { expect, it } from 'vitest'
import { chartManifest } from '../../../src/config/manifest/chart-manifest.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { findSecretInManifest, isSecretSetting } from '../../../src/features/fleet/cli/secret-scan.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { exits, prints, setUp } from './fake-fleet.ts'

const PASSWORD = 'correct-horse-42'
const objectOf = (kind: string, fields: string): string =>
  `{apiVersion: v1, kind: ${kind}, metadata: {name: x}, ${fields}}\n`
const podWith = (fields: string): string => objectOf('Pod', `spec: {containers: [{name: x, ${fields}}]}`)

function chartApp(name: string, defaults: string, values: string[]): string {
  const directory = testDirectory()
  putFile(join(directory, 'sign/Chart.yaml'), 'apiVersion: v2\nname: sign\nversion: 1.0.0\n')
  putFile(join(directory, 'sign/values.yaml'), defaults)
  execaSync('tar', ['-czf', 'sign.tgz', 'sign'], { cwd: directory })
  return chartManifest(name, 'shop', { source: readFileSync(join(directory, 'sign.tgz')), values })
}

it.for([
  ['a Secret in a list', objectOf('List', `items: [${objectOf('Secret', 'data: {a: YQ==}')}]`)],
  ['an environment variable', podWith(`env: [{name: PGPASSWORD, value: ${PASSWORD}}]`)],
  ['an argument', podWith(`args: [--password, ${PASSWORD}]`)],
  ['a URL', podWith(`env: [{name: DB, value: "postgres://till:${PASSWORD}@db"}]`)],
  ['a configuration file', objectOf('ConfigMap', `data: {app.ini: "api_key = ${PASSWORD}"}`)],
  ['the values of a HelmChart', objectOf('HelmChart', `spec: {valuesContent: "licence: ${PASSWORD}"}`)],
  ['the single values of a HelmChart', objectOf('HelmChart', `spec: {set: {licence: ${PASSWORD}}}`)],
  ['the values of a k0s Chart', objectOf('Chart', `spec: {values: "licence: ${PASSWORD}"}`)],
  ['binary data', objectOf('ConfigMap', 'binaryData: {till.p12: YQ==}')],
  ['a proxy without a scheme', podWith(`env: [{name: HTTP_PROXY, value: "till:${PASSWORD}@proxy:3128"}]`)],
  ['a comment', `# password: ${PASSWORD}\n${podWith('image: till')}`],
])('a manifest is left out for a secret in %s', ([, text = '']) => {
  expect(findSecretInManifest(text)).toEqual(expect.not.stringContaining(PASSWORD))
  expect(findSecretInManifest(text)).not.toBeNull()
})

it('the environment of k3s is left out for a proxy login without a scheme', () => {
  expect(isSecretSetting('env', { HTTP_PROXY: `till:${PASSWORD}@proxy:3128` })).toBe(true)
  expect(isSecretSetting('env', { HTTP_PROXY: 'proxy:3128' })).toBe(false)
})

it('a manifest that only refers to Secrets is written', () => {
  const container = `{name: x, image: 'till:1@sha256:${'a'.repeat(64)}', env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db-secret, key: password}}}]}`
  const spec = `containers: [${container}], automountServiceAccountToken: false, tolerations: [{key: gpu}], volumes: [{name: tls, secret: {secretName: tls, defaultMode: 256}}]`
  expect(findSecretInManifest(objectOf('Pod', `spec: {${spec}}`))).toBeNull()
})

it('`sites init` leaves out and names the apps and settings with secrets, and applying the folder keeps them', async () => {
  const { b, folder, type } = await setUp()
  const k3s = defaultKubernetesSettings()
  const server = { ...k3s.server, args: ['--disable=traefik'], env: { PGPASSWORD: PASSWORD } }
  const agent = { ...k3s.agent, args: [`--vpn-auth=${PASSWORD}`] }
  const images = [{ name: 'a.tar', url: `https://example.org/a.tar?sig=${PASSWORD}`, sha256: 'a'.repeat(64) }]
  b.settings = { ...b.settings, k3s: { ...k3s, ...b.settings.k3s, server, agent, images } }
  b.setApp('db', objectOf('Secret', `stringData: {a: ${PASSWORD}}`))
  b.setApp('licensed', chartApp('licensed', '', [`licence: ${PASSWORD}`]))
  b.setApp('careless', chartApp('careless', `password: ${PASSWORD}`, []))

  const first = join(folder, 'first')
  const { code, stderr } = await type(['sites', 'init', first])
  expect([code, stderr.match(/(?<=b: the \w+ )\S+(?= is left out)/g)]).toEqual([
    0,
    ['db', 'licensed', 'careless', 'distribution.images', 'distribution.env', 'distribution.agent.args'],
  ])
  expect(readdirSync(first, { recursive: true }).sort()).toEqual(['apps', 'apps/till.yaml', 'fleet.yaml'])
  const fleetFile = readFileSync(join(first, 'fleet.yaml'), 'utf8')
  expect(fleetFile).toContain('--disable=traefik')
  expect(fleetFile + stderr).not.toContain(PASSWORD)
  expect(await type(['sites', 'apply', first, '--dry-run'])).toEqual(prints(0, 'nothing to change'))
})

it('`sites init` writes a chart that has neither values nor secrets', async () => {
  const { b, folder, type } = await setUp()
  b.setApp('sign', chartApp('sign', 'text: Welcome', []))
  await type(['sites', 'init', join(folder, 'first')])
  expect(readdirSync(join(folder, 'first/charts'))).toEqual(['sign.tgz'])
})

it('`sites init` exits with 7 if the folder lacks an offline site, and with 8 if a site refuses the key', async () => {
  const { b, c, folder, type } = await setUp()
  await b.api.close()
  expect(await type(['sites', 'init', join(folder, 'first')])).toEqual(exits(7, 'the folder lacks b'))
  c.settings = { ...c.settings, operators: [] }
  expect(await type(['sites', 'init', join(folder, 'second')])).toEqual(exits(8, 'the folder lacks b, c'))
})
