/** How k3s starts its etcd, and restores etcd's data from a snapshot. */
import { spawn } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { buildInfo } from '../kubernetes/build-info.ts'
import { log } from '../kubernetes/log.ts'

export interface EtcdMemberConfig {
  readonly name: string
  readonly address: string
  readonly dataDirectory: string
  /** The path of `server/tls/etcd`. */
  readonly keys: string
  readonly extraArguments: readonly string[]
}

/** `new` and `join` pass an initial member list, `existing` uses etcd's WAL, and `reset` drops all other members. */
export type EtcdStart =
  { readonly as: 'new' | 'reset' | 'existing' } | { readonly as: 'join'; readonly cluster: readonly string[] }

export function etcdArguments(place: EtcdMemberConfig, start: EtcdStart): string[] {
  const { name, address, dataDirectory, keys, extraArguments } = place
  const peerUrl = `https://${address}:2380`
  const isReset = start.as === 'reset'
  const own = `${name}=${peerUrl}`
  // During a reset, etcd listens only on loopback.
  const clientUrls = isReset ? LOOPBACK_CLIENT : `${LOOPBACK_CLIENT},https://${address}:2379`
  return [
    `--name=${name}`,
    `--data-dir=${dataDirectory}`,
    `--listen-client-urls=${clientUrls}`,
    `--listen-peer-urls=${isReset ? 'https://127.0.0.1:2380' : `https://127.0.0.1:2380,${peerUrl}`}`,
    '--listen-metrics-urls=http://127.0.0.1:2381',
    `--advertise-client-urls=${isReset ? LOOPBACK_CLIENT : `https://${address}:2379`}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--cert-file=${join(keys, 'server-client.crt')}`,
    `--key-file=${join(keys, 'server-client.key')}`,
    '--client-cert-auth',
    `--trusted-ca-file=${join(keys, 'server-ca.crt')}`,
    `--peer-cert-file=${join(keys, 'peer-server-client.crt')}`,
    `--peer-key-file=${join(keys, 'peer-server-client.key')}`,
    '--peer-client-cert-auth',
    `--peer-trusted-ca-file=${join(keys, 'peer-ca.crt')}`,
    `--initial-cluster=${start.as === 'join' ? start.cluster.join(',') : own}`,
    `--initial-cluster-state=${start.as === 'new' || isReset ? 'new' : 'existing'}`,
    ...(isReset ? ['--force-new-cluster'] : []),
    ...extraArguments,
  ]
}

const LOOPBACK_CLIENT = 'https://127.0.0.1:2379'

/** Makes a data directory with one member, as k3s does before a reset. */
export async function restoreSnapshot(place: EtcdMemberConfig, snapshot: string): Promise<void> {
  log('info', `fake ${buildInfo.version}: restoring ${snapshot}`)
  rmSync(place.dataDirectory, { recursive: true, force: true })
  const peerUrl = `https://${place.address}:2380`
  const args = [
    ...['snapshot', 'restore', snapshot, `--name=${place.name}`, `--data-dir=${place.dataDirectory}`],
    ...[
      `--initial-cluster=${place.name}=${peerUrl}`,
      `--initial-advertise-peer-urls=${peerUrl}`,
      '--skip-hash-check',
    ],
  ]
  const child = spawn('etcdctl', args, {
    stdio: ['ignore', 'inherit', 'inherit'],
    env: { PATH: process.env.PATH, ETCDCTL_API: '3' },
  })
  const code = await new Promise((resolve) => {
    child.once('error', () => resolve(-1))
    child.once('exit', resolve)
  })
  if (code !== 0) throw new Error(`snapshot restore failed: exit code ${code}`)
}
