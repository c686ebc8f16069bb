/** Which workloads serve the cluster's Ingresses, and which stand behind them. */
import {
  type AppIngress,
  fullName,
  groupBy,
  type IngressClass,
  type Workload,
  type WorkloadIndex,
} from './workloads.ts'

/**
 * Kubernetes does not record which workload implements an IngressClass. So the common controllers are known by
 * their class and by their image or name, and nothing is claimed about the Ingresses of any other.
 */
const CONTROLLERS: readonly { readonly ofClass: RegExp; readonly ofImage: RegExp }[] = [
  { ofClass: /traefik/, ofImage: /(^|[/-])traefik$/ },
  { ofClass: /nginx/, ofImage: /ingress-nginx[/-]controller|nginx-(plus-)?ingress/ },
  { ofClass: /haproxy/, ofImage: /haproxy.*ingress/ },
]

/** The Ingresses of one class. */
export interface Entrance {
  readonly className: string | null
  readonly ingresses: readonly AppIngress[]
  /** Empty if none is found. */
  readonly controllers: readonly Workload[]
  /** False if their IngressClass is of a controller that muster does not know. */
  readonly isKnown: boolean
  readonly apps: ReadonlySet<Workload>
}

export function entrancesOf(index: WorkloadIndex): Entrance[] {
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
    const usual = classes.filter(({ isDefault }) => isDefault)
    return usual.length > 0 ? usual : [...classes]
  }
  return [...groupBy(ingresses, ({ className }) => [className ?? ''])].map(([name, own]) => {
    const fitting = classesOf(name)
    // Controllers also take Ingresses without an IngressClass: those that name them, or nobody.
    const words = fitting.length > 0 ? fitting.map(({ controller }) => controller) : [name]
    const isMeant = (ofClass: RegExp): boolean => words.some((word) => word === '' || ofClass.test(word))
    const backends = own.flatMap(({ namespace, services: names }) =>
      names.flatMap((each) => serviceNamed.get(fullName({ namespace, name: each })) ?? []),
    )
    return {
      className: name === '' ? null : name,
      ingresses: own,
      controllers: running.flatMap(({ ofClass, found }) => (isMeant(ofClass) ? found : [])),
      isKnown: fitting.every(({ controller }) => CONTROLLERS.some(({ ofClass }) => ofClass.test(controller))),
      apps: new Set([...new Set(backends)].flatMap((service) => index.behind(service))),
    }
  })
}

const withoutVersion = (image: string): string => image.replace(/@.*/, '').replace(/:[^/]*$/, '')
