/** Implements `muster dashboard`, which serves a private dashboard with action buttons on the loopback interface. */

import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import type { Command } from 'commander'
import type { Hono } from 'hono'
import { html } from 'hono/html'
import {
  type Context,
  type KeyOption,
  type SocketOption,
  withSocket,
} from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { readContexts } from '../../../cli/sites/contexts-file.ts'
import { contextsPath } from '../../../cli/sites/contexts-path.ts'
import { connectRemoteCluster } from '../../../cli/sites/remote-cluster.ts'
import { summarizeSites } from '../../../cli/sites/sites.ts'
import { writeSecret } from '../../../cli/terminal/write-secret.ts'
import { errorCode } from '../../../core/base/error-text.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { closeGracefully, createHttpServer } from '../../../host/api/http.ts'
import type { ActionRuns } from './action-runs.ts'
import { type BrowserGuard, guardForOneBrowser } from './browser-guard.ts'
import { CLUSTER_PATH, clustersPage } from './cluster-list.ts'
import { clusterRoutes } from './cluster-page.ts'
import { addErrorPages, linkButton } from './layout.ts'

interface DashboardCommandOptions extends SocketOption, KeyOption {
  readonly port?: string
}

const HELP = `
Prints a single-use URL to open in a browser on this machine. Each action asks for confirmation, and accepts a reason
to record in the history. Every member also serves a read-only dashboard on port 7947.

If \`muster context list\` has several clusters and you omit --cluster, the dashboard lists them all. On a cluster
member it shows the local cluster, unless you selected another cluster with \`muster context use\`.

To use the dashboard from another machine, forward the port: ssh -t -L 8080:127.0.0.1:8080 HOST muster dashboard --port 8080

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addDashboardCommand(program: Command, context: Context): void {
  withSocket(program.command('dashboard'))
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('open the cluster in your browser, with buttons for actions')
    .description('Serves a web dashboard for viewing and managing the cluster, until you press Ctrl-C.')
    .option('--port <number>', 'the TCP port to listen on at 127.0.0.1 (default: any free port)')
    .option('--key <file>', "an operator's private key, to sign commands with")
    .addHelpText('after', HELP)
    .action((options: DashboardCommandOptions, command: Command) =>
      serveDashboard(options, command.optsWithGlobals(), context),
    )
}

async function serveDashboard(
  options: DashboardCommandOptions,
  { cluster }: { readonly cluster?: string },
  commandContext: Context,
): Promise<void> {
  const { io, printSecret, printNote } = commandContext
  const port = parsePort(options)
  const interruptSignal = io.stopSignal()
  // All running actions stop with the dashboard, and share its one signal handler.
  const context: Context = { ...commandContext, io: { ...io, stopSignal: () => interruptSignal } }
  const isClusterNamed =
    (cluster ?? options.socket ?? (io.env.MUSTER_CLUSTER || io.env.MUSTER_SOCKET || undefined)) !== undefined
  const contextCount = isClusterNamed ? 0 : readContexts(contextsPath(io)).byName.size
  const showsList = await showsClusterList(contextCount, context.cluster(), () => context.connect(options))

  // Check the key and the daemon now, so that errors are reported before the user opens a browser.
  context.keyFor(options)
  if (!showsList) await context.connect(options).status()

  const guard = guardForOneBrowser(() =>
    writeSecret(io.stderr, `to sign in from another browser: ${guard.signInUrl(boundPort)}\n`),
  )
  if (showsList) {
    addClusterListRoutes(guard, options, context)
  } else {
    const { path: base, token } = guard
    guard.routes.route(
      '/',
      clusterRoutes({ base, token, context, options, runs: new Map(), listLink: html`` }),
    )
  }

  const server = createHttpServer(guard.routes)
  server.listen({ host: '127.0.0.1', port })
  try {
    await once(server, 'listening')
  } catch (error) {
    const code = errorCode(error) ?? String(error)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `port ${port} cannot be used (${code})`,
      'choose a different port with --port',
    )
  }

  const boundPort = (server.address() as AddressInfo).port
  try {
    printSecret(guard.signInUrl(boundPort))
    printNote('open this URL in a browser on this machine; Ctrl-C stops the dashboard')

    if (!interruptSignal.aborted) await once(interruptSignal, 'abort')
  } finally {
    await closeGracefully(server)
  }
}

function parsePort({ port = '0' }: DashboardCommandOptions): number {
  if (/^\d{1,5}$/.test(port) && Number(port) < 65_536) return Number(port)
  throw new UsageError(`--port ${port} is not a port number`, 'specify a number up to 65535')
}

function addClusterListRoutes(
  { routes, path, token }: BrowserGuard,
  options: DashboardCommandOptions,
  context: Context,
): void {
  const contextsFile = contextsPath(context.io)
  const runs: ActionRuns = new Map()
  const listLink = linkButton(`${path}/`, 'All clusters')

  /** Builds a cluster's HTTP routes. contexts.yaml is read on every request, because it can change at any time. */
  const buildClusterRoutes = (name: string): Hono | null => {
    const { byName, invalidEntries } = readContexts(contextsFile)
    if (invalidEntries.has(name)) throw invalidEntries.get(name)
    const site = byName.get(name)
    if (site === undefined) return null

    const { client, key } = connectRemoteCluster(name, site, contextsFile, context.printNote, context.io.env)
    const clusterContext: Context = {
      ...context,
      connect: () => client,
      connectForStatus: () => client,
      keyFor: (keyOptions) => (keyOptions.key === undefined ? key : context.keyFor(keyOptions)),
      cluster: () => name,
    }
    const base = `${path}/${CLUSTER_PATH}/${name}`
    return clusterRoutes({ base, token, context: clusterContext, options, runs, listLink })
  }

  addErrorPages(routes, path, listLink)
  routes.get(`${path}/`, async (request) =>
    request.html(
      clustersPage(
        await summarizeSites(contextsFile, context.io.stopSignal(), context.printNote, context.io.env),
        path,
        context.io.now(),
      ),
    ),
  )
  routes.all(`${path}/${CLUSTER_PATH}/:name/*`, async (request) => {
    const cluster = buildClusterRoutes(request.req.param('name'))
    return cluster === null ? request.notFound() : await cluster.fetch(request.req.raw, request.env)
  })
}

/**
 * Whether the dashboard opens with the list of clusters, rather than with a single cluster.
 * @param current the cluster selected with `muster context use`, if any
 */
export async function showsClusterList(
  contextCount: number,
  current: string | null,
  localDaemon: () => Pick<DaemonClient, 'status'>,
): Promise<boolean> {
  if (current !== null) return contextCount > 1
  if (contextCount === 0) return false
  // If a local daemon responds, default to its cluster, as every other command does.
  return await localDaemon()
    .status()
    .then(
      () => false,
      () => true,
    )
}
