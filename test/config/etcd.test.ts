import { expect, it } from 'vitest'
import { printableConfig } from '../../src/config.ts'
import { errorsOf, read, short, TOKEN, testFiles } from './config-files.ts'

it('muster reads the checksum of the etcd download from the SHA256SUMS file named in distribution.download', () => {
  const files = testFiles()
  const [name, sha256] = ['etcd-v3.5.21-linux-amd64.tar.gz', 'a'.repeat(64)]
  files.write('SHA256SUMS', `${sha256}  ${name}\n${'b'.repeat(64)}  etcd-v3.5.21-linux-arm64.tar.gz\n`)
  const url = `https://files.test/v3.5.21/${name}`
  const configFor = (kind: string): string => {
    const download = `{amd64: {url: "${url}", checksum: SHA256SUMS}}`
    const text = `muster: {token: ${TOKEN}, distribution: {kind: ${kind}, download: ${download}}}`
    return files.write(`${kind}.yaml`, text)
  }
  const config = read([configFor('etcd')])
  expect(config.etcd).toEqual([{ arch: 'amd64', url, sha256 }])
  expect(config.settings.cluster.k3s).toBeNull()
  const printed = printableConfig(config).replace(/token: .*/, `token: ${TOKEN}`)
  expect(read([files.write('printed.yaml', printed)]).etcd).toEqual(config.etcd)
  expect(errorsOf([configFor('none')]).map(short)).toEqual([
    expect.stringContaining('distribution.download: this key cannot be used when distribution.kind is none'),
  ])
})
