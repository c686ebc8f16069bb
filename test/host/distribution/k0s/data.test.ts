import { createHash } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { createAuthority, sign } from '../../../../lab/kubernetes/pki.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { ClusterCa } from '../../../../src/host/distribution/k0s/cluster-ca.ts'
import {
  listQuarantinedK0sData,
  quarantineK0sData,
  quarantineKubeletCredentials,
  readData,
} from '../../../../src/host/distribution/k0s/data.ts'
import { k0sDistro } from '../../../../src/host/distribution/k0s/k0s.ts'
import { type K0sPaths, k0sPaths } from '../../../../src/host/distribution/k0s/paths.ts'
import { checkPorts } from '../../../../src/host/distribution/k0s/start-checks.ts'
import type { ArtefactStore } from '../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { directoriesIn, k3sOrder, MACHINE, member } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
let options: Parameters<typeof k0sPaths>[0]
let paths: K0sPaths

beforeEach(() => {
  options = directoriesIn(root)
  paths = k0sPaths(options)
})

const put = (path: string, text = 'precious'): string => putFile(path, text)
const orderOf = (more: Partial<KubernetesSpec<'k0s'>> = {}): KubernetesSpec<'k0s'> => ({
  ...k3sOrder(),
  kind: 'k0s',
  ...more,
})
const artefactStore = (ensure: ArtefactStore['ensure']): ArtefactStore => ({
  ensure,
  offer: async () => undefined,
  find: async () => null,
  keep: async () => [],
})
const CA = '-----BEGIN CERTIFICATE-----\nof this cluster\n-----END CERTIFICATE-----\n'
const CA_SUM = createHash('sha256').update(CA).digest('hex')

describe('the kubelet keys of k0s', () => {
  it('keep their contents and mode 0600 when muster moves them to a backup directory on another file system', async () => {
    const disk = mkdtempSync('/dev/shm/muster-kubelet-')
    onTestFinished(() => rmSync(disk, { recursive: true }))
    mkdirSync(paths.data, { recursive: true })
    symlinkSync(disk, dirname(paths.kubeletPki))
    chmodSync(put(join(paths.kubeletPki, 'kubelet.key')), 0o600)
    await quarantineKubeletCredentials(paths)
    expect(existsSync(paths.kubeletPki)).toBe(false)
    const [aside = ''] = listQuarantinedK0sData(paths)
    const key = join(aside, 'kubelet-pki/kubelet.key')
    expect(readFileSync(key, 'utf8')).toBe('precious')
    expect(statSync(key).mode & 0o777).toBe(0o600)
  })
})

describe('the k0s cluster data on a machine', () => {
  it('is detected if a CA key, an etcd database or an SQLite database exists', () => {
    expect(readData(paths)).toMatchObject({ isPresent: false, hasLog: false })
    put(join(paths.pki, 'ca.key'))
    expect(readData(paths)).toMatchObject({ isPresent: true, hasLog: false })
    put(join(paths.etcd, 'member/snap/db'))
    expect(readData(paths)).toMatchObject({ isPresent: true, hasLog: true })
    rmSync(paths.data, { recursive: true })
    put(join(paths.data, 'db/state.db'))
    expect(readData(paths)).toMatchObject({ isPresent: true, hasLog: false })
  })

  it('can be moved to a new backup directory together with the kubelet’s credentials, while image archives stay in place', async () => {
    const marker = { genesis: orderOf().genesis, epoch: 1 }
    await writeMarker(paths.marker, marker)
    for (const path of [
      join(paths.pki, 'ca.key'),
      join(paths.etcd, 'member/snap/db'),
      paths.kubeletConfig,
      join(paths.kubeletPki, 'kubelet-client-current.pem'),
    ])
      put(path)
    put(join(paths.images, 'airgap.tar'))
    expect(readData(paths)).toMatchObject({ isPresent: true, hasLog: true, marker: { ...marker, epoch: 1 } })
    const aside = await quarantineK0sData(paths, 1)
    expect(aside).toBe(join(paths.data, 'server.aside-1-1'))
    expect(listQuarantinedK0sData(paths)).toEqual([aside])
    expect(readData(paths)).toMatchObject({ isPresent: false, hasLog: false, marker: null })
    for (const path of [
      'pki/ca.key',
      'pki/muster.json',
      'etcd/member/snap/db',
      'kubelet.conf',
      'kubelet-pki',
    ])
      expect(existsSync(join(aside, path))).toBe(true)
    expect(existsSync(join(paths.images, 'airgap.tar'))).toBe(true)
    // Simulate an interruption before the CA directory, which holds the marker, was moved.
    put(join(paths.pki, 'ca.key'))
    expect(await quarantineK0sData(paths, 1)).toBe(join(paths.data, 'server.aside-1-2'))
  })
})

describe('the k0s cluster CA', () => {
  it('is downloaded from other members and verified against the checksum in the plan', async () => {
    const fetched = put(join(root, 'fetched'), CA)
    const ensure = vi.fn<ArtefactStore['ensure']>().mockResolvedValue(fetched)
    const authority = new ClusterCa(paths, artefactStore(ensure))
    const order = orderOf({ clusterId: CA_SUM })
    expect(() => authority.readPem(order)).toThrow(
      expect.objectContaining({ problem: expect.objectContaining({ code: 'k0s.no-authority' }) }),
    )
    await eventually(() => expect(authority.readPem(order)).toBe(CA))
    expect(ensure.mock.calls.map(([{ sha256 }]) => sha256)).toContain(CA_SUM)
    put(paths.authority, 'of another')
    expect(authority.path(order)).toBeNull()
    authority.stop()
  })

  it('is read from the k0s PKI directory on a server', () => {
    put(join(paths.pki, 'ca.crt'), CA)
    const authority = new ClusterCa(paths, null)
    expect(authority.localDigest()).toBe(CA_SUM)
    expect(authority.path(orderOf({ clusterId: CA_SUM }))).toBe(join(paths.pki, 'ca.crt'))
  })
})

describe('the check that the ports of k0s are free', () => {
  it('is skipped if a PID file shows that an etcd process started by k0s is still running', async () => {
    const run = join(root, 'run-k0s')
    const order = orderOf({ self: member('ada', '203.0.113.9') })
    await expect(checkPorts(order, run)).rejects.toThrow()
    put(join(run, 'etcd.pid'), '99999999\n')
    await expect(checkPorts(order, run)).rejects.toThrow()
    put(join(run, 'etcd.pid'), `${process.pid}\n`)
    await checkPorts(order, run)
  })
})

describe('preparing the configuration files before k0s starts', () => {
  const runOptions = { machine: MACHINE, target: '10.86.0.2', version: null }
  const kubeletConfig = (server: string, ca: string): string =>
    JSON.stringify({
      clusters: [{ cluster: { server, 'certificate-authority-data': Buffer.from(ca).toString('base64') } }],
    })

  beforeEach(() => put(paths.authority, CA))

  it('writes the join token file only if the cluster CA already exists', async () => {
    const distro = k0sDistro({ ...options, content: null })
    await distro.writeFiles(orderOf({ action: 'initialise' }), {
      machine: MACHINE,
      target: null,
      version: null,
    })
    expect(existsSync(paths.joinToken)).toBe(false)
    expect(readFileSync(paths.config, 'utf8')).toContain('kind: ClusterConfig')
    await distro.writeFiles(orderOf({ clusterId: CA_SUM }), {
      machine: MACHINE,
      target: null,
      version: null,
    })
    expect(readFileSync(paths.joinToken, 'utf8')).not.toBe('')
  })

  it('renames a user-written k0s.yaml and warns about the rename', async () => {
    put(paths.config, 'kind: ClusterConfig\n')
    const distro = k0sDistro({ ...options, content: null })
    await distro.writeFiles(orderOf(), runOptions)
    expect(await distro.warnings(orderOf(), runOptions)).toMatchObject([{ code: 'k0s.file-aside' }])
  })

  it.each([
    [
      'moves aside a kubelet kubeconfig that names another cluster’s CA',
      'agent',
      'https://10.86.0.2:6443',
      'another',
      true,
    ],
    [
      'moves aside the kubelet kubeconfig of a server that was demoted to an agent',
      'agent',
      'https://localhost:6443',
      CA,
      true,
    ],
    [
      'moves aside a demoted server’s kubelet kubeconfig that names the IPv6 loopback address',
      'agent',
      'https://[::1]:6443',
      CA,
      true,
    ],
    [
      'keeps an agent’s kubelet kubeconfig that names this cluster’s CA',
      'agent',
      'https://10.86.0.2:6443',
      CA,
      false,
    ],
    [
      'keeps a server’s kubelet kubeconfig that points to its local API server',
      'server',
      'https://localhost:6443',
      CA,
      false,
    ],
  ] as const)('%s', async (_what, role, server, ca, isGone) => {
    put(paths.kubeletConfig, kubeletConfig(server, ca))
    const distro = k0sDistro({ ...options, content: null })
    const servers = [member('bob', '10.86.0.2')]
    await distro.writeFiles(orderOf({ role, clusterId: CA_SUM, servers }), runOptions)
    expect(existsSync(paths.kubeletConfig)).toBe(!isGone)
  })

  it('moves an expired kubelet certificate aside, so that the kubelet rejoins', async () => {
    const { crt, key } = await sign(await createAuthority('ca'), { commonName: 'ada', uses: ['client'] })
    put(join(paths.kubeletPki, 'kubelet-client-current.pem'), `${crt}${key}`)
    put(paths.kubeletConfig, kubeletConfig('https://10.86.0.2:6443', CA))
    const distro = k0sDistro({ ...options, content: null })
    const order = orderOf({ role: 'agent', clusterId: CA_SUM, servers: [member('bob', '10.86.0.2')] })
    await distro.writeFiles(order, runOptions)
    expect(existsSync(paths.kubeletConfig)).toBe(true)
    const clock = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 400 * 24 * 60 * 60 * 1_000)
    onTestFinished(() => clock.mockRestore())
    await distro.writeFiles(order, runOptions)
    expect(existsSync(paths.kubeletConfig)).toBe(false)
    expect(
      existsSync(join(listQuarantinedK0sData(paths)[0] ?? '', 'kubelet-pki/kubelet-client-current.pem')),
    ).toBe(true)
  })
})

it('a failed download of the k0s cluster CA is repeated', async () => {
  const ensure = vi.fn<ArtefactStore['ensure']>()
  ensure.mockResolvedValueOnce(join(root, 'vanished')).mockResolvedValue(put(join(root, 'fetched'), CA))
  const authority = new ClusterCa(paths, artefactStore(ensure))
  await eventually(() => expect(authority.readPem(orderOf({ clusterId: CA_SUM }))).toBe(CA))
  expect(ensure).toHaveBeenCalledTimes(2)
})
