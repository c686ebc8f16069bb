/** Reads and writes keys with etcd's own client, and the certificates that the driver created. */
import type { LabHost } from './host.ts'

/** @throws with etcdctl's message */
export async function etcdctl(
  host: LabHost,
  credentials: string,
  addresses: readonly string[],
  args: readonly string[],
): Promise<string> {
  const endpoints = addresses.map((address) => `https://${address}:2379`).join(',')
  const result = await host.exec(
    [
      'etcdctl',
      `--endpoints=${endpoints}`,
      `--cacert=${credentials}/ca.pem`,
      `--cert=${credentials}/client.pem`,
      `--key=${credentials}/client.pem`,
      '--dial-timeout=2s',
      '--command-timeout=3s',
      ...args,
    ],
    { env: { ETCDCTL_API: '3' }, timeoutMs: 8_000 },
  )
  if (result.exitCode !== 0) {
    // Only the last line of stderr is a readable error message.
    throw new Error(`etcdctl ${args[0]} on ${host.name}: ${result.stderr.trim().split('\n').at(-1)}`)
  }
  return result.stdout
}

export interface KeyValueClient {
  put(host: LabHost, addresses: readonly string[], key: string, value: string): Promise<void>
  get(host: LabHost, addresses: readonly string[], key: string): Promise<string>
}

export interface EtcdKeys extends KeyValueClient {
  under(host: LabHost, addresses: readonly string[], prefix: string): Promise<Map<string, string>>
}

/** @param credentials directory of the client's certificates on that host */
export function keyValue(credentials: (host: LabHost) => string): EtcdKeys {
  return {
    put: async (host, addresses, key, value) => {
      await etcdctl(host, credentials(host), addresses, ['put', key, value])
    },
    get: async (host, addresses, key) =>
      (await etcdctl(host, credentials(host), addresses, ['get', key, '--print-value-only'])).trimEnd(),
    under: async (host, addresses, prefix) => {
      const text = await etcdctl(host, credentials(host), addresses, ['get', prefix, '--prefix'])
      const lines = text.split('\n').filter(Boolean)
      // Keys and values alternate.
      return new Map(lines.flatMap((key, i) => (i % 2 === 0 ? [[key, lines[i + 1] ?? ''] as const] : [])))
    },
  }
}
