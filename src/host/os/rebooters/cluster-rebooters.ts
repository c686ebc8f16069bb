/** Finds Kubernetes operators, such as kured, that reboot machines without checking that the cluster keeps quorum. */
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, leadsControlPlane, withLocalApi } from '../../distribution/control-plane.ts'
import type { KubernetesApi } from '../../distribution/kubernetes/api.ts'

const OPERATORS_BY_API_GROUP: Readonly<Record<string, ClusterRebooter>> = {
  'operator.kairos.io': {
    unit: 'the Kairos operator',
    behaviour: 'upgrades and reboots machines for each NodeOpUpgrade, all at once by default',
    disableCommand:
      'kubectl delete -n operator-system deployment operator-kairos-operator; kubectl delete crd nodeops.operator.kairos.io nodeopupgrades.operator.kairos.io',
  },
  'upgrade.cattle.io': {
    unit: 'system-upgrade-controller',
    behaviour: 'upgrades and reboots machines for each Plan',
    disableCommand:
      'kubectl delete -n system-upgrade deployment system-upgrade-controller; kubectl delete crd plans.upgrade.cattle.io',
  },
}

const BEHAVIOUR_BY_IMAGE: Readonly<Record<string, string>> = {
  kured: 'reboots machines that are marked as needing a reboot',
  'flatcar-linux-update-operator': 'reboots machines as soon as a Flatcar update is installed',
}
/** kured is safe with this reboot command, which takes the disruption lock. */
const MUSTER_RUN_COMMAND = /\bmuster run\b/

const groupsSchema = z.object({ groups: z.array(z.object({ name: z.string() })) })
const daemonSetsSchema = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ name: z.string().max(253), namespace: z.string().max(253) }),
      spec: z.object({
        template: z.object({
          spec: z.object({
            containers: z.array(
              z.object({
                image: z.string().default(''),
                command: z.array(z.string()).default([]),
                args: z.array(z.string()).default([]),
              }),
            ),
          }),
        }),
      }),
    }),
  ),
})

export async function findClusterRebooters(
  api: Pick<KubernetesApi, 'request'>,
): Promise<readonly ClusterRebooter[]> {
  const { groups } = groupsSchema.parse(JSON.parse(await api.request('GET', '/apis')))
  const { items } = daemonSetsSchema.parse(JSON.parse(await api.request('GET', '/apis/apps/v1/daemonsets')))

  const daemonSetRebooters = items.flatMap(({ metadata: { name, namespace }, spec }): ClusterRebooter[] => {
    const behaviours = spec.template.spec.containers.flatMap(({ image, command, args }) =>
      MUSTER_RUN_COMMAND.test([...command, ...args].join(' '))
        ? []
        : (BEHAVIOUR_BY_IMAGE[shortImageName(image)] ?? []),
    )
    const disableCommand = `kubectl delete -n ${namespace} daemonset ${name}`
    return behaviours
      .slice(0, 1)
      .map((behaviour) => ({ unit: `${namespace}/${name}`, behaviour, disableCommand }))
  })

  return [...groups.flatMap(({ name }) => OPERATORS_BY_API_GROUP[name] ?? []), ...daemonSetRebooters]
}

/** Extracts the short name of an image: `ghcr.io/kubereboot/kured:1.23.0` becomes `kured`. */
const shortImageName = (image: string): string => /([^/:@]+)(?::[^/:@]*)?(?:@[^/]*)?$/.exec(image)?.[1] ?? ''

export interface ClusterRebooters {
  /** Returns the Kubernetes operators that reboot machines. Empty unless this server is the leader. */
  rebootOperators(): readonly ClusterRebooter[]
  stop(): Promise<void>
}

/**
 * How often this server checks whether it is the leader. Only the leader scans for Kubernetes operators that reboot
 * machines, such as kured.
 */
const POLL_INTERVAL_MS = 10_000
/** How often to scan the cluster for Kubernetes operators that reboot machines, such as kured. */
const RESCAN_INTERVAL_MS = 10 * 60_000

export function watchClusterRebooters(
  options: LocalControlPlane & { readonly log: WriteLog },
): ClusterRebooters {
  let rebooters: readonly ClusterRebooter[] = []
  let nextScanAt = 0

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      if (!leadsControlPlane(options)) {
        rebooters = []
        nextScanAt = 0
      } else if (performance.now() >= nextScanAt) {
        nextScanAt = performance.now() + RESCAN_INTERVAL_MS
        rebooters = await withLocalApi(options, findClusterRebooters)
      }
      return POLL_INTERVAL_MS
    },
    onError(error) {
      options.log('warn', 'rebooter.unknown', { message: errorText(error) })
      return POLL_INTERVAL_MS
    },
  })

  return { rebootOperators: () => rebooters, stop: () => loop.stop() }
}

export interface ClusterRebooter {
  /** The name of the service or operator. */
  readonly unit: string
  /** What it does, as a phrase that follows its name. */
  readonly behaviour: string
  /** The command that turns it off. */
  readonly disableCommand: string
}
