import { expect, it } from 'vitest'
import { type HostProblem, isError } from '../../../../src/core/base/problem.ts'
import { withNoexecCause } from '../../../../src/core/status/known-causes.ts'
import { problemFromError } from '../../../../src/host/distribution/datastore-problems.ts'
import { unusableBinary } from '../../../../src/host/distribution/kubernetes/problems/kubernetes-problems.ts'
import { noexecProblems, readOnlyEtcProblems } from '../../../../src/host/observe/preflight/storage.ts'
import { read, TOKEN, testFiles } from '../../../config/config-files.ts'

function withNoexec(point: string, distribution: string): HostProblem[] {
  const files = testFiles()
  files.write(
    'proc/self/mountinfo',
    `1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:2 / ${point} rw,noexec - ext4 /dev/sda2 rw\n`,
  )
  const config = read([
    files.write('muster.yaml', `muster: {token: ${TOKEN}, distribution: {${distribution}}}`),
  ])
  return noexecProblems({ ...config, cluster: config.settings.cluster }, files.directory)
}

const DOWNLOAD = `download: {amd64: {checksum: ${'a'.repeat(64)}}}`

it.each([
  ['the data directory', 'error', '/var', '', 'data_dir'],
  ['a downloaded k3s', 'error', '/var/lib/muster', `version: v1.36.3+k3s1, ${DOWNLOAD}`, 'bin_dir'],
  ['a downloaded etcd', 'error', '/var', `kind: etcd, ${DOWNLOAD}`, 'muster.state'],
  ['an installed k3s', 'error', '/tools', 'bin: /tools/k3s', 'distribution.bin '],
  ['only future downloads', 'info', '/var/lib/muster', 'bin: /tools/k3s', 'bin_dir'],
])(
  'noexec for %s has the severity %s, and the hint names the key that moves it',
  (_, severity, point, keys, key) => {
    expect(withNoexec(point, keys)).toMatchObject([
      { code: 'disk.noexec', severity, hint: expect.stringContaining(key) },
    ])
  },
)

it('accepts noexec on /var once the programs are elsewhere', () => {
  expect(withNoexec('/var', 'bin_dir: /tools/bin, data_dir: /tools/data')).toEqual([])
})

it('blames the k3s binary only if no mount keeps it from running', () => {
  const { problem } = unusableBinary('k3s', '/var/k3s', 'EACCES')
  expect(withNoexecCause(problem, () => withNoexec('/var', '')).hint).toContain('remount,bind,exec /var`')
  expect(withNoexecCause(problem, () => withNoexec('/media', ''))).toBe(problem)
})

function withReadOnlyEtc(moreMounts = ''): HostProblem[] {
  const files = testFiles()
  files.write(
    'proc/self/mountinfo',
    `1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:1 /etc /etc ro - ext4 /dev/sda1 rw\n${moreMounts}`,
  )
  const { settings } = read([files.write('muster.yaml', `muster: {token: ${TOKEN}}`)])
  return readOnlyEtcProblems(settings, files.directory)
}

it('reports a read-only /etc, unless /etc/rancher is a writable mount', () => {
  expect(withReadOnlyEtc()).toMatchObject([
    {
      code: expect.toSatisfy((code: string) => isError({ code })),
      message: 'k3s cannot start unless /etc/rancher is writable: /etc is mounted read-only',
    },
  ])
  expect(withReadOnlyEtc('3 2 8:2 / /etc/rancher rw - ext4 /dev/sda2 rw\n')).toEqual([])
})

it('suggests a new disk for a read-only data directory, but not for a read-only /etc/rancher', () => {
  const hintFor = (path: string): string => {
    const error = Object.assign(new Error(`EROFS: read-only file system, mkdir '${path}'`), { code: 'EROFS' })
    return problemFromError(error, '/var/lib/muster').hint
  }
  expect(hintFor('/etc/rancher')).toMatch(/^mount a writable, persistent directory at \/etc\/rancher/)
  expect(hintFor('/var/lib/rancher/k3s')).toContain('replace the disk')
})
