/** Implements the exec credential plugin for Kubernetes tools, and generates the kubeconfig that calls it. */
import { isIPv4 } from 'node:net'
import { resolve } from 'node:path'
import type { Command } from 'commander'
import { stringify } from 'yaml'
import { currentUserAtHost } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { chooseCluster } from '../../../cli/sites/choose-cluster.ts'
import { contextsPath } from '../../../cli/sites/contexts-path.ts'
import { ACCESS_ROUTES, CERTIFICATE_LIFETIME_MS, CLOCK_SKEW_MS } from '../api.ts'
import { ensureProxy, PROXY_PORT, proxyHost, runProxy } from './proxy.ts'
import { remoteClusterName, withRemoteCluster } from './remote.ts'

const apiVersion = 'client.authentication.k8s.io/v1'

/**
 * Returns a kubeconfig without secrets. The CLI generates the file itself, because a kubeconfig from a compromised
 * server could make kubectl run any program.
 * @param address the address for a direct connection to the API server, or null to use the local proxy
 */
export async function buildExecKubeconfig(
  context: Context,
  address: string | null,
  [command, ...args]: readonly string[] = ['muster'],
): Promise<string> {
  const clusterName = remoteClusterName(context)
  const { server, ca } = await context
    .connect({})
    .routes(ACCESS_ROUTES)
    .endpoint({ address: address ?? 'mesh' })

  const contextsFile = resolve(contextsPath(context.io))
  const host = proxyHost(contextsFile, clusterName)
  const cluster = {
    server: address === null ? `https://${host}:${PROXY_PORT}` : server,
    'certificate-authority-data': Buffer.from(ca).toString('base64'),
    'tls-server-name': 'kubernetes.default',
  }
  const exec = {
    apiVersion,
    command,
    args: [...args, '--cluster', clusterName, 'exec-credential', ...(address === null ? [host] : [])],
    env: [{ name: 'MUSTER_CONTEXTS', value: contextsFile }],
    interactiveMode: 'Never',
    installHint: 'This kubeconfig needs muster on the PATH.',
  }

  const user = `muster@${clusterName}`
  const kubeconfig = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [{ name: clusterName, cluster }],
    users: [{ name: user, user: { exec } }],
    contexts: [{ name: clusterName, context: { cluster: clusterName, user } }],
    'current-context': clusterName,
  }
  // kubectl parses YAML 1.1, in which a cluster name such as `no` needs quotes.
  return stringify(kubeconfig, { lineWidth: 0, version: '1.1' })
}

function requireLoopbackHost(host: string): string {
  if (isIPv4(host) && host.startsWith('127.')) return host
  throw new UsageError(
    `the kubeconfig sets the local proxy’s address to ${host}, which is not a loopback address`,
    'create a new kubeconfig with `muster kubeconfig --exec`',
  )
}

export function addCredentialCommand(program: Command, context: Context): void {
  withRemoteCluster(program.command('exec-credential', { hidden: true }))
    .argument('[host]', 'the address of the local proxy', requireLoopbackHost)
    .action(async (host: string | undefined) => {
      const clusterName = remoteClusterName(context)
      const [{ cert, key, warning }] = await Promise.all([
        context.connect({}).routes(ACCESS_ROUTES).credential({ by: currentUserAtHost() }),
        host && ensureProxy(host, clusterName),
      ])
      if (warning !== null) context.printNote(`muster: warning: ${warning}`)

      // Compute the expiry from this computer's clock, which kubectl compares it with. The dates in the certificate
      // come from the server's clock, which may differ.
      const expiry = new Date(context.io.now().getTime() + CERTIFICATE_LIFETIME_MS - CLOCK_SKEW_MS)
      const status = {
        clientCertificateData: cert,
        clientKeyData: key,
        expirationTimestamp: expiry.toISOString(),
      }
      context.printSecret(JSON.stringify({ apiVersion, kind: 'ExecCredential', status }))
    })
}

export function addProxyCommand(program: Command, context: Context): void {
  withRemoteCluster(program.command('api-proxy', { hidden: true }))
    .argument('<host>', 'the address to listen on', requireLoopbackHost)
    .action((host: string, _: unknown, command: Command) => {
      const clusterName = remoteClusterName(context)
      return runProxy(host, async () => {
        // Reload the cluster's contexts.yaml entry, because its key and members can change while the proxy runs.
        await chooseCluster(command, clusterName, context)
        return context.connect({}).routes(ACCESS_ROUTES).kubernetesTunnel({ by: currentUserAtHost() })
      })
    })
}
