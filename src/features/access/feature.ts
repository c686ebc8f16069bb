/** Gives remote clients short-lived Kubernetes credentials, and tunnels to the API server, machines and Services. */
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { bindRoutes, errorResponse, type RemoteClient } from '../../host/api/routing.ts'
import { KeyedRateLimits } from '../../host/base/rate-limit.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { parseKubeconfig, withLocalApi } from '../../host/distribution/control-plane.ts'
import { DatastoreError } from '../../host/distribution/datastore-problems.ts'
import { KubernetesApiError } from '../../host/distribution/kubernetes/api-error.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../host/distribution/kubernetes/paths.ts'
import { ACCESS_ROUTES, formatForwardTarget } from './api.ts'
import { ensureRoleBinding, toKubernetesGroup } from './roles.ts'
import { connectToFirst, resolveMachineAddress, resolveServiceAddresses, TargetError } from './targets.ts'

interface AccessContext
  extends Pick<FeatureContext, 'self' | 'members' | 'distribution' | 'kubeconfig' | 'clock' | 'log'> {
  readonly datastore: Pick<FeatureContext['datastore'], 'kubeconfig'>
  readonly config: { readonly k3s: { readonly dataDirectory: string | null } }
}

/** The CA that the API server trusts for client certificates, relative to the data directory. */
const CLIENT_CA_PATHS = { k3s: 'server/tls/client-ca', k0s: 'pki/ca' }

/**
 * Each client key may request this many Kubernetes certificates and API connections per second. Otherwise the holder of
 * a read-only key could overload the server and flood its audit log.
 */
const REQUESTS_PER_SECOND = 4
const REQUESTS_BURST = 200

const rateLimitResponse = (): Response =>
  errorResponse(429, {
    code: 'MUSTER_E_API_TOO_OFTEN',
    message: `this key requests more than ${REQUESTS_PER_SECOND} Kubernetes certificates or connections per second`,
    hint: 'run fewer Kubernetes commands at once',
  })

export function accessFeature(context: AccessContext): Feature {
  const rateLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  const routes = bindRoutes(ACCESS_ROUTES, {
    endpoint: forRemoteClient(async (_, { address }) => {
      const { server, credentials } = parseKubeconfig(await context.datastore.kubeconfig(address))
      return { server, ca: credentials.ca }
    }),
    credential: forRemoteClient(async ({ id, role }, { by }) => {
      if (!rateLimits.take(id, context.clock.monotonic())) return rateLimitResponse()

      // Issue the certificate even if the ClusterRoleBinding cannot be checked because the local API server is down.
      // The binding usually exists already, and the client can use another server's API.
      const warning = await withLocalApi(context, (api) =>
        ensureRoleBinding(api, role).then(
          () => null,
          (error: unknown) =>
            `the server could not check your role with its Kubernetes API: ${errorText(error)}`,
        ),
      )

      const kind = context.distribution()?.kind === 'k0s' ? 'k0s' : 'k3s'
      const caPath = join(
        context.config.k3s.dataDirectory ?? DEFAULT_DATA_DIRECTORY[kind],
        CLIENT_CA_PATHS[kind],
      )
      const { issueCertificate } = await import('./certificate.ts')

      context.log('info', 'access.credential', { key: id, by, role })
      const subject = { user: `muster:${id}:${by}`, groups: [toKubernetesGroup(role), `muster:${id}`] }
      return { ...(await issueCertificate(caPath, subject, context.clock.now())), warning }
    }),
    kubernetesTunnel: forRemoteClient(async ({ id: key }, { by }) => {
      if (!rateLimits.take(key, context.clock.monotonic())) return rateLimitResponse()
      context.log('info', 'access.kubernetes', { key, by })
      const port = Number(new URL(parseKubeconfig(await context.kubeconfig()).server).port)

      // Never connect through 127.0.0.1, because k3s answers some requests from that address without authentication.
      const servers = context
        .members()
        .filter(({ role, alive }) => role === 'server' && alive)
        // Try this server first.
        .toSorted((a, b) => Number(b.id === context.self) - Number(a.id === context.self))
        .map(({ address }) => ({ host: address, port }))
      return connectToFirst('the Kubernetes API', servers)
    }),
    forward: forRemoteClient(async ({ id }, { by, ...target }) => {
      context.log('info', 'access.forward', { key: id, by, target: formatForwardTarget(target) })
      const addresses =
        'machine' in target
          ? [resolveMachineAddress(context.members(), target.machine, target.port)]
          : await withLocalApi(context, (api) => resolveServiceAddresses(api, target))
      return connectToFirst(formatForwardTarget(target), addresses)
    }),
  })
  return { routes }
}

/** Wraps a handler that needs the client's key, and turns expected failures into error responses. */
function forRemoteClient<Request, Result>(
  handle: (client: RemoteClient, request: Request) => Promise<Result>,
) {
  const code = 'MUSTER_E_REFUSED'
  return async (
    request: Request,
    _signal: AbortSignal,
    _isLocal: boolean,
    client: RemoteClient | null,
  ): Promise<Result | Response> => {
    if (client === null) {
      return errorResponse(403, {
        code,
        message: 'this request needs an authorized key',
        hint: 'run the command with --cluster NAME, which sends it with your key',
      })
    }

    try {
      return await handle(client, request)
    } catch (error) {
      if (error instanceof TargetError) return errorResponse(502, error)
      if (error instanceof DatastoreError) return errorResponse(503, { ...error.problem, code })
      if (!(error instanceof KubernetesApiError)) throw error
      return errorResponse(503, {
        code,
        message: `the Kubernetes API failed: ${error.message}`,
        hint: 'see `muster status`',
      })
    }
  }
}
