/**
 * Lowers the conntrack timeout of unanswered TCP connections (SYN_SENT) from 120 s to 5 s.
 *
 * Conntrack remembers the pod that was chosen for a Service connection, even if the pod's machine is dead. A new
 * connection from the same source port goes to that pod again: in 2 of 12 power cuts, requests still failed 30 s later.
 * With the short timeout, a SYN that is retransmitted after 5 s also reaches another pod.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { ControllerLoop } from '../../base/controller-loop.ts'

const SYSCTL_PATH = '/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent'
/** The kernel's default timeout. Any other value was set by an operator, and is left unchanged. */
const KERNEL_SECONDS = '120'
const SECONDS = '5'
/** How often to check the conntrack timeout sysctl, which appears only after kube-proxy loads the kernel module. */
const POLL_MS = 10_000

export const shortenConntrackTimeout = (isWanted: () => boolean, sysctlPath = SYSCTL_PATH): ControllerLoop =>
  new ControllerLoop({
    async reconcile() {
      if (isWanted() && (await readFile(sysctlPath, 'utf8')).trim() === KERNEL_SECONDS)
        await writeFile(sysctlPath, SECONDS)
      return POLL_MS
    },
    // Ignore errors, such as a read-only /proc/sys in a container. With the kernel's default conntrack timeout,
    // failover still works, but a few more client requests are sent to the failed machine.
    onError: () => POLL_MS,
    isCoalesced: true,
  })
