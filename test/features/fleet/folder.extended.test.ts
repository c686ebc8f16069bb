/** What a fleet folder can say, and what its dry run shows. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parse } from 'yaml'
import { readContexts } from '../../../src/cli/sites/contexts-file.ts'
import { WrittenYaml } from '../../../src/config/reading/written-yaml.ts'
import { readFleetFolder } from '../../../src/features/fleet/cli/folder.ts'
import { documentOf, Screen } from '../../cli/run.ts'
import { putFile } from '../../directories.ts'
import { APP, commandsOf, exits, FLEET, setUp } from './fake-fleet.ts'

const configMap = (name: string): string => APP.replace('till', `'${name}'`)
const secret = (password: string): string =>
  `---\napiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {pin: ${password}}\n`

it('a dry run names the workloads that read a changed value, and what happens to them', async () => {
  const { a, write, apply } = await setUp()
  const reader = (kind: 'Deployment' | 'StatefulSet' | 'Pod', name: string, key: string) => ({
    kind,
    namespace: 'default',
    name,
    reads: [{ id: 'ConfigMap default/till', key }],
    isManual: kind !== 'Deployment',
  })
  a.readers = [
    reader('Deployment', 'web', 'price'),
    reader('Deployment', 'printer', 'paper'),
    reader('StatefulSet', 'db', 'price'),
    reader('Pod', 'probe', 'price'),
  ]
  write('till.yaml', `${APP}data: {price: '2'}\n`)

  expect((await apply('--dry-run')).stdout.match(/\w+ \S+ reads the changed .*/g)).toEqual([
    'Deployment default/web reads the changed ConfigMap default/till: its pods restart',
    expect.stringMatching(/^StatefulSet default\/db .* until you delete them$/),
    expect.stringMatching(/^Pod default\/probe .* it has no controller/),
  ])
})

it('a dry run names drift, a replaced hot fix, other apps and contexts in no wave, and --diff shows changed lines without secrets', async () => {
  const { a, b, write, apply } = await setUp()
  a.setApp('till', `${APP}data: {price: '1', db_password: hunter2}\n${secret('first')}`)
  a.setApp('kiosk', configMap('kiosk'))
  const wanted = `${APP}data: {price: '2', db_password: hunter3}\n${secret('second')}`
  write('till.yaml', wanted)
  b.setApp('till', wanted)
  b.drift = [
    {
      app: 'till',
      object: { group: '', kind: 'ConfigMap', namespace: null, name: 'till' },
      fields: ['data.price'],
    },
  ]
  const { code, stdout } = await apply('--dry-run --diff')
  expect(code).toBe(4)
  expect(stdout).toMatch(
    /a: it replaces version 1 by anna: hot fix\n.*~ ConfigMap till\n.*- data.price: 1\n.*\+ data.price: 2/,
  )
  expect(stdout).toContain('~ stringData.pin: [secret]')
  expect(stdout).not.toMatch(/hunter|first|second/)
  expect(stdout).toContain('a: apps that the folder does not name: kiosk')
  expect(stdout).toMatch(/1 differs\n {2}b: ConfigMap till was changed with kubectl.*: data.price/)
  expect(stdout).toContain('in no wave: c')

  const revealed = await apply('--dry-run --show-secrets')
  expect(revealed.stdout).toMatch(/\+ data.db_password: hunter3\n.*- stringData.pin: first/s)
})

it('a dry run shows the differences of a site that refuses them, and names the keys that the settings ignore', async () => {
  const { b, write, apply } = await setUp()
  write('common.yaml', `muster:\n  replace_after: 1h\n  operators: [${b.id}]\n  backups: {keep: 3}`)
  expect(await apply('--dry-run')).toEqual({
    code: 1,
    stdout: expect.stringMatching(/a: replace_after: .* 3600s/),
    stderr: expect.stringMatching(/common.yaml:4: muster.backups.keep is ignored.*add --remove-own-key/s),
  })
})

it('`sites apply` refuses a renamed app whose old name stays at the site, and retires an app with a volume only with --delete-volumes', async () => {
  const { a, write, apply } = await setUp()
  write('fleet.yaml', FLEET.replace('till:', 'pos:'))
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'add `retire: [OLD-NAME]`'), ''])
  a.setApp('db', configMap('db').replace('ConfigMap', 'PersistentVolumeClaim'))
  write('fleet.yaml', `${FLEET}retire: [db]`)
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'add --delete-volumes'), ''])
  expect(await apply('--yes --delete-volumes')).toEqual(exits(0))
  expect(a.settings.k3s?.manifests).toMatchObject([{ name: 'till' }])
})

it('`sites apply` does not retire an app that still owns an object of one of the folder’s apps', async () => {
  const { a, write, apply } = await setUp()
  a.setApp('former', configMap('till'))
  write('fleet.yaml', `${FLEET}retire: [former]`)
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'which the folder’s apps need'), ''])
})

it('groups and patterns give sites their inline settings and apps, in the order of the file', async () => {
  const { a, b, c, write, apply } = await setUp()
  for (const name of ['sign', '2048']) write(`${name}.yaml`, configMap(name))
  write(
    'fleet.yaml',
    `groups: {north: [a, b]}
waves: [{name: all, sites: '*'}, {name: last, sites: a}]
soak: 400ms
settings: [common.yaml, {replace_after: 1h}]
apps: {till: {source: till.yaml}, sign: {source: sign.yaml}, 2048: {source: 2048.yaml}}
sites:
  b: {settings: {replace_after: 3h}, apps: {sign: none}}
  north: {settings: {replace_after: 2h}}
`.replaceAll('\n', '\r\n'),
  )
  expect(documentOf(await apply('--yes --json'))).toMatchObject({
    sites: [{ name: 'b' }, { name: 'c' }, { name: 'a' }],
  })
  expect([a, b, c].map(({ settings }) => settings.replaceAfterMs / 3_600_000)).toEqual([2, 3, 1])
  expect([a, b].map(({ settings }) => settings.k3s?.manifests?.map(({ name }) => name))).toEqual([
    ['till', 'sign', '2048'],
    ['till', '2048'],
  ])
})

it('a hint from `app apply` names the key of fleet.yaml instead of the flag', async () => {
  const { write, apply } = await setUp()
  write('till.yaml', APP.replace('name: till', 'name: till, namespace: cafe'))
  write('fleet.yaml', FLEET.replace('till.yaml', 'till.yaml, namespace: shop'))
  expect(await apply()).toEqual(exits(2, 'does not match `namespace: shop`\n  hint: omit `namespace`, or'))
})

it('inline values keep their spelling and their quotes, also through aliases and merge keys', () => {
  const text = "base: &base {tag: 1.10, on: yes, zip: '012'}\nvalues:\n  <<: *base\n  text: a, b\n  empty:\n"
  expect(new WrittenYaml(text).textAt(['values'])).toBe(
    '{"tag": 1.10, "on": yes, "zip": "012", "text": "a, b", "empty": null}',
  )
})

it('a shared bucket gets a prefix for each site, and two sites cannot have the same URL', async () => {
  const { folder, write, apply } = await setUp()
  const env = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'secret' }
  const fleet = `${FLEET.replace('[b]', '[b, c]')}bucket: {url: 'https://s3.example.org/backups/'}\n`
  write('fleet.yaml', `${fleet}sites: {b: {bucket: {url: 'https://s3.example.org/own'}}, c: {bucket: none}}`)
  const context = { io: { env }, printNote: () => undefined } as unknown as Parameters<
    typeof readFleetFolder
  >[2]
  const { waves } = await readFleetFolder(folder, readContexts(join(folder, 'contexts.yaml')), context)
  expect(waves.flatMap(({ sites }) => sites.map(({ bucket }) => bucket?.url ?? bucket))).toEqual([
    'https://s3.example.org/backups/a',
    'https://s3.example.org/own',
    null,
  ])
  write('fleet.yaml', `${fleet}sites: {b: {bucket: {url: 'https://s3.example.org/backups/a'}}}`)
  expect(await apply('--dry-run', new Screen(), env)).toEqual(exits(2, 'b and a have the same url'))
})

it('`sites init` writes a folder whose dry run shows no change, and the output of `config print` works as a settings file', async () => {
  const { a, b, c, key, folder, type, write, apply } = await setUp()
  for (const site of [a, b]) site.settings = { ...site.settings, maxNodes: 20 }
  b.settings = { ...b.settings, address: '192.168.3.50', admission: 'approve' }
  b.setApp('till', `${APP}data: {}\n`)
  b.setApp('kiosk', configMap('kiosk'))
  c.network = 'depot'
  const first = join(folder, 'first')
  expect(await type(['sites', 'init', first])).toEqual(exits(0))
  const { settings, sites } = parse(readFileSync(join(first, 'fleet.yaml'), 'utf8'))
  expect(settings).toEqual({ operators: [key.id], max_nodes: 20, volume_backups: 'never' })
  expect(sites).toEqual({
    b: {
      settings: { address: '192.168.3.50', admission: 'approve' },
      apps: { till: expect.anything(), kiosk: expect.anything() },
    },
    c: { network: 'depot', settings: { max_nodes: c.settings.maxNodes } },
  })
  expect(await type(['sites', 'apply', first, '--dry-run'])).toEqual({
    code: 0,
    stdout: 'wave pilot: 1 current\nwave rest: 2 current\n3 current; nothing to change\n',
    stderr: '',
  })
  expect(await type(['sites', 'init', first])).toEqual(exits(2, 'is not empty'))

  write('common.yaml', (await type(['--cluster', 'a', 'config', 'print'])).stdout)
  expect([await apply('--yes --only a'), commandsOf(a)]).toEqual([
    exits(0, 'list the manifests under `apps`'),
    '',
  ])
})

it('a chart’s name is not taken for a folder, and a site’s own path does not inherit the repository', async () => {
  const { folder, write, apply } = await setUp()
  const sign = 'sign: {source: sign, repo: "https://charts.example", version: 1.0.0}'
  putFile(join(folder, 'sign/map.yaml'), configMap('sign'))
  write('fleet.yaml', `${FLEET}  ${sign}\n`)
  expect(await apply('--dry-run', undefined, { PATH: folder })).toEqual(exits(2, 'needs Helm to pull'))
  write('fleet.yaml', `${FLEET}  ${sign}\nsites:\n  a: &own {apps: {sign: {source: ./sign}}}\n  b: *own\n`)
  expect((await apply('--dry-run', undefined, { PATH: folder })).stdout).toContain(
    'sign would be added: 1 object',
  )
})
