/** Defines the problems that a server reports about the shared address (the cluster's virtual IP). */
import type { Explanation, HostProblem } from '../../../core/base/problem.ts'

const CHOOSE_ANOTHER_HINT = 'choose another free address with `muster config set address IP`'
const KUBE_VIP_HINT =
  'If kube-vip on a server uses the address, run `muster config unset distribution.kubevip`, wait until `muster rollout status` says done, then run `kubectl -n kube-system delete daemonset kube-vip`'

/** Reports that another machine already uses the cluster's virtual IP. `mac` is null if unknown. */
export const addressTakenProblem = (address: string, mac: string | null): HostProblem => ({
  code: 'address.taken',
  message: `another machine${mac === null ? '' : ` (${mac})`} already uses the shared address ${address}, so no server claims the address`,
  hint: `find that machine and give it another address, or ${CHOOSE_ANOTHER_HINT}. ${KUBE_VIP_HINT}`,
})

export const addressContestedProblem = (address: string, mac: string): HostProblem => ({
  code: 'address.contested',
  message: `another machine (${mac}) also uses the shared address ${address}, so some clients reach that machine instead`,
  hint: `find that machine and give it another address, or ${CHOOSE_ANOTHER_HINT}. ${KUBE_VIP_HINT}`,
})

export const addressOutsideNetworkProblem = (address: string, route: Explanation | null): HostProblem => ({
  code: 'address.no-network',
  message: route
    ? `this server cannot hold the shared address ${address}, because ${route.message}`
    : `this server is not in the network of the shared address ${address}, so it cannot hold that address`,
  hint:
    route?.hint ??
    `connect the server to that network; if no server is in that network, ${CHOOSE_ANOTHER_HINT}`,
})

export const addressIsLocalProblem = (address: string, device: string): HostProblem => ({
  code: 'address.own',
  message: `the shared address ${address} is this machine’s own address (${device})`,
  hint: `give this machine another address, or ${CHOOSE_ANOTHER_HINT}. ${KUBE_VIP_HINT}`,
})

export const addressNotSetProblem = (address: string, reason: string): HostProblem => ({
  code: 'address.not-set',
  message: `cannot set or remove the shared address ${address} on this machine: ${reason}`,
  hint: 'fix this error, so that this server can hold the virtual IP address again. Meanwhile, only another server can hold it',
})
