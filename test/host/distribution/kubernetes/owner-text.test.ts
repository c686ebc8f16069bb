/** Tests that muster keeps all text that an owner writes into its files, and recognises the files of 0.9.0. */
import { appendFileSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import {
  defaultKubernetesSettings,
  type KubernetesSettings,
} from '../../../../src/core/kubernetes/settings.ts'
import { k3sConfig } from '../../../../src/host/distribution/k3s/arguments.ts'
import { writeK3sFiles } from '../../../../src/host/distribution/k3s/config-files.ts'
import { repairK3sFiles } from '../../../../src/host/distribution/k3s/repair.ts'
import { k3sWarnings } from '../../../../src/host/distribution/k3s/warnings.ts'
import { type InitSystem, managedService } from '../../../../src/host/distribution/service/managed-service.ts'
import { openrcScript, systemdUnit, unitSettings } from '../../../../src/host/distribution/service/unit.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { k3sOrder, MACHINE, pathsIn } from '../k3s/fixtures.ts'

const FILES_OF_0_9_0: Readonly<Record<string, string>> = JSON.parse(
  readFileSync(join(import.meta.dirname, '../../../fixtures/0.9.0/k3s-files.json'), 'utf8'),
)
const K3S_FILES = Object.keys(FILES_OF_0_9_0).filter((name) => name.includes('/'))
const REGISTRIES = 'etc/rancher/k3s/registries.yaml'
const CONFIG = 'etc/rancher/k3s/config.yaml'
const SETTINGS: KubernetesSettings = {
  ...defaultKubernetesSettings(),
  registry: true,
  kubevip: {
    eip: '192.168.7.100',
    interface: null,
    mode: 'static-pod',
    version: 'v0.9.2',
    image: 'ghcr.io/kube-vip/kube-vip',
  },
}

const root = useEmptyDirectory()
beforeEach(() => {
  for (const [name, text] of Object.entries(FILES_OF_0_9_0))
    putFile(join(root, name), text.replaceAll('/ROOT', root))
})

const read = (name: string): string => readFileSync(join(root, name), 'utf8')
const copies = (): string[] => globSync('**/*.before-muster*', { cwd: root }).sort()

async function writeFiles(settings = SETTINGS): Promise<void> {
  const paths = pathsIn(root)
  const order = k3sOrder({ settings })
  const input = {
    paths,
    machine: MACHINE,
    target: '10.86.0.3',
    version: null,
    endpoint: null,
    isRooted: false,
  }
  await writeK3sFiles(order, k3sConfig(order, input), paths, input)
  await repairK3sFiles(paths)
}

it('the unedited files of 0.9.0 are rewritten and deleted without a copy', async () => {
  await writeFiles()
  await writeFiles(defaultKubernetesSettings())

  expect(copies()).toEqual([])
  expect(globSync([REGISTRIES, '**/*kube-vip*'], { cwd: root })).toEqual([])
})

it.each(K3S_FILES.filter((name) => name !== REGISTRIES))(
  'lines added to %s are kept and reported',
  async (name) => {
    appendFileSync(join(root, name), '# added under 0.9.0\n')
    await writeFiles()
    appendFileSync(join(root, name), '# added later\n')
    await writeFiles(defaultKubernetesSettings())

    expect(copies().map(read)).toEqual([
      expect.stringContaining('under 0.9.0'),
      expect.stringContaining('later'),
    ])
    expect(copies().join()).not.toContain('pod-manifests')

    const [warning] = await k3sWarnings(k3sOrder(), pathsIn(root), null)
    for (const copy of copies()) expect(warning?.message).toContain(copy)
  },
)

it('a login that is added to registries.yaml stays in effect, with or without image sharing', async () => {
  appendFileSync(join(root, REGISTRIES), 'configs:\n  docker.io:\n    auth: {username: shop}\n')
  const edited = read(REGISTRIES)

  for (const settings of [SETTINGS, defaultKubernetesSettings()]) {
    await writeFiles(settings)
    expect(read(REGISTRIES)).toBe(edited)
  }
})

it('an earlier copy is never replaced, and the same text is kept only once', async () => {
  for (const text of ['debug: true\n', 'selinux: true\n', 'debug: true\n']) {
    putFile(join(root, CONFIG), text)
    await writeFiles()
  }
  expect(copies().map(read)).toEqual(['debug: true\n', 'selinux: true\n'])
})

function serviceWith(unit: string, render: typeof systemdUnit) {
  const paths = pathsIn(root)
  const environmentFile = join(root, 'k3s.env')
  const succeed = async (): Promise<void> => undefined
  const manager: InitSystem = {
    binaryInfo: paths.binaryInfo,
    unitPath: (role) => join(root, role === 'server' ? unit : 'agent'),
    environmentPath: () => environmentFile,
    unitMode: 0o644,
    unitText: (launch) => render(unitSettings(paths, launch, environmentFile)),
    dropIns: () => [],
    status: async () => ({ pid: null, isActive: false, restarts: 0 }),
    output: async () => '',
    endedRun: async () => ({ exitStatus: null, output: '' }),
    ...{
      reload: succeed,
      start: succeed,
      stop: succeed,
      enable: succeed,
      disable: succeed,
      maintain: succeed,
    },
  }
  return managedService(manager, paths.run, {
    onExit: () => undefined,
    log: () => undefined,
    exitProblem: () => null,
  })
}

const LAUNCH = {
  role: 'server',
  binary: '/bin/sh',
  args: ['server', '--disable=traefik'],
  oneTimeArgs: [],
  environment: { PATH: '/bin', A: '1' },
} as const
const UNITS = [
  ['k3s.service', systemdUnit],
  ['k3s.openrc', openrcScript],
] as const

it.each(UNITS)('the unedited %s of 0.9.0 and its variables leave no copy', async (unit, render) => {
  const service = serviceWith(unit, render)
  await service.enable(LAUNCH)
  await service.start({ ...LAUNCH, args: ['server'], environment: { A: '2' } })
  await service.end('the test ends')

  expect(copies()).toEqual([])
})

it.each(UNITS)(
  'lines added to %s and its variables survive a start and the removal',
  async (unit, render) => {
    const service = serviceWith(unit, render)
    const addLine = (text: string): void => {
      for (const name of [unit, 'k3s.env']) appendFileSync(join(root, name), `${text}\n`)
    }

    addLine('HTTP_PROXY=first')
    await service.enable(LAUNCH)
    await service.start(LAUNCH)
    addLine('HTTP_PROXY=second')
    await service.end('the test ends')

    const addedLines = copies().map((copy) => /HTTP_PROXY=(\w+)/.exec(read(copy))?.[1])
    expect(addedLines).toEqual(['first', 'second', 'first', 'second'])
  },
)
