import { existsSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { k3sConfig } from '../../../../src/host/distribution/k3s/arguments.ts'
import { writeK3sFiles } from '../../../../src/host/distribution/k3s/config-files.ts'
import { k3sExitReason } from '../../../../src/host/distribution/k3s/exit-reason.ts'
import type { K3sPaths } from '../../../../src/host/distribution/k3s/paths.ts'
import { k3sWarnings } from '../../../../src/host/distribution/k3s/warnings.ts'
import { imagePath } from '../../../../src/host/distribution/kubernetes/binary/images.ts'
import { OutputErrors } from '../../../../src/host/distribution/kubernetes/problems/output-errors.ts'
import { LOG_SCAN_DELAY_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { k3sOrder, MACHINE, pathsIn } from './fixtures.ts'

const OLD = 'v1.21.3+k3s1'
const NEW = 'v1.36.5+k3s1'
const SHARING = k3sOrder({ settings: { ...defaultKubernetesSettings(), registry: true } })

const root = useEmptyDirectory()
let paths: K3sPaths

beforeEach(() => {
  paths = pathsIn(root)
})

const write = (order = k3sOrder(), version: string | null = NEW): Promise<unknown> => {
  const input = { machine: MACHINE, target: null, version }
  const configuration = k3sConfig(order, { ...input, paths, endpoint: null, isRooted: false })
  return writeK3sFiles(order, configuration, paths, input)
}

describe('the embedded k3s registry', () => {
  it('is configured by a generated registries.yaml, which muster deletes when the registry is disabled', async () => {
    await write(k3sOrder({ role: 'agent', settings: SHARING.settings }))
    expect(parse(readFileSync(paths.registries, 'utf8'))).toEqual({ mirrors: { '*': {} } })
    expect(await k3sWarnings(SHARING, paths, NEW)).toEqual([])
    await write()
    expect(existsSync(paths.registries)).toBe(false)
  })

  it.each([
    ['warns if the file has no `mirrors` key', 'configs: {}\n', ['k3s.no-mirrors']],
    ['warns if `mirrors` is an empty map', 'mirrors: {}\n', ['k3s.no-mirrors']],
    ['warns if `mirrors` has no value', 'mirrors:\nconfigs: {}\n', ['k3s.no-mirrors']],
    ['does not warn if the file lists a mirror', 'mirrors:\n  docker.io:\n', []],
    ['finds its mirrors despite a BOM and CRLF line endings', '\ufeffmirrors:\r\n  docker.io:\r\n', []],
    ['finds its mirrors if the file is JSON', '{"mirrors": {"docker.io": {}}}', []],
    ['does not warn if the file lists the wildcard mirror "*"', 'mirrors: {"*": {}}\n', []],
  ])('leaves the user’s registries.yaml unchanged, and %s', async (_, text, codes) => {
    putFile(paths.registries, text)
    await write(SHARING)
    expect(readFileSync(paths.registries, 'utf8')).toBe(text)
    expect((await k3sWarnings(SHARING, paths, NEW)).map(({ code }) => code)).toEqual(codes)
  })

  it('causes a warning if the file that the user passes with --private-registry defines no mirrors', async () => {
    const customFile = putFile(join(root, 'mine.yaml'), 'configs: {}\n')
    const { settings } = SHARING
    const server = { ...settings.server, args: [`--private-registry=${customFile}`] }
    const order = k3sOrder({ settings: { ...settings, server } })
    expect(await k3sWarnings(order, paths, NEW)).toMatchObject([
      { code: 'k3s.no-mirrors', message: expect.stringContaining(customFile) },
    ])
  })

  it('stays disabled and causes a warning if the k3s release is too old to support the feature', async () => {
    await write(SHARING, OLD)
    expect(existsSync(paths.registries)).toBe(false)
    expect(parse(readFileSync(paths.config, 'utf8'))).not.toHaveProperty('embedded-registry')
    expect(await k3sWarnings(SHARING, paths, OLD)).toMatchObject([
      { code: 'k3s.old-release', severity: 'warning', hint: expect.stringContaining('v1.29.3 and later') },
    ])
  })
})

it('a server reports that `muster token rotate` is unsupported if its k3s release is too old', async () => {
  expect(await k3sWarnings(k3sOrder(), paths, OLD)).toMatchObject([
    { severity: 'info', message: expect.stringContaining('muster token rotate') },
  ])
  expect(await k3sWarnings(k3sOrder({ role: 'agent' }), paths, OLD)).toEqual([])
  expect(await k3sWarnings(k3sOrder(), paths, null)).toEqual([])
})

it('muster sets the modification time of k3s’ cred/passwd to 1970, because k3s refuses to start if that file is newer than the datastore', async () => {
  const passwd = putFile(join(paths.server, 'cred/passwd'), 'a,node,node,k3s:agent\n')
  await write()
  expect(statSync(passwd).mtimeMs).toBe(0)
  expect(readFileSync(passwd, 'utf8')).toContain('k3s:agent')
})

it('the kube-vip static pod gets the Kubernetes Node name in its vip_nodename variable', async () => {
  const kubevip = {
    eip: '192.168.7.9',
    interface: null,
    mode: 'static-pod',
    version: 'v1',
    image: 'i',
  } as const
  const { server } = defaultKubernetesSettings()
  const elsewhere = { ...server, args: ['--write-kubeconfig', '/root/admin.yaml'] }
  await write(k3sOrder({ settings: { ...defaultKubernetesSettings(), kubevip, server: elsewhere } }))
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
])('a container image archive named %j gets the file name %j in k3s’ import directory', (name, file) => {
  expect(imagePath(paths, name)).toBe(join(paths.images, file))
})

describe('the log scan of a running k3s', () => {
  const REFUSED =
    'time="x" level=info msg="Waiting to retrieve agent configuration; server is not ready: https://127.0.0.1:6444/v1-k3s/config: 401 Unauthorized"'
  const logging = (text: string) => ({ currentReason: async () => k3sExitReason(text) })

  it('reports a rejected join token only after a grace period', async () => {
    const errors = new OutputErrors()
    expect(await errors.read(logging(REFUSED), 1_000)).toBeNull()
    const later = 1_000 + LOG_SCAN_DELAY_MS
    expect(await errors.read(logging(REFUSED), later)).toMatchObject({ cause: 'token-refused' })
    errors.reset()
    expect(await errors.read(logging(REFUSED), later + 1)).toBeNull()
  })

  it('ignores connection errors while k3s waits for other servers', async () => {
    const errors = new OutputErrors()
    const waits = logging('time="x" level=info msg="dial tcp 10.86.0.1:6443: connect: connection refused"')
    await errors.read(waits, 0)
    expect(await errors.read(waits, LOG_SCAN_DELAY_MS)).toBeNull()
  })
})

it.each(['v1.33.10+k3s1', 'v1.36.3+k3s1', 'v1.36.4+k3s1'])(
  'k3s %s gets a warning about anonymous image pulls only if its embedded registry is enabled',
  async (version) => {
    await write(SHARING, version)
    expect(await k3sWarnings(SHARING, paths, version)).toMatchObject([
      {
        severity: 'warning',
        message: expect.stringContaining('port 6443'),
        hint: expect.stringContaining('v1.36.5'),
      },
    ])
    expect(await k3sWarnings(k3sOrder(), paths, version)).toEqual([])
  },
)
