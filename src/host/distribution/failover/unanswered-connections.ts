/**
 * Lets the kernel forget a connection that nobody answers after 5 s, not after two minutes.
 *
 * It remembers which pod it chose for a Service's client, also if that pod's machine was dead. A new connection from
 * the same port then goes there again: in 2 of 12 power cuts some requests failed half a minute later. A client that
 * repeats its SYN after the 5 s also gets another pod.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { ControllerLoop } from '../../base/controller-loop.ts'

const KNOB = '/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent'
/** Any other value is a person's. */
const KERNEL_SECONDS = '120'
const SECONDS = '5'
/** The file appears when kube-proxy has loaded the module. */
const LOOK_MS = 10_000

export const forgetUnansweredConnections = (isWanted: () => boolean, knob = KNOB): ControllerLoop =>
  new ControllerLoop({
    async reconcile() {
      if (isWanted() && (await readFile(knob, 'utf8')).trim() === KERNEL_SECONDS)
        await writeFile(knob, SECONDS)
      return LOOK_MS
    },
    // In a container the file may be read-only, which costs no more than those requests.
    onError: () => LOOK_MS,
    isCoalesced: true,
  })
