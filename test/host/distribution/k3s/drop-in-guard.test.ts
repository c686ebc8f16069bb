/** Tests that k3s never starts with an owner's file that muster has not checked, unless it already ran with it. */
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import type { ClusterSettings } from '../../../../src/core/base/settings.ts'
import { blocksBootstrap } from '../../../../src/core/bootstrap/refusal.ts'
import { k3sSettings } from '../../../../src/core/kubernetes/k3s-settings.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { temporaryPath } from '../../../../src/host/base/files/durable-file.ts'
import { runProgram } from '../../../../src/host/base/run-program.ts'
import { k3sArguments, k3sConfig } from '../../../../src/host/distribution/k3s/arguments.ts'
import { resetDatastore } from '../../../../src/host/distribution/k3s/cluster-reset.ts'
import { writeK3sFiles } from '../../../../src/host/distribution/k3s/config-files.ts'
import {
  approveConfigFiles,
  awaitApprovalScript,
  checkConfigFiles,
} from '../../../../src/host/distribution/k3s/drop-in-guard.ts'
import { lastDropInPath, readDropIns } from '../../../../src/host/distribution/k3s/drop-ins.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import { parseK3sConfigFile } from '../../../../src/host/distribution/k3s/parse-config-file.ts'
import type { K3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import { k3sSettingProblems } from '../../../../src/host/distribution/k3s/setting-problems.ts'
import type { ResetContext } from '../../../../src/host/distribution/kubernetes/distro.ts'
import { writeLastStart } from '../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { directoriesIn, k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

const root = useEmptyDirectory()
let paths: K3sPaths
beforeEach(() => {
  paths = pathsIn(root)
})

const CONTEXT = { machine: MACHINE, target: null, version: null }
const configOf = (order = k3sOrder()) =>
  k3sConfig(order, { ...CONTEXT, paths, endpoint: null, isRooted: false })
const writeFiles = (order = k3sOrder()) => writeK3sFiles(order, configOf(order), paths, CONTEXT)
const check = (order = k3sOrder()) => checkConfigFiles(order, MACHINE, paths)
const poll = (order = k3sOrder()) => approveConfigFiles(order, MACHINE, paths)
const dropIn = (text: string, name = 'site.yaml') => putFile(join(`${paths.config}.d`, name), text)

/** The script calls `sleep` only if it has to wait. */
const mayStart = async (): Promise<boolean> =>
  (await runProgram('/bin/sh', ['-c', `sleep() { exit 1; }\n${awaitApprovalScript(paths)}`])).ok

const recordStart = () =>
  writeLastStart(paths.state, {
    role: 'server',
    name: 'ada',
    revision: 1,
    digest: '0'.repeat(64),
    k3s: 'v1.36.5+k3s1',
    target: null,
    artefacts: [],
    before: [],
  })

function settingsWith(args: string[]) {
  const settings = defaultKubernetesSettings()
  return { ...settings, server: { ...settings.server, args } }
}

describe('a conflicting drop-in', () => {
  it('is refused with its file and the fix, also before a restore', async () => {
    dropIn('flannel-iface: eth0\n', 'site.YML')
    const file = join(`${paths.config}.d`, 'site.YML')
    const refusal = { problem: { code: 'k3s.setting-conflict', hint: `remove flannel-iface from ${file}` } }

    await expect(async () => check()).rejects.toMatchObject(refusal)
    await expect(
      resetDatastore(k3sOrder(), configOf(), CONTEXT, paths, {} as ResetContext),
    ).rejects.toMatchObject(refusal)
  })

  it('is reported while k3s runs, and refused at the next start', async () => {
    await writeFiles()
    await recordStart()
    dropIn('flannel-iface: eth0\n')

    expect(await poll()).toMatchObject([
      { severity: 'warning', message: expect.stringContaining('does not start again') },
    ])
    expect(() => check()).toThrow('flannel-iface')
  })

  it.each([
    ['the mesh is up', MACHINE],
    ['the mesh is still down', { interface: null, isTunnel: false }],
  ])(
    'stays allowed if the machine ran with it under an earlier release, and %s at the update',
    async (_, machine) => {
      dropIn('flannel-iface: eth0\ncluster-cidr: 10.52.0.0/16\n')
      mkdirSync(paths.state)
      await recordStart()
      await approveConfigFiles(k3sOrder(), machine, paths)

      expect(() => check()).not.toThrow()
      expect(await poll()).toMatchObject([
        { code: 'k3s.setting-conflict', severity: 'warning' },
        { hint: expect.stringContaining('keep the file') },
      ])

      dropIn('flannel-iface: eth1\n')
      expect(() => check()).toThrow('flannel-iface')
    },
  )

  it('stays allowed by a stored record', () => {
    cpSync(join(import.meta.dirname, '../../../fixtures/tolerated-settings'), paths.state, {
      recursive: true,
    })
    dropIn('flannel-iface: eth0\n')
    expect(() => check()).not.toThrow()
  })

  it('is allowed on a joining server if k3s itself compares the flag with the other servers', () => {
    dropIn('cluster-cidr: 10.52.0.0/16\n')
    expect(() => check(k3sOrder({ action: 'join' }))).not.toThrow()
    expect(() => check(k3sOrder({ action: 'initialise' }))).toThrow('cluster-cidr')
  })
})

it('a drop-in that replaces a list is merged with muster’s items, and its own value for a label wins', async () => {
  const rules = [{ match: { names: null, role: null }, labels: { a: '1', b: '1' }, taints: [] }]
  const order = k3sOrder({ settings: { ...defaultKubernetesSettings(), rules } })
  dropIn('tls-san: shop.example.org\nnode-label: [a=2]\n', 'zz.yaml')
  await writeFiles(order)

  const parseFile = (path: string) => parseK3sConfigFile(path, readFileSync(path, 'utf8'))
  const files = [
    parseFile(paths.config),
    ...readDropIns(paths.config).files,
    parseFile(lastDropInPath(paths.config)),
  ]
  const settings = k3sSettings({ role: 'server', args: [], files })
  expect(settings.items('tls-san')).toEqual([
    'shop.example.org',
    '10.86.0.1',
    'ada',
    '192.168.7.4',
    '127.0.0.1',
  ])
  expect(settings.items('node-label')).toEqual(['a=2', 'b=1'])

  dropIn('tls-san+: shop.example.org\n', 'zz.yaml')
  await writeFiles(order)
  expect(existsSync(lastDropInPath(paths.config))).toBe(false)
})

it('k3s starts, with a warning, if muster cannot write its own drop-in', async () => {
  dropIn('tls-san: shop.example.org\n')
  // This fails the write even for root, as a read-only directory would.
  mkdirSync(temporaryPath(lastDropInPath(paths.config)))
  const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })

  await distro.writeFiles(k3sOrder(), CONTEXT)
  expect(await mayStart()).toBe(true)
  expect(await distro.warnings(k3sOrder(), CONTEXT)).toMatchObject([
    { code: 'k3s.setting-conflict', severity: 'warning', hint: expect.stringContaining('`tls-san+`') },
  ])

  dropIn('tls-san+: shop.example.org\n')
  await distro.writeFiles(k3sOrder(), CONTEXT)
  expect(await distro.warnings(k3sOrder(), CONTEXT)).toEqual([])
})

it('flannel-iface is neither refused nor approved while the node’s address is on no interface', async () => {
  const booting = { interface: null, isTunnel: false }
  await writeFiles()
  dropIn('flannel-iface: muster0\n')

  expect(() => checkConfigFiles(k3sOrder(), booting, paths)).not.toThrow()
  expect(await approveConfigFiles(k3sOrder(), booting, paths)).toEqual([])
  expect(await mayStart()).toBe(false)

  await poll()
  expect(await mayStart()).toBe(true)
})

it('a unit waits until muster has approved every file that k3s reads', async () => {
  await writeFiles()
  dropIn('not for k3s', 'notes.txt')
  expect(await mayStart()).toBe(true)

  dropIn('tls-san: shop.example.org\n')
  expect(await mayStart()).toBe(false)
  await writeFiles()
  expect(await mayStart()).toBe(true)

  dropIn('flannel-iface: eth0\n', '.hidden.YAML')
  await poll()
  expect(await mayStart()).toBe(false)
  rmSync(join(`${paths.config}.d`, '.hidden.YAML'))
  await poll()
  expect(await mayStart()).toBe(true)

  putFile(paths.config, `${readFileSync(paths.config, 'utf8')}cluster-init: true\n`)
  await poll()
  expect(await mayStart()).toBe(false)
  await writeFiles()
  expect(await mayStart()).toBe(true)
})

it.each([[['--selinux', 'true', '--debug']], [['--selinux', '--disable']], [['--selinux', '--']]])(
  'the stored arguments %j still start k3s, are reported, and hide none of muster’s flags',
  async (args) => {
    const order = k3sOrder({ settings: settingsWith(args) })

    expect(() => check(order)).not.toThrow()
    expect(await poll(order)).toMatchObject([{ code: 'k3s.setting-conflict', severity: 'warning' }])
    expect(k3sArguments(order, paths, ['--cluster-reset']).slice(3)).toEqual(['--selinux', '--cluster-reset'])
  },
)

describe('before the cluster forms', () => {
  function problemsWith(args: string[] = []) {
    const cluster = { distribution: 'k3s', vpnMode: 'wireguard', k3s: settingsWith(args) } as ClusterSettings
    return k3sSettingProblems({
      cluster,
      mayServe: true,
      interfaceName: 'muster0',
      stateDirectory: root,
      root,
    })
  }
  const isBlocked = (args?: string[]): boolean => problemsWith(args).some(({ code }) => blocksBootstrap(code))

  it('an owner’s config.yaml blocks it until the arguments have the settings that can never be added', () => {
    putFile(paths.config, 'cluster-cidr: 10.52.0.0/16\nsecrets-encryption: true\ndisable: traefik\n')
    const args = ['--cluster-cidr=10.52.0.0/16', '--secrets-encryption=true']

    expect(isBlocked()).toBe(true)
    expect(problemsWith()[0]?.hint).toContain(args.join(' and '))
    expect(() => check(k3sOrder({ action: 'initialise' }))).toThrow('cannot be added later')

    expect(isBlocked(args)).toBe(false)
    expect(problemsWith(args)).toMatchObject([{ code: 'k3s.file-aside', severity: 'warning' }])
  })

  it.each(['flannel-iface: eth0', 'token: mine', 'disable: ['])('the drop-in `%s` blocks it', (text) => {
    expect(isBlocked()).toBe(false)
    dropIn(text)
    expect(isBlocked()).toBe(true)
  })

  it('a switch with a separate value blocks it', () => {
    expect(isBlocked(['--etcd-expose-metrics', 'true'])).toBe(true)
  })
})
