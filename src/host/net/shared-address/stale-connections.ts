/**
 * Deletes the conntrack entries of packets that reached this server while it did not have the virtual IP.
 *
 * A hostPort's DNAT rule matches only local addresses, and the kernel applies NAT rules only to a connection's first
 * packet. When the address returns, a retransmitted SYN would therefore bypass the rule and be refused. A UDP flow
 * would bypass the rule for as long as the client keeps sending.
 */
import { runProgram } from '../../base/run-program.ts'
import { toolEnvironment } from '../mesh/network-tools.ts'

const TIMEOUT_MS = 5_000

const FILTERS = { tcp: ['--proto', 'tcp', '--state', 'SYN_SENT'], udp: ['--proto', 'udp'] } as const

/** Ignores failures, because `conntrack` is optional, and exits with an error if no entry matches. */
export async function deleteStaleConnections(
  address: string,
  protocol: keyof typeof FILTERS,
  bundledTools: string,
): Promise<void> {
  const env = toolEnvironment()
  // An entry without DNAT expects its replies from the virtual IP itself.
  const args = ['--delete', '--orig-dst', address, '--reply-src', address, ...FILTERS[protocol]]
  await runProgram('conntrack', args, {
    env: { ...env, PATH: `${env.PATH}:${bundledTools}` },
    isEnvWhole: true,
    timeoutMs: TIMEOUT_MS,
  })
}
