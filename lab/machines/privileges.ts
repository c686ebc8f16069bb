/** Whether this process may create the lab's machines. */
import { spawnSync } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'

const CAP_NET_ADMIN = 12n

/**
 * Returns the reason why this process cannot create lab machines, or null if it can. The user ID alone does not tell,
 * because root in a container usually lacks the capabilities.
 */
export function whyNoNamespaces(): string | null {
  if (process.getuid?.() !== 0) return 'not root'
  if (!canMountInNamespace()) return 'no permission to create namespaces (CAP_SYS_ADMIN)'
  if (!hasCapability(CAP_NET_ADMIN)) return 'no permission to configure networks (CAP_NET_ADMIN)'
  try {
    closeSync(openSync('/dev/net/tun', 'r+'))
    return null
  } catch {
    return 'no TUN device (/dev/net/tun)'
  }
}

/** This is tried, because seccomp or AppArmor can forbid what the capabilities allow. */
const canMountInNamespace = (): boolean =>
  spawnSync('unshare', ['--net', '--mount', '--uts', 'mount', '-t', 'tmpfs', 'tmpfs', '/tmp']).status === 0

function hasCapability(bit: bigint): boolean {
  const effective = /^CapEff:\s*(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1] ?? '0'
  return (BigInt(`0x${effective}`) & (1n << bit)) !== 0n
}
