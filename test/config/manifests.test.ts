import { createHash } from 'node:crypto'
import { afterAll, describe, expect, it } from 'vitest'
import { applyEdits, formatClusterSettings } from '../../src/config/cluster/cluster-edits.ts'
import { errorsOf, makeFiles, read, short, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const HASH = 'a'.repeat(64)
const SHOP = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n'
const sha256Of = (text: string): string => createHash('sha256').update(text).digest('hex')

const write = (list: string, kind = 'k3s'): string =>
  files.write(
    'muster.yaml',
    `muster:\n  token: ${TOKEN}\n  distribution:\n    kind: ${kind}\n    manifests: ${list}\n`,
  )
const configOf = (list: string, kind?: string) => read([write(list, kind)])
const manifestsOf = (list: string, kind?: string) => configOf(list, kind).settings.cluster.k3s?.manifests
const errorsIn = (list: string) => errorsOf([write(list)]).map(short)

describe('the `distribution.manifests` setting', () => {
  it('accepts a manifest as a URL, a relative file path or inline content', () => {
    files.write('shop.yaml', SHOP)
    const hello = SHOP.replace('shop', 'hello')
    const { settings, manifests } = configOf(
      `[{url: "https://get.example/v1/cert-manager.v1.yaml", checksum: ${HASH}}, {file: shop.yaml}, {name: hello, content: ${JSON.stringify(hello)}}]`,
    )
    expect(settings.cluster.k3s?.manifests).toEqual([
      { name: 'cert-manager-v1', url: 'https://get.example/v1/cert-manager.v1.yaml', sha256: HASH },
      { name: 'shop', url: null, sha256: sha256Of(SHOP) },
      { name: 'hello', url: null, sha256: sha256Of(hello) },
    ])
    expect(manifests.map(({ name, text }) => [name, text])).toEqual([
      ['shop', SHOP],
      ['hello', hello],
    ])
  })

  const taintRule = (match: string, taint: string) =>
    `flannel: none, rules: [{${match}, taints: ["${taint}"]}]`
  it.each([
    ['flannel: vxlan', false],
    ['flannel: none', true],
    ['flannel: none, args: ["--node-taint=CriticalAddonsOnly=true:NoExecute"]', true],
    ['flannel: none, args: ["--node-taint=node-role.kubernetes.io/master:NoSchedule"]', false],
    ['flannel: none, args: [--disable-agent]', false],
    [taintRule('role: server', 'node-role.kubernetes.io/control-plane:NoSchedule'), true],
    [taintRule('role: server', 'servers=only:PreferNoSchedule'), true],
    [taintRule('role: server', 'servers=only:NoSchedule'), false],
    [taintRule('role: agent', 'till:NoSchedule'), true],
  ])('runs Helm on a server’s own network only if that is needed and possible (%s)', (keys, isBootstrap) => {
    const distribution = `${keys}, manifests: [{chart: cilium, repo: "https://helm.example", version: 1.0.0}]`
    const path = files.write('muster.yaml', `muster: {token: ${TOKEN}, distribution: {${distribution}}}\n`)
    expect(read([path]).manifests.map(({ text }) => /bootstrap"?: ?true/.test(text))).toEqual([isBootstrap])
  })

  it('accepts a manifest file in /etc/muster, and muster does not read that file as its own configuration', () => {
    const places = makeFiles()
    const keys = `muster: {token: ${TOKEN}, distribution: {manifests: [{file: shop.yaml}]}}\n`
    const own = places.write('etc/muster/muster.yaml', keys)
    places.write('etc/muster/shop.yaml', `${SHOP}---\n${SHOP.replace('shop', 'other')}`)
    const { sources, manifests } = read([], { root: places.directory })
    expect(sources).toEqual([own])
    expect(manifests.map(({ name }) => name)).toEqual(['shop'])
    places.write('etc/muster/muster.yaml', `muster: {token: ${TOKEN}}\n`)
    expect(read([], { root: places.directory }).sources, 'after its entry is gone').toEqual([own])
    places.remove()
  })

  it('is accepted if the distribution is k0s', () => {
    expect(manifestsOf(`[{name: shop, content: ${JSON.stringify(SHOP)}}]`, 'k0s')).toHaveLength(1)
  })

  it('accepts a manifest file in UTF-16 with CRLF line endings', () => {
    files.write('shop.yaml', Buffer.from(`\ufeff${SHOP.replaceAll('\n', '\r\n')}`, 'utf16le'))
    expect(configOf('[{file: shop.yaml}]').manifests[0]?.text).toContain('kind: Namespace')
  })

  it('is left out of the cluster settings if it is an empty list', () => {
    expect(Object.keys(configOf('[]').settings.cluster.k3s ?? {})).not.toContain('manifests')
  })

  it.for([
    [
      'that has a URL but no checksum',
      '[{url: "https://get.example/shop.yaml"}]',
      'this download has no checksum, which muster needs to verify the file',
    ],
    [
      'that sets both `file` and `url`',
      '[{file: shop.yaml, url: "https://get.example/shop.yaml"}]',
      'has more than one source',
    ],
    ['that has inline content but no name', '[{content: "a: 1"}]', 'has no name'],
    ['whose name consists only of punctuation', '[{name: "…", content: "a: 1"}]', 'cannot be named "…"'],
    [
      'that lacks apiVersion and kind',
      '[{name: a, content: "a: 1"}]',
      'lacks apiVersion or kind in document 1',
    ],
    [
      'whose inline content is invalid YAML',
      '[{name: a, content: "a: [1"}]',
      'the content of a is not valid YAML at line 1',
    ],
    ['whose inline content is only a comment', '[{name: a, content: "# nothing"}]', 'is empty'],
    ['whose file does not exist', '[{file: lost.yaml}]', 'lost.yaml does not exist'],
  ] as const)('rejects a manifest %s', ([, list, message]) => {
    files.write('shop.yaml', SHOP)
    expect(errorsIn(list)).toEqual([expect.stringContaining(message)])
  })

  it('accepts a plain file name in place of a map with a `file` key', () => {
    files.write('shop.yaml', SHOP)
    expect(manifestsOf('[shop.yaml]')).toEqual([{ name: 'shop', url: null, sha256: sha256Of(SHOP) }])
    expect(errorsIn('["https://get.example/shop.yaml"]')).toEqual([
      expect.stringContaining('has no checksum'),
    ])
  })

  it('accepts the checksum of a CRLF manifest file whether the checksum was computed before or after conversion to LF', () => {
    const saved = SHOP.replaceAll('\n', '\r\n')
    files.write('shop.yaml', saved)
    for (const text of [saved, SHOP])
      expect(manifestsOf(`[{file: shop.yaml, checksum: ${sha256Of(text)}}]`)).toHaveLength(1)
    expect(errorsIn(`[{file: shop.yaml, checksum: ${HASH}}]`)).toEqual([
      expect.stringContaining(`shop.yaml has the checksum ${sha256Of(saved)}`),
    ])
  })

  it('causes a warning in `muster config check`, but not at daemon startup, if a manifest has a duplicate YAML key', () => {
    files.write('shop.yaml', `${SHOP}kind: Namespace\n`)
    const warningsFor = (mayBeMember: boolean) =>
      read([write('[shop.yaml]')], { mayBeMember }).warnings.filter(({ code }) => code === 'config.manifest')
    expect(warningsFor(false)).toMatchObject([
      { message: expect.stringContaining('shop.yaml has the key "kind" twice') },
    ])
    expect(warningsFor(true)).toEqual([])
  })

  it('rejects a manifest over 8 MiB with a hint to split the file', () => {
    files.write('shop.yaml', Buffer.alloc(8 * 1024 ** 2 + 1, '#'))
    expect(errorsOf([write('[shop.yaml]')])).toMatchObject([
      { hint: expect.stringContaining('split the file') },
    ])
  })

  it('rejects two manifests with the same name', () => {
    const item = `{name: shop.yaml, checksum: ${HASH}}`
    expect(errorsIn(`[${item}, ${item}]`)).toEqual([
      expect.stringContaining('lists the manifest name "shop" twice'),
    ])
  })

  it('stays unchanged when another setting is edited, even if the content of its manifests is not available locally', () => {
    const { cluster } = configOf(`[{name: shop, content: ${JSON.stringify(SHOP)}}]`).settings
    expect(formatClusterSettings(cluster)).toContain('manifests:')
    const { settings, manifests } = applyEdits(cluster, [{ kind: 'set', key: 'servers', value: '3' }])
    expect(settings).toEqual({ ...cluster, servers: 3 })
    expect(manifests).toEqual([])
  })
})
