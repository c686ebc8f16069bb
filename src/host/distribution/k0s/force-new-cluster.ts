/** Recovers k0s from quorum loss, for which it has no command, by running its etcd with --force-new-cluster. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import { forceNewCluster } from '../etcd/force-new-cluster.ts'
import type { ResetContext } from '../kubernetes/distro.ts'
import { ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../kubernetes/paths.ts'
import { resetFailed } from '../kubernetes/problems/restore-problems.ts'
import { DATASTORE_REQUEST_TIMEOUT_MS } from '../timing.ts'
import { readData } from './data.ts'
import type { K0sPaths } from './paths.ts'

export function forceNewK0sCluster(
  spec: KubernetesSpec,
  paths: K0sPaths,
  environment: Readonly<Record<string, string>>,
  resetContext: ResetContext,
): Promise<void> {
  const resetOptions = {
    data: { path: paths.data, markerPath: paths.marker, modifiedPath: paths.etcd },
    dataDirectory: paths.etcd,
    binary: findEtcdBinary(paths),
    args: loopbackArguments(spec.self.name, paths),
    environment,
    log: join(paths.state, 'etcd.log'),
    isAlone: hasQuorumAlone,
    toError: ({ text }: { readonly text: string }) => resetFailed('k0s', text),
  }
  return forceNewCluster(spec, readData(paths), resetOptions, resetContext)
}

/** Returns the etcd binary that k0s has extracted, or the system's etcd for k0s builds that embed none. */
function findEtcdBinary({ data }: K0sPaths): string {
  const extractedBinary = join(data, 'bin/etcd')
  return existsSync(extractedBinary) ? extractedBinary : 'etcd'
}

/** etcd's metrics listener, which serves health checks without a client certificate, and exposes no data. */
const HEALTH_URL = 'http://127.0.0.1:2381'

/** Builds the flags to run etcd on loopback only. Client certificates are required, to keep local users out. */
function loopbackArguments(name: string, { etcd, pki }: K0sPaths): string[] {
  const clientUrl = etcdUrl('127.0.0.1', ETCD_CLIENT_PORT)
  const peerUrl = etcdUrl('127.0.0.1', ETCD_PEER_PORT)
  const keyDirectory = join(pki, 'etcd')
  return [
    `--name=${name}`,
    `--data-dir=${etcd}`,
    `--listen-client-urls=${clientUrl}`,
    `--advertise-client-urls=${clientUrl}`,
    `--trusted-ca-file=${keyDirectory}/ca.crt`,
    `--cert-file=${keyDirectory}/server.crt`,
    `--key-file=${keyDirectory}/server.key`,
    '--client-cert-auth=true',
    `--listen-peer-urls=${peerUrl}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--initial-cluster=${name}=${peerUrl}`,
    `--peer-trusted-ca-file=${keyDirectory}/ca.crt`,
    `--peer-cert-file=${keyDirectory}/peer.crt`,
    `--peer-key-file=${keyDirectory}/peer.key`,
    '--peer-client-cert-auth=true',
    `--listen-metrics-urls=${HEALTH_URL}`,
  ]
}

/**
 * Whether etcd is healthy after `--force-new-cluster`, ignoring the NOSPACE alarm. etcd runs cut off from its peers at
 * this point, so it can have a quorum only if it has become a single-member cluster.
 */
async function hasQuorumAlone(): Promise<boolean> {
  try {
    const response = await fetch(`${HEALTH_URL}/health?exclude=NOSPACE`, {
      signal: AbortSignal.timeout(DATASTORE_REQUEST_TIMEOUT_MS),
    })
    return response.ok
  } catch {
    return false
  }
}
