/** API servers announce themselves in the datastore, as kube-apiserver does with its leases. */
import { scaled } from './build-info.ts'
import type { EtcdGatewayClient } from './etcd-gateway.ts'

export const API_SERVERS = '/registry/masterleases/'

/** Returns `address:port` for each API server that has registered recently. */
export async function apiServers(etcd: Pick<EtcdGatewayClient, 'list'>): Promise<string[]> {
  return (await etcd.list(API_SERVERS)).map(({ value }) => value).sort()
}

export async function announce(etcd: EtcdGatewayClient, address: string, port: number): Promise<void> {
  const lease = await etcd.grantLease(Math.max(2, Math.ceil(scaled(15_000) / 1_000)))
  await etcd.put(`${API_SERVERS}${address}`, `${address}:${port}`, lease)
}

/** Runs the task periodically, and continues after errors. */
export function every(ms: number, task: () => Promise<void>, failed: (error: unknown) => void): void {
  const round = (): void => {
    task()
      .catch(failed)
      .finally(() => setTimeout(round, scaled(ms)))
  }
  round()
}
