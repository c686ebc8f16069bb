/** Finds the Ingress controllers and the backend workloads of the cluster's Ingresses. */
import {
  type AppIngress,
  fullName,
  groupBy,
  type IngressClass,
  type Workload,
  type WorkloadIndex,
} from './workloads.ts'

/**
 * Patterns that recognise common Ingress controllers by class and by image or name, because Kubernetes does not record
 * which workload implements an IngressClass. Ingresses of other controllers are not evaluated.
 */
const KNOWN_CONTROLLERS: readonly { readonly ofClass: RegExp; readonly ofImage: RegExp }[] = [
  { ofClass: /traefik/, ofImage: /(^|[/-])traefik$/ },
  { ofClass: /nginx/, ofImage: /ingress-nginx[/-]controller|nginx-(plus-)?ingress/ },
  { ofClass: /haproxy/, ofImage: /haproxy.*ingress/ },
]

/** The Ingresses of one class, with their controllers and backend apps. */
export interface IngressGroup {
  readonly className: string | null
  readonly ingresses: readonly AppIngress[]
  /** The Ingress controllers that serve this IngressClass. Empty if none was found. */
  readonly controllers: readonly Workload[]
  /** False if the IngressClass names a controller that muster does not recognise. */
  readonly isControllerKnown: boolean
  readonly apps: ReadonlySet<Workload>
}

export function listIngressGroups(index: WorkloadIndex): IngressGroup[] {
  const { ingresses, classes, services, workloads } = index.snapshot
  const servicesByName = new Map(services.map((service) => [fullName(service), service]))

  const installedControllers = KNOWN_CONTROLLERS.map(({ ofClass: classPattern, ofImage: imagePattern }) => ({
    ofClass: classPattern,
    found: workloads.filter(({ images, labels }) =>
      [...images.map(withoutVersion), labels['app.kubernetes.io/name'] ?? ''].some((name) =>
        imagePattern.test(name),
      ),
    ),
  }))

  const classesOf = (name: string): IngressClass[] => {
    if (name !== '') return classes.filter((ingressClass) => ingressClass.name === name)
    const defaults = classes.filter(({ isDefault }) => isDefault)
    return defaults.length > 0 ? defaults : [...classes]
  }

  return [...groupBy(ingresses, ({ className }) => [className ?? ''])].map(([name, classIngresses]) => {
    const matchingClasses = classesOf(name)

    // Find the Ingress controller from the IngressClass objects. If there are none, guess it from `ingressClassName`,
    // and if that is unset too, accept any controller.
    const controllerNames =
      matchingClasses.length > 0 ? matchingClasses.map(({ controller }) => controller) : [name]

    const matchesClass = (classPattern: RegExp): boolean =>
      controllerNames.some((controllerName) => controllerName === '' || classPattern.test(controllerName))

    const backends = classIngresses.flatMap(({ namespace, routes }) =>
      routes.flatMap(({ service }) => servicesByName.get(fullName({ namespace, name: service })) ?? []),
    )

    return {
      className: name === '' ? null : name,
      ingresses: classIngresses,
      controllers: installedControllers.flatMap(({ ofClass: classPattern, found: controllerWorkloads }) =>
        matchesClass(classPattern) ? controllerWorkloads : [],
      ),
      isControllerKnown: matchingClasses.every(({ controller }) =>
        KNOWN_CONTROLLERS.some(({ ofClass: classPattern }) => classPattern.test(controller)),
      ),
      apps: new Set([...new Set(backends)].flatMap((service) => index.workloadsBehind(service))),
    }
  })
}

const withoutVersion = (image: string): string => image.replace(/@.*/, '').replace(/:[^/]*$/, '')
