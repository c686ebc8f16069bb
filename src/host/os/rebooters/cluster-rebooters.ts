/** Finds Kubernetes operators, such as kured, that reboot machines without checking that the cluster keeps quorum. */
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, leadsControlPlane, withOwnApi } from '../../distribution/control-plane.ts'
import type { KubernetesApi } from '../../distribution/kubernetes/api.ts'

const BY_GROUP: Readonly<Record<string, RebootingProgram>> = {
  'operator.kairos.io': {
    unit: 'the Kairos operator',
    does: 'upgrades and reboots machines for each NodeOpUpgrade, all at once by default',
    off: 'kubectl delete -n operator-system deployment operator-kairos-operator; kubectl delete crd nodeops.operator.kairos.io nodeopupgrades.operator.kairos.io',
  },
  'upgrade.cattle.io': {
    unit: 'system-upgrade-controller',
    does: 'upgrades and reboots machines for each Plan',
    off: 'kubectl delete -n system-upgrade deployment system-upgrade-controller; kubectl delete crd plans.upgrade.cattle.io',
  },
}

const BY_IMAGE: Readonly<Record<string, string>> = {
  kured: 'reboots machines that are marked as needing a reboot',
  'flatcar-linux-update-operator': 'reboots machines as soon as a Flatcar update is installed',
}
/** Matches `muster run` and its alias. kured is safe with this reboot command, which takes the disruption lock. */
const BY_MUSTER = /\bmuster (?:act )?run\b/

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
): Promise<readonly RebootingProgram[]> {
  const { groups } = groupsSchema.parse(JSON.parse(await api.request('GET', '/apis')))
  const { items } = daemonSetsSchema.parse(JSON.parse(await api.request('GET', '/apis/apps/v1/daemonsets')))
  const onMachines = items.flatMap(({ metadata: { name, namespace }, spec }): RebootingProgram[] => {
    const found = spec.template.spec.containers.flatMap(({ image, command, args }) =>
      BY_MUSTER.test([...command, ...args].join(' ')) ? [] : (BY_IMAGE[nameOf(image)] ?? []),
    )
    const off = `kubectl delete -n ${namespace} daemonset ${name}`
    return found.slice(0, 1).map((does) => ({ unit: `${namespace}/${name}`, does, off }))
  })
  return [...groups.flatMap(({ name }) => BY_GROUP[name] ?? []), ...onMachines]
}

/** Extracts the short name of an image: `ghcr.io/kubereboot/kured:1.23.0` becomes `kured`. */
const nameOf = (image: string): string => /([^/:@]+)(?::[^/:@]*)?(?:@[^/]*)?$/.exec(image)?.[1] ?? ''

export interface ClusterRebooters {
  /** Returns the Kubernetes operators that reboot machines. Empty unless this server is the leader. */
  found(): readonly RebootingProgram[]
  stop(): Promise<void>
}

/**
 * How often this server checks whether it is the leader. Only the leader scans for Kubernetes operators that reboot
 * machines, such as kured.
 */
const POLL_MS = 10_000
/** How often to scan the cluster for Kubernetes operators that reboot machines, such as kured. */
const RESCAN_MS = 10 * 60_000

export function watchClusterRebooters(
  options: LocalControlPlane & { readonly log: WriteLog },
): ClusterRebooters {
  let found: readonly RebootingProgram[] = []
  let next = 0
  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      if (!leadsControlPlane(options)) {
        found = []
        next = 0
      } else if (performance.now() >= next) {
        next = performance.now() + RESCAN_MS
        found = await withOwnApi(options, findClusterRebooters)
      }
      return POLL_MS
    },
    onError(error) {
      options.log('warn', 'rebooter.unknown', { message: errorText(error) })
      return POLL_MS
    },
  })
  return { found: () => found, stop: () => loop.stop() }
}

export interface RebootingProgram {
  readonly unit: string
  readonly does: string
  readonly off: string
}
