/** Applies files that the real sops and age have encrypted, with the real Helm and kustomize. */
import { execFileSync } from 'node:child_process'
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { chartOfManifest } from '../../../src/config/manifest/chart-manifest.ts'
import { parseManifestValues } from '../../../src/config/manifest/read-manifest.ts'
import { readConfig } from '../../../src/config.ts'
import { CHART_ROUTES } from '../../../src/features/apps/api.ts'
import type { ReleaseReport } from '../../../src/features/apps/app-report.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CliRunOptions, run } from '../../cli/run.ts'
import { errorsOf, read, TOKEN } from '../../config/config-files.ts'
import { putFile } from '../../directories.ts'
import { leaveOut } from '../../left-out.ts'
import { FLEET, setUp } from '../fleet/fake-fleet.ts'

const TOOLS = process.env.APP_TOOLS ?? ''
const PASSWORD = 'olives-4711'
const OBJECT = {
  apiVersion: 'v1',
  kind: 'Secret',
  metadata: { name: 'db' },
  stringData: { password: PASSWORD },
}
const SECRET = `apiVersion: v1\nkind: Secret\nmetadata:\n  name: db\nstringData:\n  password: ${PASSWORD}\n`
const MAP = 'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: menu\ndata:\n  soup: lentil\n'
const WAITING = expect.stringMatching(/^(Waiting .*\n)?$/)
const ONLY_DATA = '--encrypted-regex=^(data|stringData)$'

function encryptedFiles(): void {
  const lab = useDaemon()
  let recipient = ''
  let release: ReleaseReport
  const path = (name: string): string => join(lab().directory, name)
  const file = (name: string, content: string | Buffer): string => putFile(path(name), content)
  const tool = (name: string, args: string[]): string =>
    execFileSync(join(TOOLS, name), args, { encoding: 'utf8', stdio: 'pipe' })
  const encrypt = (name: string, text: string, ...flags: string[]): string =>
    tool('sops', ['--encrypt', `--age=${recipient}`, ...flags, file(`plain/${name}`, text)])
  const muster = (words: string[], { env, ...options }: CliRunOptions = {}) =>
    run([...words, '--socket', lab().socket], {
      ...options,
      env: { PATH: TOOLS, HOME: path('home'), SOPS_AGE_KEY_FILE: path('key.txt'), ...env },
    })
  const apply = (words: string[], options?: CliRunOptions) =>
    muster(['app', 'apply', '--name', 'till', ...words], options)
  const sent = (): string => lab().daemon.receivedManifests.at(-1)?.text ?? ''
  const chart = (template: string): string => {
    file('till/Chart.yaml', 'apiVersion: v2\nname: till\nversion: 1.5.0\n')
    file('till/templates/db.yaml', template)
    return path('till')
  }

  beforeEach(async () => {
    tool('age-keygen', ['-o', path('key.txt')])
    recipient = /age1\w+/.exec(readFileSync(path('key.txt'), 'utf8'))?.[0] ?? ''
    release = {
      isSupported: true,
      isNameTaken: false,
      isPolicyOverridden: false,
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
    }
    const { daemon } = lab()
    const others = daemon.featureRoutes()
    daemon.featureRoutes = () => [...others, ...bindRoutes(CHART_ROUTES, { release: async () => release })]
    daemon.onOrder = () => {
      daemon.appsNow = [
        { name: 'till', sha256: sha256Hex(sent()), state: 'applied', reason: null, objects: [] },
      ]
      release = { ...release, values: [...(chartOfManifest('till', sent())?.values ?? [])] }
    }
    const settings = read([file('muster.yaml', `muster: {token: ${TOKEN}}`)]).settings.cluster
    daemon.planSettings = { index: 4, settings }
    await lab().start()
  })

  it.for<[string, () => string | Buffer]>([
    ['YAML with encrypted data', () => encrypt('a.yaml', SECRET, ONLY_DATA)],
    [
      'YAML with encrypted comments and empty documents',
      () => encrypt('a.yaml', `# db\n${SECRET}---\n# old\n`),
    ],
    ['JSON', () => encrypt('a.json', JSON.stringify(OBJECT))],
    ['the binary format', () => encrypt('a.bin', SECRET)],
    [
      'UTF-16 with CRLF',
      () => Buffer.from(`\uFEFF${encrypt('a.yaml', SECRET)}`.replaceAll('\n', '\r\n'), 'utf16le'),
    ],
  ])('`app apply` decrypts a Secret in %s, and does not print it', async ([, content]) => {
    const result = await apply([file('secret.yaml', content())])
    expect(result).toEqual({ code: 0, stdout: 'till is applied: 1 object\n', stderr: WAITING })
    expect(parseManifestValues(sent())).toEqual([OBJECT])
  })

  it('`app apply -` decrypts concatenated files, and warns about a decrypted ConfigMap', async () => {
    const plain = MAP.replace('menu', 'drinks').replace('lentil', 'tea')
    const stdin = [encrypt('a.yaml', `${SECRET}---\n${MAP}`, ONLY_DATA), plain, encrypt('b.yaml', SECRET)]
    const { stderr } = await apply(['-'], { stdin: stdin.join('---\n') })
    expect(parseManifestValues(sent())).toEqual([
      OBJECT,
      ...parseManifestValues(MAP),
      ...parseManifestValues(plain),
      OBJECT,
    ])
    expect(stderr).toContain('has decrypted values in ConfigMap menu, which read-only keys can read')
  })

  it('`app apply` decrypts the files of a folder, and skips its .sops.yaml', async () => {
    file('app/.sops.yaml', `creation_rules: [{age: ${recipient}}]`)
    file('app/secret.yaml', encrypt('a.yaml', SECRET, ONLY_DATA))
    await apply([path('app')])
    expect(parseManifestValues(sent())).toEqual([OBJECT])
  })

  it('`app apply` decrypts a kustomization’s resources, and the dotenv and INI files of its secretGenerator', async () => {
    file('app/secret.yaml', encrypt('a.yaml', SECRET, ONLY_DATA))
    file('app/db.env', encrypt('a.env', `PASSWORD=${PASSWORD}\nEMPTY=\n`))
    file('app/db.ini', encrypt('a.ini', `[db]\npassword = ${PASSWORD}\n`))
    file(
      'app/kustomization.yaml',
      'namespace: shop\nresources: [secret.yaml]\nsecretGenerator: [{name: env, envs: [db.env], files: [db.ini]}]',
    )
    expect(await apply([path('app')])).toMatchObject({ code: 0, stderr: WAITING })
    const data = { PASSWORD: btoa(PASSWORD), EMPTY: '', 'db.ini': btoa(`[db]\npassword = ${PASSWORD}\n`) }
    expect(parseManifestValues(sent())).toEqual([
      { ...OBJECT, metadata: { name: 'db', namespace: 'shop' } },
      expect.objectContaining({ data }),
    ])
  })

  it('`app apply` leaves a SopsSecret encrypted, because an operator in the cluster decrypts it', async () => {
    const text = encrypt('a.yaml', SECRET.replace('kind: Secret', 'kind: SopsSecret'), ONLY_DATA)
    await apply([file('secret.yaml', text)])
    expect(sent()).toBe(text)
  })

  it.for<[string, string, Record<string, string>, (text: string) => string]>([
    ['sops is missing', 'sops is not on the PATH', { PATH: '/nonexistent' }, (text) => text],
    ['the key is missing', 'sops has no key that decrypts it', { SOPS_AGE_KEY_FILE: '' }, (text) => text],
    ['the file was edited', 'was changed after it was encrypted', {}, (text) => text.replace('db', 'bd')],
    [
      'the `sops:` block was removed',
      'still encrypted with SOPS',
      {},
      (text) => text.split('sops:')[0] ?? '',
    ],
  ])('`app apply` changes nothing if %s, and prints "%s"', async ([, message, env, edit]) => {
    const secret = file('secret.yaml', edit(encrypt('a.yaml', SECRET, ONLY_DATA)))
    expect(await apply([secret], { env })).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(message),
    })
    expect([lab().daemon.receivedManifests, lab().daemon.orders]).toEqual([[], []])
  })

  it('`app apply` names age as the reason for refusing a file that age has encrypted', async () => {
    tool('age', ['-r', recipient, '-o', path('secret.yaml'), file('plain.yaml', SECRET)])
    expect((await apply([path('secret.yaml')])).stderr).toContain('is encrypted with age')
  })

  it('`app apply` previews a chart with decrypted values that are in no temporary file', async () => {
    const spy = `#!/bin/sh\n/bin/grep -rl ${PASSWORD} "$TMPDIR" >>${path('found')}\nexec ${TOOLS}/helm "$@"\n`
    putFile(path('bin/helm'), spy, 0o755)
    symlinkSync(join(TOOLS, 'sops'), path('bin/sops'))
    const folder = chart(SECRET.replace('name: db', 'name: db-{{ len .Values.db }}'))
    const values = file('till/secrets.yaml', encrypt('v.yaml', `db: ${PASSWORD}\n`))
    const { stdout } = await apply([folder, '-f', values, '--json'], { env: { PATH: path('bin') } })
    expect(JSON.parse(stdout).added).toMatchObject([{ name: `db-${PASSWORD.length}` }])
    expect(chartOfManifest('till', sent())?.values).toEqual([expect.stringContaining(`db: ${PASSWORD}\n`)])
    expect(readFileSync(path('found'), 'utf8')).toBe('')
  })

  it('`app apply` redacts decrypted values in the errors of Helm, also if an earlier command decrypted them', async () => {
    release = { ...release, isDeployed: false, error: `hook failed: ${PASSWORD} is too short` }
    const first = await apply([chart(MAP), '-f', file('v.yaml', encrypt('v.yaml', `db: ${PASSWORD}\n`))])
    expect(first.stderr).toContain('hook failed: [secret] is too short')
    const preview = await apply([chart('{{ fail (printf "%s is weak" .Values.db) }}'), '--dry-run'])
    expect(preview.stderr).toContain('[secret] is weak')
  })

  it.for(['values.yaml', 'templates/secret.yaml'])(
    '`app apply` refuses a chart whose own %s is encrypted',
    async (name) => {
      file(`till/${name}`, encrypt('a.yaml', SECRET, ONLY_DATA))
      expect((await apply([chart(MAP)])).stderr).toContain('does not decrypt a chart’s own files')
      expect(lab().daemon.receivedManifests).toEqual([])
    },
  )

  it('`config apply` decrypts the settings and their manifests, and redacts them in the preview', async () => {
    file('secret.yaml', encrypt('a.yaml', SECRET, ONLY_DATA))
    const text = `muster: {distribution: {env: {WORD: ${PASSWORD}}, manifests: [{file: secret.yaml}]}}`
    const settings = file('site.yaml', encrypt('s.yaml', text, '--encrypted-regex=^env$'))
    const preview = await muster(['config', 'apply', settings, '--dry-run', '--json'])
    expect(preview.stdout).toContain('[secret]')
    expect(preview.stdout + preview.stderr).not.toContain(PASSWORD)
    expect(preview.stderr).toContain('read-only keys can read the cluster’s settings')
    await muster(['config', 'apply', settings, '--yes'])
    expect(parseManifestValues(sent())).toEqual([OBJECT])
  })

  it('`config apply` does not quote a decrypted value that is invalid', async () => {
    const settings = file('site.yaml', encrypt('s.yaml', `muster: {address: ${PASSWORD}}`))
    const { code, stderr } = await muster(['config', 'apply', settings, '--yes'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('muster.address')])
    expect(stderr).not.toContain(PASSWORD)
  })

  it('`sites apply` decrypts apps and settings, hides them in its preview, and changes nothing without the key', async () => {
    const fleet = await setUp()
    const env = { PATH: TOOLS, HOME: path('home'), SOPS_AGE_KEY_FILE: path('key.txt') }
    const text = `${SECRET}---\n${MAP.replace('lentil', PASSWORD)}`
    fleet.write('fleet.yaml', `${FLEET}  db: {source: db.yaml}\n`)
    fleet.write('db.yaml', encrypt('a.yaml', text, ONLY_DATA))
    fleet.write('common.yaml', encrypt('s.yaml', 'muster: {volume_backups: never, replace_after: 7200s}'))
    const refused = await fleet.apply('--yes', undefined, { ...env, SOPS_AGE_KEY_FILE: '' })
    expect([refused.stderr, fleet.a.commands]).toEqual([expect.stringContaining('sops has no key'), []])
    const preview = await fleet.apply('--dry-run --diff', undefined, env)
    expect(preview.stdout).toContain('data.soup: [secret]')
    expect(preview.stdout + preview.stderr).not.toMatch(new RegExp(`${PASSWORD}|7200s`))
    expect(await fleet.apply('--yes', undefined, env)).toMatchObject({ code: 0 })
    expect(fleet.b.settings.replaceAfterMs).toBe(7_200_000)
    const manifest = fleet.b.settings.k3s?.manifests?.find(({ name }) => name === 'db')
    expect(manifest?.sha256).toBe(sha256Hex(text.replace(/^ {2}/gm, '    ')))
  })

  it('a machine starts although an unused encrypted manifest lies in /etc/muster', () => {
    file('etc/muster/secret.yaml', encrypt('a.yaml', SECRET, ONLY_DATA))
    const config = file('etc/muster/muster.yaml', `muster: {token: ${TOKEN}}`)
    expect(readConfig({ files: [], env: {}, flags: {}, root: lab().directory }).sources).toEqual([config])
  })

  it('a machine’s configuration refuses an encrypted manifest', () => {
    file('etc/secret.yaml', encrypt('a.yaml', SECRET, ONLY_DATA))
    const config = file(
      'etc/m.yaml',
      `muster: {token: ${TOKEN}, distribution: {manifests: [{file: secret.yaml}]}}`,
    )
    expect(errorsOf([config])).toMatchObject([{ message: expect.stringContaining('is encrypted with SOPS') }])
  })
}

if (TOOLS === '') leaveOut('encrypted files', 'APP_TOOLS')
else describe('with encrypted files,', encryptedFiles)
