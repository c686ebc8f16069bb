/** Whether this process may create the lab's machines. */
import { closeSync, openSync } from 'node:fs'

/** Returns the reason why this process cannot create lab machines, or null if it can. */
export function whyNoNamespaces(): string | null {
  if (process.getuid?.() !== 0) return 'not root'
  try {
    closeSync(openSync('/dev/net/tun', 'r+'))
    return null
  } catch {
    return 'no TUN device (/dev/net/tun)'
  }
}
