import { describe, expect, it } from 'vitest'
import {
  type EtcdMemberConfig,
  etcdArguments,
  isSameMember,
} from '../../../../src/host/distribution/etcd/arguments.ts'
import { credentialPaths } from '../../../../src/host/distribution/etcd/credentials.ts'

const place: EtcdMemberConfig = {
  name: 'node-1',
  address: '10.86.0.1',
  clientPort: 2379,
  peerPort: 2380,
  dataDirectory: '/var/lib/muster/etcd/data/etcd',
  credentials: credentialPaths('/run/muster.run/etcd'),
}
const flags = (more: Partial<EtcdMemberConfig> = {}): string[] =>
  etcdArguments(
    { ...place, ...more },
    { state: 'existing', otherPeerUrls: ['https://10.86.0.2:2380'], token: 'g.1' },
  )

describe('the etcd arguments that muster generates', () => {
  it('require client and peer certificates from the cluster CA, and refer to keys only by file path', () => {
    const given = flags()
    expect(given).toEqual(expect.arrayContaining(['--client-cert-auth', '--peer-client-cert-auth']))
    for (const flag of ['--trusted-ca-file', '--peer-trusted-ca-file']) {
      expect(given).toContain(`${flag}=/run/muster.run/etcd/ca.pem`)
    }
    expect(given.filter((text) => text.includes('http:'))).toEqual([])
  })

  it('make etcd listen only on the address that the plan assigns to the machine', () => {
    const urls = flags().filter((text) => /-urls=/.test(text))
    expect(urls).toHaveLength(4)
    for (const url of urls) expect(url).toMatch(/=https:\/\/10\.86\.0\.1:23(79|80)$/)
    expect(flags({ address: 'fd00::1' })).toContain('--listen-peer-urls=https://[fd00::1]:2380')
  })

  it('list all initial members in --initial-cluster, and set a cluster-specific --initial-cluster-token', () => {
    expect(flags()).toContain(
      '--initial-cluster=node-1=https://10.86.0.1:2380,member-0=https://10.86.0.2:2380',
    )
    expect(flags()).toContain('--initial-cluster-token=g.1')
  })

  it('set longer heartbeat and election timeouts if the latency between the servers is high', () => {
    expect(flags()).toEqual(expect.arrayContaining(['--heartbeat-interval=250', '--election-timeout=2500']))
    const far = flags({ heartbeatMs: 1_000 })
    expect(far).toEqual(expect.arrayContaining(['--heartbeat-interval=1000', '--election-timeout=10000']))
    expect(isSameMember(flags(), far)).toBe(true)
  })

  it('count as matching a running etcd process only if the name, address, ports, data directory and key files are the same', () => {
    expect(isSameMember([...flags(), '--experimental-more'], flags())).toBe(true)
    for (const change of [
      { name: 'other' },
      { address: '10.86.0.9' },
      { clientPort: 1 },
      { peerPort: 1 },
      { dataDirectory: '/elsewhere' },
      { credentials: credentialPaths('/elsewhere') },
    ]) {
      expect(isSameMember(flags(), flags(change))).toBe(false)
    }
  })
})
