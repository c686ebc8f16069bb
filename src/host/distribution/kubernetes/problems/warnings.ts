/** Defines the warnings about a running k3s or k0s, each with a message and a hint. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'

export const releaseTooOld = (
  kind: KubernetesKind,
  version: string,
  limitation: string,
  releases: string,
  severity: HostProblem['severity'],
): HostProblem => ({
  code: `${kind}.old-release`,
  severity,
  message: `${kind} ${version} ${limitation}`,
  hint: `${releases} do not have this limitation: upgrade by setting muster.distribution.version, one minor version at a time`,
})

export const noMirrors = (path: string): HostProblem => ({
  code: 'k3s.no-mirrors',
  message: `muster.distribution.registry is enabled, but ${path} lists no mirrors. k3s shares images between machines only for registries that are listed as mirrors`,
  hint: 'add the line `mirrors: {"*": {}}` to that file, or delete the file so that muster generates a new one',
})

export const noBalancer = (): HostProblem => ({
  code: 'k0s.no-balancer',
  message:
    'this machine is ARMv7, but the configuration has no k0s binary for ARMv7, so servers of other architectures select a node-local load balancer that does not run on ARMv7. Without that load balancer, this machine cannot fail over to another server',
  hint: 'specify the binary under muster.distribution.download.arm, and apply the change with `muster config apply FILE`',
})

export const outdatedNetworkSettings = (service: string): HostProblem => ({
  code: 'k0s.old-network',
  message:
    'k0s still runs with the network settings from an older muster release, so pods on different machines may not reach each other',
  hint: rollingRestartHint(service),
})

export const certificatesExpiring = (
  kind: KubernetesKind,
  service: string,
  expiresAt: Date,
  hasExpired: boolean,
): HostProblem => ({
  code: `${kind}.certificates`,
  message: `the ${kind} certificates on this machine ${hasExpired ? 'expired' : 'expire'} on ${expiresAt.toISOString().slice(0, 10)}; ${kind} cannot work without them, and renews them only at startup`,
  hint: `${rollingRestartHint(service)}; if systemd or OpenRC manages the service, muster does this automatically in the last 45 days`,
})

export const podsCutOff = (service: string): HostProblem => ({
  code: 'k3s.pods-cut-off',
  message:
    'pods on this machine cannot reach pods on other machines: the pod network was lost when the mesh interface was recreated',
  hint: rollingRestartHint(service),
})

export const nodeDeleted = (kind: KubernetesKind, awaitsLock: boolean): HostProblem => ({
  code: `${kind}.node-deleted`,
  message: 'this machine’s Node was deleted from Kubernetes, so the machine runs no apps',
  hint: awaitsLock
    ? 'muster restarts k3s here once the disruption lock is free and a majority of the servers is healthy without this one'
    : 'to register the Node again, run `muster run -- reboot` on this machine. To remove a machine, use `muster node remove`',
})

const rollingRestartHint = (service: string): string =>
  `restart the service on one machine at a time: \`muster run -- systemctl restart ${service}\`, or reboot`
