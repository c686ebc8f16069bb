import { expect, it } from 'vitest'
import { configuredHosts } from '../../src/config.ts'
import { read, TOKEN, testFiles } from './config-files.ts'

const CHECKSUM = 'a'.repeat(64)

function hostsOf(lines: string, env: Readonly<Record<string, string>> = {}): string[] {
  const file = testFiles().write('muster.yaml', `muster:\n  token: ${TOKEN}\n  ${lines}\n`)
  return configuredHosts(read([file], { env })).map(({ role, host }) => `${role} ${host}`)
}

it('the default configuration names no host, so a new machine looks up no name', () => {
  expect(hostsOf('distribution: {kind: k3s}')).toEqual([])
})

it.each([
  ['discovery: {peers: ["10.86.1.1:7000"]}', ['peer 10.86.1.1']],
  [
    'os: {registries: [{host: "10.42.1.1:5000", mirror: cache.test/hub}]}',
    ['registry 10.42.1.1', 'registry cache.test'],
  ],
  [
    `distribution: {kind: k3s, images: [{url: "http://10.43.1.1/images.tar", checksum: ${CHECKSUM}}]}`,
    ['download server 10.43.1.1'],
  ],
])('the setting %s names %j', (lines, hosts) => {
  expect(hostsOf(lines)).toEqual(hosts)
})

it('proxies and the k3s mirror are listed without their passwords', () => {
  const env = {
    HTTPS_PROXY: 'http://anna:secret@10.86.1.1:3128',
    MUSTER_K3S_MIRROR: 'http://a:b@10.86.1.2/k3s',
  }
  expect(hostsOf('distribution: {kind: k3s}', env)).toEqual(['proxy 10.86.1.1', 'download server 10.86.1.2'])
})
