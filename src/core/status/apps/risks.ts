/** Warns about single points of failure: the apps that would go down if one machine failed. */
import { compareText } from '../../base/ids.ts'
import { joinNames } from '../../base/join-names.ts'
import { type AppHealth, isKubernetesOwn } from '../health.ts'
import { CROWDING_HINTS, crowdingOf } from './crowding.ts'
import { missingImagesOf, movablePodOf } from './images.ts'
import { type Entrance, ingressGroupsOf } from './ingress.ts'
import { fullName, groupBy, type Workload, type WorkloadIndex } from './workloads.ts'

const MACHINES_NAMED = 3
const CAUSES_NAMED = 5

interface Loss {
  readonly machine: string
  readonly what: string
  /** True for a service that other apps depend on, such as DNS or the Ingress controller. */
  readonly isShared: boolean
}

/** Returns warnings about single points of failure, worst machine first. Empty if only one machine accepts apps. */
export function risksOf(index: WorkloadIndex): string[] {
  if (!index.hasSecondMachine) return []

  const lossOf = (workloads: readonly Workload[], what: string, isShared: boolean): Loss[] => {
    const [machine, ...others] = index.machinesOf(workloads)
    return machine === undefined || others.length > 0 ? [] : [{ machine, what, isShared }]
  }

  const { workloads } = index.read
  const entrances = ingressGroupsOf(index)
  const controllers = new Set(entrances.flatMap((entrance) => entrance.controllers))
  const dns = workloads.filter(isDns)
  const apps = workloads.filter((workload) => isOwnersApp(workload) && !controllers.has(workload))

  const hasVolume = (app: Workload): boolean =>
    index.podsOf(app).some((pod) => index.localVolumeOf(pod) !== undefined)

  const losses = [
    ...entrances.flatMap(({ controllers: own }) =>
      lossOf(own, `the Ingress (${joinNames(own.map(({ name }) => name))})`, true),
    ),
    ...lossOf(dns, 'DNS (coredns)', true),
    ...apps.filter(hasVolume).flatMap((app) => lossOf([app], `${fullName(app)} with its volume`, false)),
    ...apps.filter((app) => !hasVolume(app)).flatMap((app) => lossOf([app], fullName(app), false)),
  ]
  const shared = (own: readonly Loss[]): number => own.filter(({ isShared }) => isShared).length
  const machines = [...groupBy(losses, ({ machine }) => [machine])].sort(
    ([a, ofA], [b, ofB]) => shared(ofB) - shared(ofA) || ofB.length - ofA.length || compareText(a, b),
  )
  const rest = machines.slice(MACHINES_NAMED).map(([name]) => name)
  return [
    ...machines
      .slice(0, MACHINES_NAMED)
      .map(([name, own]) => `${name} alone runs ${joinNames([...new Set(own.map(({ what }) => what))])}`),
    ...(rest.length === 0 ? [] : [`other apps have only one machine, too: ${joinNames(rest)}`]),
    ...[...controllers, ...dns, ...apps].flatMap((app) => whyNotSpread(app, index)).slice(0, CAUSES_NAMED),
    ...needingRegistry([...controllers, ...dns, ...apps], index),
  ]
}

/** Returns the machines that the warnings name as lacking images. */
export function machinesLackingImages(index: WorkloadIndex): string[] {
  const controllers = ingressGroupsOf(index).flatMap((entrance) => entrance.controllers)
  const others = index.read.workloads.filter((workload) => isDns(workload) || isOwnersApp(workload))
  return [...new Set([...controllers, ...others].flatMap((app) => machinesLackingImagesOf(app, index)))]
}

const machinesLackingImagesOf = (app: Workload, index: WorkloadIndex): string[] =>
  missingImagesOf(app, index).flatMap(({ machine, isCertain }) => (isCertain ? machine : []))

function needingRegistry(apps: readonly Workload[], index: WorkloadIndex): string[] {
  const lacking = apps.filter((app) => machinesLackingImagesOf(app, index).length > 0)
  const machines = joinNames(machinesLackingImages(index))
  const always = apps.filter((app) =>
    movablePodOf(app, index)?.images.some(({ policy }) => policy === 'Always'),
  )

  const line = (some: readonly Workload[], why: string): string[] =>
    some.length === 0 ? [] : [`${joinNames(some.map(fullName))} cannot move without the registry: ${why}`]

  return [
    ...line(lacking, `images are missing on ${machines}`),
    ...line(always, 'set `imagePullPolicy: IfNotPresent`'),
  ]
}

const isOwnersApp = (app: Workload): boolean => !isKubernetesOwn(app) && app.kind !== 'DaemonSet'
const isDns = (app: Workload): boolean => isKubernetesOwn(app) && app.name === 'coredns'

/** Explains why an app runs on only one machine, unless the cause is obvious, such as a single replica. */
function whyNotSpread(app: Workload, index: WorkloadIndex): string[] {
  const cause = crowdingOf(app, index)?.cause
  if (cause === undefined || ['single', 'volume', 'short'].includes(cause)) return []
  return [`${fullName(app)}: ${CROWDING_HINTS[cause]}`]
}

/** Reports whether an app depends on one machine. In kube-system, only DNS and Ingress controllers are checked. */
export function riskOf(
  app: Workload,
  index: WorkloadIndex,
  entrances: readonly Entrance[],
): Pick<AppHealth, 'risk'> {
  const matters =
    !isKubernetesOwn(app) || isDns(app) || entrances.some(({ controllers }) => controllers.includes(app))
  if (!matters || app.kind === 'DaemonSet' || !index.hasSecondMachine || index.readyOf(app) === 0) return {}
  const crowding = crowdingOf(app, index)
  return { risk: crowding && { machine: crowding.machine, hint: CROWDING_HINTS[crowding.cause] } }
}
