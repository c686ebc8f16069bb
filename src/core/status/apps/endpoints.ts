/** Derives the URLs and ports at which clients reach each app, from Ingresses and Services. */
import { ENDPOINT_LENGTH_MAX, ENDPOINTS_MAX } from '../health.ts'
import { balancedByK3s } from './unreachable.ts'
import { type AppService, fullName, type WorkloadIndex, workloadKey } from './workloads.ts'

/** Returns endpoints such as `https://shop.example/cart` and `192.0.2.10:5432/TCP`, by workload key. */
export function listEndpoints(
  index: WorkloadIndex,
  sharedAddress: string | undefined,
): Map<string, string[]> {
  const { services, ingresses } = index.snapshot
  // The load balancer of k3s publishes the machines' own addresses, but also answers on the cluster's virtual IPv4
  // address. Show the virtual address instead, because it keeps working when a machine fails.
  const machineAddresses = new Set(
    services.filter(balancedByK3s(index)).flatMap(({ addresses }) => addresses),
  )

  const hostOf = ([address]: readonly string[]): string | undefined => {
    if (machineAddresses.has(address ?? '') && sharedAddress?.includes(':') === false) return sharedAddress
    return address?.includes(':') ? `[${address}]` : address
  }

  const endpoints = new Map<string, string[]>()

  const addEndpoint = (service: AppService, endpoint: string): void => {
    if (endpoint.length > ENDPOINT_LENGTH_MAX) return
    for (const key of index.workloadsBehind(service).map(workloadKey)) {
      endpoints.set(key, [...new Set(endpoints.get(key)).add(endpoint)].slice(0, ENDPOINTS_MAX))
    }
  }

  const servicesByName = new Map(services.map((service) => [fullName(service), service]))
  for (const { namespace, routes, addresses } of ingresses) {
    for (const route of routes) {
      const service = servicesByName.get(fullName({ namespace, name: route.service }))
      const host = route.host ?? hostOf(addresses)
      if (service && host) addEndpoint(service, `${route.hasTls ? 'https' : 'http'}://${host}${route.path}`)
    }
  }

  for (const service of services.filter(({ type }) => type === 'LoadBalancer')) {
    const host = hostOf(service.addresses)
    if (host) for (const port of service.ports) addEndpoint(service, portEndpoint(host, port))
  }

  const nodePortHost =
    hostOf([...machineAddresses]) ?? (sharedAddress?.includes(':') ? undefined : sharedAddress)
  for (const service of services.filter(({ type }) => type === 'NodePort')) {
    for (const port of service.ports) {
      if (nodePortHost && port.nodePort) addEndpoint(service, portEndpoint(nodePortHost, port, port.nodePort))
    }
  }

  return endpoints
}

/** Returns a URL if the port's name, `appProtocol` or number indicates HTTP, and otherwise `HOST:PORT/PROTOCOL`. */
function portEndpoint(
  host: string,
  { port, protocol, label }: AppService['ports'][number],
  exposedPort = port,
): string {
  if (protocol === 'TCP' && (/^(https|websecure)\b/.test(label) || [443, 8443].includes(port))) {
    return `https://${host}${exposedPort === 443 ? '' : `:${exposedPort}`}/`
  }
  if (protocol === 'TCP' && (/^(http|web)\b/.test(label) || [80, 8080].includes(port))) {
    return `http://${host}${exposedPort === 80 ? '' : `:${exposedPort}`}/`
  }
  return `${host}:${exposedPort}/${protocol}`
}
