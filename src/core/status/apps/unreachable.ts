/** Explains why running apps are unreachable through the cluster's virtual IP, an Ingress or a load balancer. */

import { joinNames } from '../../base/join-names.ts'
import { clusterK3sSettings, type K3sSettings } from '../../kubernetes/k3s-settings.ts'
import type { KubernetesSettings } from '../../kubernetes/settings.ts'
import type { StatusDocument } from '../status.ts'
import { listIngressGroups } from './ingress.ts'
import { type AppService, fullName, type WorkloadIndex } from './workloads.ts'

/** The time that k3s is given to install Traefik and its load balancer, before they are reported as missing. */
const INSTALL_GRACE_MS = 3 * 60_000
const LISTED_CLASSES_MAX = 3
const LOCAL_POLICY_HINT = 'run one on every server, or remove `externalTrafficPolicy: Local`'

export function unreachableAppWarnings(
  index: WorkloadIndex,
  status: StatusDocument,
  settings: Pick<KubernetesSettings, 'server'> | null,
  wallMs: number,
): string[] {
  const isPastGrace = ({ createdAt }: { readonly createdAt: number }): boolean =>
    wallMs - createdAt >= INSTALL_GRACE_MS

  const groupsWithoutController = listIngressGroups(index).filter(
    ({ controllers, isControllerKnown, ingresses }) =>
      controllers.length === 0 && isControllerKnown && ingresses.some(isPastGrace),
  )

  // Skip Services that use the built-in load balancer of k3s, because a failure of its DaemonSet is reported
  // separately.
  const isBalancedByK3s = balancedByK3s(index)
  const servicesWithoutAddress = index.snapshot.services.filter(
    (service) =>
      service.type === 'LoadBalancer' &&
      service.addresses.length === 0 &&
      isPastGrace(service) &&
      !isBalancedByK3s(service),
  )

  return [
    ...groupsWithoutController.slice(0, LISTED_CLASSES_MAX).map(({ className, ingresses }) => {
      const names = joinNames(ingresses.map(fullName))
      const installation = traefikInstallation(index, className)
      if (installation !== null) return `the Ingress ${names}: ${installation}`
      return className === null
        ? `the Ingress ${names}: the cluster has no Ingress controller; install one`
        : `the Ingress ${names}: the cluster has no controller for the class ${className}; install one, or name another class`
    }),
    ...(servicesWithoutAddress.length === 0
      ? []
      : [
          `the LoadBalancer ${joinNames(servicesWithoutAddress.map(fullName))}: no load balancer gives it an address; install one, or use its NodePort`,
        ]),
    ...sharedAddressWarnings(index, status, clusterK3sSettings(settings ?? null, 'server')),
  ]
}

/** Describes k3s' unfinished Helm job for Traefik. Null if there is none, or if the class is another controller's. */
export function traefikInstallation({ snapshot }: WorkloadIndex, className: string | null): string | null {
  const pod = snapshot.placement?.pods.find(
    (candidate) =>
      fullName(candidate).startsWith('kube-system/helm-install-traefik-') && !candidate.isTerminated,
  )
  const usesOtherController = className != null && className !== 'traefik'
  if (pod === undefined || usesOtherController) return null

  const locationText = pod.machine === null ? '' : ` on ${pod.machine}`
  const state = pod.failure?.slice(0, 500) ?? (pod.isRunning ? 'it is running' : 'it is starting')
  return `k3s is still installing Traefik with the pod ${fullName(pod)}${locationText}: ${state}`
}

/** Returns a test for the Services that k3s' own load balancer serves. The labels of its DaemonSets name them. */
export function balancedByK3s({ snapshot }: WorkloadIndex): (service: AppService) => boolean {
  const label = 'svccontroller.k3s.cattle.io/svc'
  const names = new Set(
    snapshot.workloads.map(({ labels }) => `${labels[`${label}namespace`]}/${labels[`${label}name`]}`),
  )
  return (service) => names.has(fullName(service))
}

function sharedAddressWarnings(index: WorkloadIndex, status: StatusDocument, server: K3sSettings): string[] {
  if (status.cluster.address === undefined) return []
  const { address, holder } = status.cluster.address
  if (address.includes(':')) {
    return [
      `any app at ${address}: an IPv6 address serves only Kubernetes’ API; for apps, use an IPv4 address`,
    ]
  }

  const nodePortServices = joinNames(nodePortsOf(index).map(fullName))
  const proxyError = nodePortServices === '' ? null : nodePortError(server)
  const names = holder === null ? '' : localNodePortsMissingOn([holder], index)

  return [
    ...(proxyError === null ? [] : [`the NodePort ${nodePortServices} at ${address}: ${proxyError}`]),
    ...(names === ''
      ? []
      : [
          `the NodePort ${names} at ${address}: ${holder} has the address, but none of its pods; ${LOCAL_POLICY_HINT}`,
        ]),
  ]
}

/** Lists what may keep clients from an app at the shared address, but is not known to do so now. */
export function sharedAddressRisks(
  index: WorkloadIndex,
  { cluster, nodes }: StatusDocument,
  settings: Pick<KubernetesSettings, 'server'> | null,
): string[] {
  if (cluster.address === undefined || cluster.address.address.includes(':')) return []
  const { address, holder } = cluster.address

  const otherServers = nodes.filter(({ name, role, alive }) => role === 'server' && alive && name !== holder)
  const names = localNodePortsMissingOn(
    otherServers.map(({ name }) => name),
    index,
  )
  const nodePortServices = joinNames(nodePortsOf(index).map(fullName))
  const lacksProxy = clusterK3sSettings(settings, 'server').isOn('disable-kube-proxy')

  return [
    ...(names === ''
      ? []
      : [
          `the NodePort ${names} will not answer at ${address} once that moves to a server with none of its pods; ${LOCAL_POLICY_HINT}`,
        ]),
    ...(lacksProxy && nodePortServices !== ''
      ? [
          `the NodePort ${nodePortServices} may be closed at ${address} without kube-proxy, because Cilium serves only one address of a network interface`,
        ]
      : []),
  ]
}

const nodePortsOf = ({ snapshot }: WorkloadIndex): AppService[] =>
  snapshot.services.filter(({ type }) => type === 'NodePort')

/**
 * Names the running NodePort Services with `externalTrafficPolicy: Local` that lack a pod on one of the machines. The
 * policy does not affect the port of k3s' load balancer, whose pod forwards the traffic from inside the cluster.
 */
function localNodePortsMissingOn(machines: readonly string[], index: WorkloadIndex): string {
  const isMissing = (service: AppService): boolean => {
    const podMachines = index.machinesOf(index.workloadsBehind(service))
    return service.isLocal && podMachines.size > 0 && machines.some((name) => !podMachines.has(name))
  }

  return joinNames(nodePortsOf(index).filter(isMissing).map(fullName))
}

/**
 * Returns why the given k3s settings make NodePorts unreachable on the cluster's virtual IP, or null if they do not.
 * k0s needs no such check, because its kube-proxy runs in iptables mode.
 */
function nodePortError(server: K3sSettings): string | null {
  const addresses = server.componentValue('kube-proxy-arg', 'nodeport-addresses')
  if (addresses === 'primary') return 'kube-proxy’s `nodeport-addresses=primary` excludes that address'
  return addresses === null && server.componentValue('kube-proxy-arg', 'proxy-mode') === 'nftables'
    ? 'in nftables mode, kube-proxy does not serve that address; run `muster config add distribution.args --kube-proxy-arg=nodeport-addresses=0.0.0.0/0`'
    : null
}
