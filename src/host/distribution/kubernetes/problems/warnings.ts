/** Defines the warnings about a running k3s or k0s, each with a message and a hint. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'

export const tooOld = (
  kind: KubernetesKind,
  version: string,
  cannot: string,
  releases: string,
  severity: HostProblem['severity'],
): HostProblem => ({
  code: `${kind}.old-release`,
  severity,
  message: `${kind} ${version} ${cannot}`,
  hint: `${releases} do not have this limitation: upgrade with muster.distribution.version, one minor version at a time`,
})

export const noMirrors = (path: string): HostProblem => ({
  code: 'k3s.no-mirrors',
  severity: 'warning',
  message: `muster.distribution.registry is enabled, but ${path} lists no mirrors, and k3s shares only images from mirrors`,
  hint: 'add the line `mirrors: {"*": {}}` to that file, or delete the file so that muster generates a new one',
})

export const noBalancer = (): HostProblem => ({
  code: 'k0s.no-balancer',
  severity: 'info',
  message:
    'this machine is ARMv7, but the configuration has no k0s binary for ARMv7. Servers of other architectures therefore choose a load balancer that cannot run here, and this machine is disconnected if the server that it joined through goes down',
  hint: 'specify the binary under muster.distribution.download.arm, and apply the change with `muster config apply FILE`',
})

export const oldNetwork = (service: string): HostProblem => ({
  code: 'k0s.old-network',
  severity: 'warning',
  message:
    'k0s still runs with the network settings of an older muster, so pods on different machines may not reach each other',
  hint: rollingRestartHint(service),
})

export const certificatesExpiring = (
  kind: KubernetesKind,
  service: string,
  end: Date,
  isOver: boolean,
): HostProblem => ({
  code: `${kind}.certificates`,
  severity: 'warning',
  message: `the certificates of ${kind} on this machine ${isOver ? 'expired' : 'expire'} on ${end.toISOString().slice(0, 10)}; ${kind} cannot work without them, and renews them only when it starts`,
  hint: `${rollingRestartHint(service)}; if systemd or OpenRC manages the service, muster does this automatically in the last 45 days`,
})

export const podsCutOff = (service: string): HostProblem => ({
  code: 'k3s.pods-cut-off',
  // This is only a warning, because an error would halt the settings rollout that restarts k3s and fixes the problem.
  severity: 'warning',
  message:
    'pods on this machine cannot reach pods on other machines: the pod network was lost when the mesh interface was recreated',
  hint: rollingRestartHint(service),
})

const rollingRestartHint = (service: string): string =>
  `restart the service on one machine at a time: \`muster run -- systemctl restart ${service}\`, or reboot`
