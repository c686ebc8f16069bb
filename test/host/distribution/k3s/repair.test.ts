/** The files are laid out as k3s 1.36 leaves them. */

import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { createAuthority } from '../../../../lab/kubernetes/pki.ts'
import { discardTornCredentials } from '../../../../src/host/distribution/k3s/credentials.ts'
import { repairK3sFiles } from '../../../../src/host/distribution/k3s/repair.ts'
import { removeBlankCniState } from '../../../../src/host/distribution/kubernetes/power-cut/torn-files.ts'
import { putFile, testDirectory, useEmptyDirectory } from '../../../directories.ts'
import { pathsIn } from './fixtures.ts'

const [one, other] = await Promise.all([createAuthority('one'), createAuthority('other')])

const root = useEmptyDirectory()

const at = (path: string): string => join(root, 'data', path)

/** Writes files relative to the k3s data directory. A null value deletes the file. */
function put(files: Readonly<Record<string, string | null>>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(at(path)), { recursive: true })
    if (text === null) rmSync(at(path))
    else writeFileSync(at(path), text)
  }
}

async function repairedFiles(): Promise<string[]> {
  const paths = await repairK3sFiles(pathsIn(root))
  expect(paths.filter(existsSync)).toEqual([])
  return paths.map((path) => relative(at(''), path)).sort()
}

describe('the repair of k3s credential files after a power cut', () => {
  const ADMIN = 'server/tls/client-admin'
  const KUBECONFIG = 'server/cred/admin.kubeconfig'
  beforeEach(() =>
    put({
      'server/tls/server-ca.crt': other.crt,
      'server/tls/server-ca.key': other.key,
      'server/tls/dynamic-cert.json': '{}',
      'server/tls/dynamic-cert-regenerate': '',
      [`${ADMIN}.crt`]: `${one.crt}\n${other.crt}`,
      [`${ADMIN}.key`]: one.key,
      [KUBECONFIG]: 'kind: Config\n',
      'server/db/etcd/tombstone': '',
      'agent/images/.cache.json': '',
    }),
  )

  it('keeps files that are intact or are meant to be empty', async () => {
    expect(await repairedFiles()).toEqual([])
  })

  it.each([
    ['agent/client-k3s-controller.key', ''],
    ['agent/containerd/peer.key', '\0'.repeat(227)],
    ['server/tls/etcd/client.crt', one.crt.slice(0, 200)],
    ['server/tls/dynamic-cert.json', '{"da'],
    ['server/cred/ipsec.psk', ''],
    ['server/cred/passwd', ''],
    ['server/db/etcd/name', ''],
  ])('moves the file %s aside if the file is empty or corrupt', async (path, text) => {
    put({ [path]: text })
    expect([await repairedFiles(), await repairedFiles()]).toEqual([[path], []])
  })

  it.each([
    ['admin.kubeconfig is empty', { [KUBECONFIG]: '' }],
    ['admin.kubeconfig is missing', { [KUBECONFIG]: null }],
    ['the private key does not match the certificate', { [`${ADMIN}.key`]: other.key }],
  ])('moves the admin client certificate aside if %s', async (_, files) => {
    put(files)
    expect(await repairedFiles()).toContain(`${ADMIN}.crt`)
    expect(readdirSync(at('server/tls')).join()).toContain('client-admin.crt.torn-')
  })

  it('moves both server-ca.key and dynamic-cert.json aside if server-ca.key is empty', async () => {
    put({ 'server/tls/server-ca.key': '' })
    expect(await repairedFiles()).toEqual(['server/tls/dynamic-cert.json', 'server/tls/server-ca.key'])
  })
})

describe('the node password with which k3s starts', () => {
  const file = (): string => pathsIn(root).nodePassword
  const password = (): Promise<string> => repairedFiles().then(() => readFileSync(file(), 'utf8'))

  it('is generated on a new machine, and is readable only by its owner', async () => {
    expect(await password()).toMatch(/^[0-9a-f]{32}\n$/)
    for (const path of [file(), pathsIn(root).savedNodePassword])
      expect(statSync(path).mode & 0o777).toBe(0o600)
  })

  it.each([
    ['deleted', () => rmSync(dirname(file()), { recursive: true })],
    ['emptied', () => writeFileSync(file(), '')],
    ['replaced', () => writeFileSync(file(), 'of the image\n')],
  ])('stays the existing one after the file in /etc was %s', async (_, change) => {
    putFile(file(), 'of k3s\n')
    expect(await password()).toBe('of k3s\n')
    change()
    expect(await password()).toBe('of k3s\n')
  })
})

describe('the directory into which k3s extracts its bundled programs', () => {
  const VERSION = `data/${'ab'.repeat(32)}`
  const BIN = `${VERSION}/bin`
  const sumOf = (name: string): string => `${createHash('sha256').update(name).digest('hex')}  ${name}\n`
  beforeEach(() => {
    put({
      [`${BIN}/cni`]: 'cni',
      [`${BIN}/k3s`]: 'k3s',
      [`${BIN}/.sha256sums`]: sumOf('cni') + sumOf('k3s'),
      [`${BIN}/.links`]: 'bridge cni\n',
      'data/cni/of-a-person': 'plugin',
    })
    symlinkSync('cni', at(`${BIN}/bridge`))
    symlinkSync(at(`${BIN}/cni`), at('data/cni/bridge'))
    symlinkSync(at(VERSION), at('data/current'))
  })

  it('is not checked for corruption again after passing the check once', async () => {
    expect(await repairedFiles()).toEqual([])
    put({ [`${BIN}/k3s`]: 'patched' })
    expect(await repairedFiles()).toEqual([])
  })

  it.each([
    ['is kept if k3s has only changed the target of the iptables symlink', 'xtables-nft-multi', []],
    ['is removed if a symlink in it points to a missing program', 'missing', [VERSION]],
  ])('%s', async (_, target, removed) => {
    put({ [`${BIN}/.links`]: 'aux/iptables iptables-detect.sh\n', [`${BIN}/aux/xtables-nft-multi`]: 'nft' })
    symlinkSync(target, at(`${BIN}/aux/iptables`))
    expect(await repairedFiles()).toEqual(removed)
  })

  it('is kept while a process runs from it, even if it is corrupt', async () => {
    put({ [`${BIN}/k3s`]: 'k' })
    copyFileSync('/bin/sh', at(`${BIN}/sh`))
    const shim = spawn(at(`${BIN}/sh`))
    const removed = await repairedFiles()
    shim.stdin.end()
    await once(shim, 'exit')
    expect(removed).toEqual([])
    expect(await repairedFiles()).toEqual([VERSION])
  })

  it.each([
    ['a program in it is truncated', { [`${BIN}/k3s`]: 'k' }],
    ['a program is missing', { [`${BIN}/k3s`]: null }],
    ['its .sha256sums file is empty', { [`${BIN}/.sha256sums`]: '' }],
    [
      'a program is empty, even if a truncated .sha256sums file no longer lists that program',
      { [`${BIN}/.sha256sums`]: sumOf('cni'), [`${BIN}/k3s`]: '' },
    ],
    ['one of its symlinks is missing', { [`${BIN}/bridge`]: null }],
    ['a CNI plugin’s symlink is missing from data/cni', { 'data/cni/bridge': null }],
  ])('is removed if %s', async (_, files) => {
    put(files)
    expect(await repairedFiles()).toEqual([VERSION])
    expect(readdirSync(at('data'))).toEqual(['cni'])
  })
})

it('the clean-up of /var/lib/cni deletes empty state files, but keeps the empty lock file', async () => {
  const network = 'var/lib/cni/networks/cbr0'
  put({
    [`${network}/lock`]: '',
    [`${network}/10.42.0.2`]: 'pod',
    [`${network}/10.42.0.3`]: '',
    'var/lib/cni/flannel/pod': '',
  })
  expect(await removeBlankCniState(at(''))).toHaveLength(2)
  expect(readdirSync(at(network))).toEqual(['10.42.0.2', 'lock'])
})

it('a certificate that looks complete but cannot be parsed is discarded, so that k3s issues a new one', async () => {
  const machine = pathsIn(testDirectory())
  const { crt, key } = await createAuthority('ada')
  putFile(join(machine.agent, 'client-kubelet.key'), key)
  const certificate = putFile(join(machine.agent, 'client-kubelet.crt'), crt.replace(/\n.{64}/, '\n'))
  expect(await discardTornCredentials(machine)).toEqual([certificate])
})
