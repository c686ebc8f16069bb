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
const CONTROLLERS: readonly { readonly ofClass: RegExp; readonly ofImage: RegExp }[] = [
  { ofClass: /traefik/, ofImage: /(^|[/-])traefik$/ },
  { ofClass: /nginx/, ofImage: /ingress-nginx[/-]controller|nginx-(plus-)?ingress/ },
  { ofClass: /haproxy/, ofImage: /haproxy.*ingress/ },
]

/** The Ingresses of one class, with their controllers and backend apps. */
export interface Entrance {
  readonly className: string | null
  readonly ingresses: readonly AppIngress[]
  /** The Ingress controllers that serve this IngressClass. Empty if none was found. */
  readonly controllers: readonly Workload[]
  /** False if the IngressClass names a controller that muster does not recognise. */
  readonly isKnown: boolean
  readonly apps: ReadonlySet<Workload>
}

export function ingressGroupsOf(index: WorkloadIndex): Entrance[] {
  const { ingresses, classes, services, workloads } = index.read
  const serviceNamed = new Map(services.map((service) => [fullName(service), service]))
  const running = CONTROLLERS.map(({ ofClass, ofImage }) => ({
    ofClass,
    found: workloads.filter(({ images, labels }) =>
      [...images.map(withoutVersion), labels['app.kubernetes.io/name'] ?? ''].some((word) =>
        ofImage.test(word),
      ),
    ),
  }))

  const classesOf = (name: string): IngressClass[] => {
    if (name !== '') return classes.filter((each) => each.name === name)
    const defaults = classes.filter(({ isDefault }) => isDefault)
    return defaults.length > 0 ? defaults : [...classes]
  }

  return [...groupBy(ingresses, ({ className }) => [className ?? ''])].map(([name, own]) => {
    const matching = classesOf(name)
    // Find the Ingress controller from the IngressClass objects. If there are none, guess it from `ingressClassName`,
    // and if that is unset too, accept any controller.
    const words = matching.length > 0 ? matching.map(({ controller }) => controller) : [name]
    const matchesClass = (ofClass: RegExp): boolean => words.some((word) => word === '' || ofClass.test(word))
    const backends = own.flatMap(({ namespace, routes }) =>
      routes.flatMap(({ service }) => serviceNamed.get(fullName({ namespace, name: service })) ?? []),
    )
    return {
      className: name === '' ? null : name,
      ingresses: own,
      controllers: running.flatMap(({ ofClass, found }) => (matchesClass(ofClass) ? found : [])),
      isKnown: matching.every(({ controller }) =>
        CONTROLLERS.some(({ ofClass }) => ofClass.test(controller)),
      ),
      apps: new Set([...new Set(backends)].flatMap((service) => index.behind(service))),
    }
  })
}

const withoutVersion = (image: string): string => image.replace(/@.*/, '').replace(/:[^/]*$/, '')
