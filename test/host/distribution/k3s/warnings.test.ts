import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { plainKubernetes } from '../../../../src/core/kubernetes/settings.ts'
import { k3sConfig } from '../../../../src/host/distribution/k3s/arguments.ts'
import { writeFiles } from '../../../../src/host/distribution/k3s/config-files.ts'
import { k3sExitReason } from '../../../../src/host/distribution/k3s/exit-reason.ts'
import type { K3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import { k3sWarnings } from '../../../../src/host/distribution/k3s/warnings.ts'
import { OutputErrors } from '../../../../src/host/distribution/kubernetes/problems/output-errors.ts'
import { imagePath } from '../../../../src/host/distribution/kubernetes/program/images.ts'
import { LOG_SCAN_DELAY_MS } from '../../../../src/host/distribution/timing.ts'
import { k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

const OLD = 'v1.21.3+k3s1'
const NEW = 'v1.33.10+k3s1'
const SHARING = k3sOrder({ settings: { ...plainKubernetes(), registry: true } })

let root: string
let paths: K3sPaths

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-k3s-remarks-'))
  paths = pathsIn(root)
})
afterEach(() => rmSync(root, { recursive: true }))

const put = (path: string, text: string): void => {
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
}
const write = (order = k3sOrder(), version: string | null = NEW): Promise<void> => {
  const around = { machine: MACHINE, target: null, version }
  const configuration = k3sConfig(order, { ...around, paths, endpoint: null, isRooted: false })
  return writeFiles(order, configuration, paths, around)
}

describe('the registry within k3s', () => {
  it('shares images of all registries, on agents too, for as long as it is wanted', async () => {
    await write(k3sOrder({ role: 'agent', settings: SHARING.settings }))
    expect(parse(readFileSync(paths.registries, 'utf8'))).toEqual({ mirrors: { '*': {} } })
    expect(await k3sWarnings(SHARING, paths, NEW)).toEqual([])
    await write()
    expect(existsSync(paths.registries)).toBe(false)
  })

  it.each([
    ['configs: {}\n', ['k3s.no-mirrors']],
    ['mirrors: {}\n', ['k3s.no-mirrors']],
    ['mirrors:\nconfigs: {}\n', ['k3s.no-mirrors']],
    ['mirrors:\n  docker.io:\n', []],
    ['\ufeffmirrors:\r\n  docker.io:\r\n', []],
    ['{"mirrors": {"docker.io": {}}}', []],
    ['mirrors: {"*": {}}\n', []],
  ])('leaves a person’s own file as it is: %j is told %j', async (text, codes) => {
    put(paths.registries, text)
    await write(SHARING)
    expect(readFileSync(paths.registries, 'utf8')).toBe(text)
    expect((await k3sWarnings(SHARING, paths, NEW)).map(({ code }) => code)).toEqual(codes)
  })

  it('goes by the file that people name to k3s instead', async () => {
    const named = join(root, 'mine.yaml')
    put(named, 'configs: {}\n')
    const { settings } = SHARING
    const server = { ...settings.server, args: [`--private-registry=${named}`] }
    const order = k3sOrder({ settings: { ...settings, server } })
    expect(await k3sWarnings(order, paths, NEW)).toMatchObject([
      { code: 'k3s.no-mirrors', message: expect.stringContaining(named) },
    ])
  })

  it('is not asked for of a k3s that has none, and that is said', async () => {
    await write(SHARING, OLD)
    expect(existsSync(paths.registries)).toBe(false)
    expect(parse(readFileSync(paths.config, 'utf8'))).not.toHaveProperty('embedded-registry')
    expect(await k3sWarnings(SHARING, paths, OLD)).toMatchObject([
      { code: 'k3s.old-release', severity: 'warning', hint: expect.stringContaining('v1.29.3 and later') },
    ])
  })
})

it('an old k3s is told by which verb it is too old, on servers', async () => {
  expect(await k3sWarnings(k3sOrder(), paths, OLD)).toMatchObject([
    { severity: 'info', message: expect.stringContaining('muster token rotate') },
  ])
  expect(await k3sWarnings(k3sOrder({ role: 'agent' }), paths, OLD)).toEqual([])
  expect(await k3sWarnings(k3sOrder(), paths, null)).toEqual([])
})

it('the file of passwords is never newer than the datastore’s copy, or k3s would not start again', async () => {
  const passwd = join(paths.server, 'cred/passwd')
  put(passwd, 'a,node,node,k3s:agent\n')
  await write()
  expect(statSync(passwd).mtimeMs).toBe(0)
  expect(readFileSync(passwd, 'utf8')).toContain('k3s:agent')
})

it('kube-vip is told by which name it holds the address: machines may be called the same', async () => {
  const kubevip = {
    eip: '192.168.7.9',
    interface: null,
    mode: 'static-pod',
    version: 'v1',
    image: 'i',
  } as const
  const { server } = plainKubernetes()
  const elsewhere = { ...server, args: ['--write-kubeconfig', '/root/admin.yaml'] }
  await write(k3sOrder({ settings: { ...plainKubernetes(), kubevip, server: elsewhere } }))
  const pod = parse(readFileSync(join(paths.agent, 'pod-manifests/muster-kube-vip.yaml'), 'utf8'))
  expect(pod.spec.volumes[0].hostPath.path).toBe('/root/admin.yaml')
  expect(pod.spec.containers[0].env).toContainEqual({
    name: 'vip_nodename',
    valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } },
  })
})

it.each([
  ['airgap.tar.zst', 'airgap.tar.zst'],
  ['airgap.tgz', 'airgap.tgz'],
  ['airgap.tar', 'airgap.tar'],
  ['airgap', 'airgap.tar'],
  ['airgap-v1.33', 'airgap-v1.33.tar'],
])('the images %s lie in %s, which k3s imports', (name, file) => {
  expect(imagePath(paths, name)).toBe(join(paths.images, file))
})

describe('a k3s that runs and is refused', () => {
  const REFUSED =
    'time="x" level=info msg="Waiting to retrieve agent configuration; server is not ready: https://127.0.0.1:6444/v1-k3s/config: 401 Unauthorized"'
  const saying = (text: string) => ({ currentReason: async () => k3sExitReason(text) })

  it('is explained after a while, until it is well or started anew', async () => {
    const errors = new OutputErrors()
    expect(await errors.read(saying(REFUSED), 1_000)).toBeNull()
    const later = 1_000 + LOG_SCAN_DELAY_MS
    expect(await errors.read(saying(REFUSED), later)).toMatchObject({ cause: 'token-refused' })
    errors.forget()
    expect(await errors.read(saying(REFUSED), later + 1)).toBeNull()
  })

  it('is not taken for one that only waits for others', async () => {
    const errors = new OutputErrors()
    const waits = saying('time="x" level=info msg="dial tcp 10.86.0.1:6443: connect: connection refused"')
    await errors.read(waits, 0)
    expect(await errors.read(waits, LOG_SCAN_DELAY_MS)).toBeNull()
  })
})
