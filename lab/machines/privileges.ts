/** Whether this process may create the lab's machines. */
import { closeSync, openSync } from 'node:fs'

/** Null where namespaces are possible. */
export function whyNoNamespaces(): string | null {
  if (process.getuid?.() !== 0) return 'not root'
  try {
    closeSync(openSync('/dev/net/tun', 'r+'))
    return null
  } catch {
    return 'no TUN device (/dev/net/tun)'
  }
}
