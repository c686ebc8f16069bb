/** Warns about single points of failure: the apps that would go down if one machine failed. */
import { compareText } from '../../base/ids.ts'
import { joinNames } from '../../base/join-names.ts'
import { type AppHealth, isSystemApp } from '../health.ts'
import { CROWDING_HINTS, findCrowding } from './crowding.ts'
import { findMovablePod, listMissingImages } from './images.ts'
import { type IngressGroup, listIngressGroups } from './ingress.ts'
import { fullName, groupBy, type Workload, type WorkloadIndex } from './workloads.ts'

const LISTED_MACHINES_MAX = 3
const LISTED_CAUSES_MAX = 5

interface SinglePointOfFailure {
  readonly machine: string
  readonly description: string
  /** True for a service that other apps depend on, such as DNS or the Ingress controller. */
  readonly isShared: boolean
}

/** Returns warnings about single points of failure, worst machine first. Empty if only one machine accepts apps. */
export function listRisks(index: WorkloadIndex): string[] {
  if (!index.hasSecondMachine) return []

  const findSinglePointOfFailure = (
    workloads: readonly Workload[],
    description: string,
    isShared: boolean,
  ): SinglePointOfFailure[] => {
    const [machine, ...otherMachines] = index.machinesOf(workloads)
    return machine === undefined || otherMachines.length > 0 ? [] : [{ machine, description, isShared }]
  }

  const { workloads } = index.snapshot
  const ingressGroups = listIngressGroups(index)
  const controllers = new Set(ingressGroups.flatMap((group) => group.controllers))
  const dnsWorkloads = workloads.filter(isDns)
  const apps = workloads.filter((workload) => isUserApp(workload) && !controllers.has(workload))

  const hasVolume = (app: Workload): boolean =>
    index.podsOf(app).some((pod) => index.localVolumeOf(pod) !== undefined)

  const singlePoints = [
    ...ingressGroups.flatMap(({ controllers: groupControllers }) =>
      findSinglePointOfFailure(
        groupControllers,
        `the Ingress (${joinNames(groupControllers.map(({ name }) => name))})`,
        true,
      ),
    ),
    ...findSinglePointOfFailure(dnsWorkloads, 'DNS (coredns)', true),
    // The status judges each claim with the failover annotation by itself.
    ...apps
      .filter((app) => hasVolume(app) && index.standbysOfApp(app).length === 0)
      .flatMap((app) => findSinglePointOfFailure([app], `${fullName(app)} with its volume`, false)),
    ...apps
      .filter((app) => !hasVolume(app))
      .flatMap((app) => findSinglePointOfFailure([app], fullName(app), false)),
  ]

  const countShared = (points: readonly SinglePointOfFailure[]): number =>
    points.filter(({ isShared }) => isShared).length

  const machines = [...groupBy(singlePoints, ({ machine }) => [machine])].sort(
    ([a, pointsOfA], [b, pointsOfB]) =>
      countShared(pointsOfB) - countShared(pointsOfA) ||
      pointsOfB.length - pointsOfA.length ||
      compareText(a, b),
  )
  const otherMachines = machines.slice(LISTED_MACHINES_MAX).map(([name]) => name)

  return [
    ...machines
      .slice(0, LISTED_MACHINES_MAX)
      .map(
        ([name, points]) =>
          `${name} alone runs ${joinNames([...new Set(points.map(({ description }) => description))])}`,
      ),
    ...(otherMachines.length === 0
      ? []
      : [`other apps have only one machine, too: ${joinNames(otherMachines)}`]),
    ...[...controllers, ...dnsWorkloads, ...apps]
      .flatMap((app) => notSpreadWarning(app, index))
      .slice(0, LISTED_CAUSES_MAX),
    ...registryWarnings([...controllers, ...dnsWorkloads, ...apps], index),
  ]
}

/** Returns the machines that the warnings name as lacking images. */
export function findMachinesMissingImages(index: WorkloadIndex): string[] {
  const controllers = listIngressGroups(index).flatMap((group) => group.controllers)
  const otherApps = index.snapshot.workloads.filter((workload) => isDns(workload) || isUserApp(workload))
  return [...new Set([...controllers, ...otherApps].flatMap((app) => listMachinesMissingImages(app, index)))]
}

const listMachinesMissingImages = (app: Workload, index: WorkloadIndex): string[] =>
  listMissingImages(app, index).flatMap(({ machine, isCertain }) => (isCertain ? machine : []))

function registryWarnings(apps: readonly Workload[], index: WorkloadIndex): string[] {
  const appsMissingImages = apps.filter((app) => listMachinesMissingImages(app, index).length > 0)
  const machines = joinNames(findMachinesMissingImages(index))
  const appsAlwaysPulling = apps.filter((app) =>
    findMovablePod(app, index)?.images.some(({ policy }) => policy === 'Always'),
  )

  const formatWarning = (affectedApps: readonly Workload[], reason: string): string[] =>
    affectedApps.length === 0
      ? []
      : [`${joinNames(affectedApps.map(fullName))} cannot move without the registry: ${reason}`]

  return [
    ...formatWarning(appsMissingImages, `images are missing on ${machines}`),
    ...formatWarning(appsAlwaysPulling, 'set `imagePullPolicy: IfNotPresent`'),
  ]
}

const isUserApp = (app: Workload): boolean => !isSystemApp(app) && app.kind !== 'DaemonSet'
const isDns = (app: Workload): boolean => isSystemApp(app) && app.name === 'coredns'

/** Explains why an app runs on only one machine, unless the cause is obvious, such as a single replica. */
function notSpreadWarning(app: Workload, index: WorkloadIndex): string[] {
  const cause = findCrowding(app, index)?.cause
  if (cause === undefined || ['single', 'volume', 'short'].includes(cause)) return []
  return [`${fullName(app)}: ${CROWDING_HINTS[cause]}`]
}

/** Reports whether an app depends on one machine. In kube-system, only DNS and Ingress controllers are checked. */
export function computeRisk(
  app: Workload,
  index: WorkloadIndex,
  ingressGroups: readonly IngressGroup[],
): Pick<AppHealth, 'risk'> {
  const isRelevant =
    !isSystemApp(app) || isDns(app) || ingressGroups.some(({ controllers }) => controllers.includes(app))
  if (!isRelevant || app.kind === 'DaemonSet' || !index.hasSecondMachine || index.readyPodCount(app) === 0) {
    return {}
  }

  const crowding = findCrowding(app, index)
  if (crowding === null) return { risk: null }

  const standbys = index.standbysOfApp(app)
  if (standbys.length === 0)
    return { risk: { machine: crowding.machine, hint: CROWDING_HINTS[crowding.cause] } }

  const hint = 'its volume would not fail over now: `muster status` says why'
  return { risk: standbys.every(({ risk }) => risk === null) ? null : { machine: crowding.machine, hint } }
}
