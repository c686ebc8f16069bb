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
/** The kernel's default conntrack timeout for SYN_SENT. muster leaves any other value alone, as an operator set it. */
const KERNEL_TIMEOUT_SECONDS = '120'
const SHORT_TIMEOUT_SECONDS = '5'
/** How often to check the conntrack timeout sysctl, which appears only after kube-proxy loads the kernel module. */
const POLL_INTERVAL_MS = 10_000

export const shortenConntrackTimeout = (isEnabled: () => boolean, sysctlPath = SYSCTL_PATH): ControllerLoop =>
  new ControllerLoop({
    async reconcile() {
      if (isEnabled() && (await readFile(sysctlPath, 'utf8')).trim() === KERNEL_TIMEOUT_SECONDS) {
        await writeFile(sysctlPath, SHORT_TIMEOUT_SECONDS)
      }
      return POLL_INTERVAL_MS
    },
    // Ignore a failure to lower the conntrack timeout, for example if /proc/sys is read-only in a container. The lower
    // timeout is only an optimisation that reduces failed requests during a failover.
    onError: () => POLL_INTERVAL_MS,
    isCoalesced: true,
  })
