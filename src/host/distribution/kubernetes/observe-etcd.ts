/** Reads client certificates and polls the embedded etcd, for both k3s and k0s. */
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import type { EtcdClient, EtcdMember } from '../etcd/client.ts'
import { ETCD_UNOBSERVED, type EtcdObservation, nodeOfMember, observeMembers } from '../etcd/observe.ts'
import { type ClientCredentials, KubernetesApiError } from './api.ts'
import { readIfExists } from './managed-files.ts'
import { ETCD_CLIENT_PORT } from './paths.ts'

export async function readCredentials(
  ...paths: readonly [ca: string, cert: string, key: string]
): Promise<ClientCredentials | null> {
  const texts = await Promise.all(paths.map((path) => readIfExists(path).catch(() => null)))
  const [ca, cert, key] = texts
  return ca && cert && key ? { ca, cert, key } : null
}

export async function observeEtcd(
  spec: KubernetesSpec,
  etcd: EtcdClient | null,
  nodeOf: (member: string) => string,
  readEarlyRole?: () => Promise<'voter' | 'learner' | null>,
): Promise<EtcdObservation> {
  if (etcd === null) return ETCD_UNOBSERVED

  const { self, members, servers, gone, evict } = spec
  const knownMembers = [self, ...members, ...servers]
  const addresses = {
    localUrl: etcdUrl('127.0.0.1', ETCD_CLIENT_PORT),
    address: self.address,
    clientPort: ETCD_CLIENT_PORT,
    otherAddresses: members.map(({ address }) => address),
    nodeOf: (member: EtcdMember) =>
      nodeOfMember(member, member.name === '' ? null : nodeOf(member.name), knownMembers, [
        ...gone,
        ...evict,
      ]),
  }

  return observeMembers(etcd, addresses, readEarlyRole)
}

/** Returns null on any API error, including timeouts. */
export async function nullOnApiError<T>(call: Promise<T>): Promise<T | null> {
  try {
    return await call
  } catch (error) {
    if (error instanceof KubernetesApiError) return null
    throw error
  }
}
