/**
 * Creates the client for a remote cluster. It trusts only the members in contexts.yaml, and updates that list from
 * every status response.
 */

import { isIP } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import { mapTexts } from '../../core/base/redact.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { createDaemonClient, type DaemonClient } from '../../host/api/client.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { withReleaseCheck } from '../../host/api/release-check.ts'
import {
  createHttpsTransport,
  formatMemberAddress,
  type MemberAddress,
} from '../../host/api/remote/https-client.ts'
import { lookUpSite, RelayError } from '../../host/api/remote/relay-client.ts'
import type { ApiRequest } from '../../host/api/transport.ts'
import type { Variables } from '../../host/base/outbound/settings.ts'
import { withClusterOption } from '../framework/cluster-hints.ts'
import { type OperatorKey, readOperatorKey } from '../operator/operator-key.ts'
import { type ClusterContext, changeContexts } from './contexts-file.ts'
import { expandHome } from './contexts-path.ts'
import { parseMemberAddress, parseRendezvous, relayedAddresses, unnamedServers } from './member-address.ts'

export interface RemoteCluster {
  readonly name: string
  readonly client: DaemonClient
  readonly key: OperatorKey
}

const LAST_SEEN_SAVE_INTERVAL_MS = 60_000
/** Commands refresh the saved member list at this age, because a rendezvous connects only to known server IDs. */
const MEMBERS_REFRESH_AFTER_MS = 3_600_000

/** Returns a function that reads a cluster's key. It caches the keys, because generating a TLS certificate is slow. */
export function createKeyReader(env: Variables): (site: ClusterContext) => OperatorKey {
  const keys = new Map<string, OperatorKey>()
  return (site) => {
    const file = env.MUSTER_KEY_FILE || site.key
    const key = keys.get(file) ?? readOperatorKey(expandHome(file))
    keys.set(file, key)
    return key
  }
}

/**
 * Creates a client for a cluster in contexts.yaml. Changes to its members are saved to the file at `path`, if given.
 * `learnt()` returns the cluster's entry, updated with what the responses have revealed so far.
 */
export function connectRemoteCluster(
  name: string,
  site: ClusterContext,
  path: string | null,
  warn: (text: string) => void,
  outbound: Variables,
  key = createKeyReader(outbound)(site),
): RemoteCluster & { learnt(): ClusterContext } {
  const connection = new ClusterConnection({ name, site, path, warn, outbound, key })
  return { name, key, client: connection.client, learnt: () => connection.currentContext }
}

interface ConnectionOptions {
  readonly name: string
  /** The cluster's entry in contexts.yaml when the command started. */
  readonly site: ClusterContext
  /** The path of contexts.yaml, or null if changes are not to be saved. */
  readonly path: string | null
  readonly warn: (text: string) => void
  /** The environment variables with the proxy settings. */
  readonly outbound: Variables
  readonly key: OperatorKey
}

/** Chooses the member to connect to, and keeps the cluster's entry in contexts.yaml up to date. */
class ClusterConnection {
  readonly client: DaemonClient
  readonly #options: ConnectionOptions
  readonly #configuredAddresses: readonly MemberAddress[]
  readonly #rendezvous: readonly ReturnType<typeof parseRendezvous>[]
  readonly #transport: ReturnType<typeof createHttpsTransport>
  /** A client that loads the member list before its first request, but does not process the responses. */
  readonly #baseClient: DaemonClient
  #currentContext: ClusterContext
  #savedContext: ClusterContext
  /** The other servers, according to the last status that showed a leader. They are not saved. */
  #otherServers: readonly MemberAddress[] = []
  #membersLoaded: Promise<void> | null = null

  constructor(options: ConnectionOptions) {
    const { name, site, outbound, key } = options
    this.#options = options
    this.#currentContext = site
    this.#savedContext = site
    this.#configuredAddresses = site.addresses.map(parseMemberAddress)
    this.#rendezvous = (site.rendezvous ?? []).map(parseRendezvous)

    const transport = createHttpsTransport({
      name,
      credentials: key.credentials(),
      outbound,
      addresses: () => this.#lastReachedFirst(this.#addresses()),
      fallbackAddresses: () => this.#lastReachedFirst([...this.#addresses(), ...this.#otherServers]),
      isMember: (id) => Object.hasOwn(this.#currentContext.members, id),
      isServer: (id) => this.#currentContext.members[id]?.server !== false,
      onReached: (address) => {
        this.#currentContext = { ...this.#currentContext, reached: formatMemberAddress(address) }
      },
    })
    this.#transport = withReleaseCheck(transport)

    this.#baseClient = createDaemonClient({
      open: async (request, signal) => {
        await this.#loadMembersOnce(request, signal)
        return await this.#transport.open(request, signal)
      },
    })
    this.client = {
      ...this.#baseClient,
      status: (signal) => this.#fetchStatus(signal),
      order: (command, metadata) => this.#sendCommand(command, metadata),
      health: async (signal) => this.#withClusterHints(await this.#baseClient.health(signal)),
    }
  }

  /** The cluster's entry for contexts.yaml, including what the responses have revealed so far. */
  get currentContext(): ClusterContext {
    return this.#currentContext
  }

  /** Returns the addresses to try. The cluster's virtual IP comes first, because it is assigned to a healthy server. */
  #addresses(): readonly MemberAddress[] {
    const { shared, members } = this.#currentContext
    return [
      ...(shared === null ? [] : [{ ...parseMemberAddress(shared), isReported: true } as const]),
      ...this.#configuredAddresses,
      ...relayedAddresses(this.#rendezvous, members),
    ]
  }

  #isLastReached(address: MemberAddress): boolean {
    return formatMemberAddress(address) === this.#currentContext.reached
  }

  #lastReachedFirst(candidates: readonly MemberAddress[]): MemberAddress[] {
    return candidates.toSorted((a, b) => Number(this.#isLastReached(b)) - Number(this.#isLastReached(a)))
  }

  /** Shares one attempt between concurrent requests. After a failure, the next request tries again. */
  #loadMembersOnce(request: ApiRequest, signal: AbortSignal): Promise<void> {
    this.#membersLoaded ??= this.#loadMembers(request, signal).catch((error: unknown) => {
      this.#membersLoaded = null
      throw error
    })
    return this.#membersLoaded
  }

  /**
   * Updates the member list before the first request. If the cluster was never reached and no saved member answers,
   * asks the rendezvous for the servers that have the cluster's token.
   */
  async #loadMembers({ route }: ApiRequest, signal: AbortSignal): Promise<void> {
    if (this.#rendezvous.length === 0) return

    const { name, site, outbound, key, warn } = this.#options
    const knowsMembers = Object.keys(site.members).length > 0
    // `site.site` is the ID for a lookup at the rendezvous. Without it, or once the saved members have been reached,
    // only refresh a stale member list. A status request refreshes the list anyway.
    if (site.site === undefined || (knowsMembers && site.seen !== null)) {
      const isFresh =
        route.path === '/v1/status' || Date.now() - Date.parse(site.seen ?? '') < MEMBERS_REFRESH_AFTER_MS
      return isFresh ? undefined : await this.#refreshMembers(signal)
    }

    try {
      if (knowsMembers) return await this.#refreshMembers(signal)
    } catch (error) {
      if (!(error instanceof NoDaemonError)) throw error
      if (error.cause instanceof RelayError && error.cause.answer?.kind === 'limit') throw error
    }

    const routes = this.#rendezvous.map((relay) => ({ ...relay, outbound }))
    const servers = await lookUpSite(name, site.site, routes, await key.credentials())
    this.#currentContext = { ...this.#currentContext, members: unnamedServers(servers) }
    await this.#refreshMembers(signal)
    if (knowsMembers) {
      warn(
        `warning: no saved member of ${name} answers, so this computer now trusts these machines, which have its token: ${Object.keys(this.#currentContext.members).join(', ')}`,
      )
    }
  }

  async #refreshMembers(signal: AbortSignal): Promise<void> {
    const status = await createDaemonClient(this.#transport).status(signal)
    await this.#updateContext(withStatus(this.#currentContext, status, new Date()))
  }

  /** Replaces the current entry, and saves it if it has changed or if the saved last-seen time is outdated. */
  async #updateContext(updated: ClusterContext): Promise<void> {
    const { name, site, path, warn, outbound } = this.#options
    this.#currentContext = updated

    const hasChanged = !isDeepStrictEqual({ ...updated, seen: null }, { ...this.#savedContext, seen: null })
    const sinceSavedMs = Date.parse(updated.seen ?? '') - (Date.parse(this.#savedContext.seen ?? '') || 0)
    if (path === null || !(hasChanged || sinceSavedMs > LAST_SEEN_SAVE_INTERVAL_MS)) return

    this.#savedContext = updated
    await saveContextUpdates(
      path,
      [{ name, before: site, after: () => this.#currentContext }],
      warn,
      outbound,
    )
  }

  /** Adds `--cluster NAME` to the commands that a response suggests. */
  #withClusterHints<T>(answer: T): T {
    return mapTexts(answer, (text) => withClusterOption(text, this.#options.name))
  }

  /**
   * Fetches the cluster status. A member that reports no leader may be cut off from the other members, so in that case
   * the cluster's next known address is queried too.
   */
  async #fetchStatus(signal: AbortSignal | undefined): ReturnType<DaemonClient['status']> {
    let status = await this.#baseClient.status(signal)

    const isRelayed = this.#addresses().find((address) => this.#isLastReached(address))?.relayTo !== undefined
    const candidates = [...this.#addresses(), ...this.#otherServers].filter(
      ({ relayTo }) => !isRelayed || relayTo !== undefined,
    )
    if (status.cluster.leader === null && candidates.length > 1) {
      this.#preferNextAddress(candidates)
      const otherStatus = await this.#baseClient.status(signal).catch(() => null)
      if (otherStatus !== null && otherStatus.cluster.leader !== null) status = otherStatus
    }

    if (status.cluster.leader !== null) {
      this.#otherServers = unlistedServers(status, this.#configuredAddresses)
    }
    await this.#updateContext(withStatus(this.#currentContext, status, new Date()))
    return this.#withClusterHints(status)
  }

  /** Makes the next request start with the candidate that follows the last reached address. */
  #preferNextAddress(candidates: readonly MemberAddress[]): void {
    const lastIndex = candidates.findIndex((address) => this.#isLastReached(address))
    const nextAddress = candidates[(lastIndex + 1) % candidates.length]
    const reached = nextAddress === undefined ? null : formatMemberAddress(nextAddress)
    this.#currentContext = { ...this.#currentContext, reached }
  }

  /** Sends a command. If the command changes the cluster's virtual IP, also saves the new address in contexts.yaml. */
  readonly #sendCommand: DaemonClient['order'] = async (command, metadata) => {
    const answer = await this.#baseClient.order(command, metadata)
    if (answer.ok && command.verb === 'config' && !command.dryRun && command.settings.address !== undefined) {
      await this.#updateContext(withShared(this.#currentContext, command.settings.address))
    }
    return this.#withClusterHints(answer)
  }
}

/** Returns the servers' LAN addresses that the user has not listed, assuming that all members listen on the same port. */
function unlistedServers(
  { nodes }: StatusDocument,
  listedAddresses: readonly MemberAddress[],
): MemberAddress[] {
  const port = listedAddresses[0]?.port
  if (port === undefined) return []
  return nodes
    .filter(({ role }) => role === 'server')
    .flatMap(({ lanAddress }) => lanAddress ?? [])
    .filter((host) => isIP(host) !== 0 && listedAddresses.every((address) => address.host !== host))
    .map((host) => ({ host, port, isReported: true }))
}

export interface ContextUpdate {
  readonly name: string
  readonly before: ClusterContext
  /** Called while contexts.yaml is locked, because concurrent saves get the lock in any order. */
  readonly after: () => ClusterContext
}

/** Compares clusters by their members, because network names need not be unique. A new context has only the name. */
export function isSameCluster(saved: ClusterContext, otherContext: ClusterContext): boolean {
  const ids = Object.keys(saved.members)
  if (ids.length === 0) return saved.network === null || saved.network === otherContext.network
  return ids.some((id) => Object.hasOwn(otherContext.members, id))
}

/**
 * Saves the clusters' latest members and addresses. A read-only contexts.yaml does not make the command fail. With
 * MUSTER_KEY_FILE the file is shared, for example through Git, and stays unchanged.
 */
export async function saveContextUpdates(
  path: string,
  updates: readonly ContextUpdate[],
  warn: (text: string) => void,
  env: Variables = {},
): Promise<void> {
  const warnUnsaved = (reason: string): void => {
    for (const { name, before } of updates) {
      // Warn only for a context that has never been reached, and so still trusts the token.
      if (before.site !== undefined && before.seen === null) {
        warn(
          `warning: ${path} ${reason}, so this computer keeps trusting any machine with the token of ${name}`,
        )
      }
    }
  }

  if (env.MUSTER_KEY_FILE) return warnUnsaved('is not updated while MUSTER_KEY_FILE is set')
  await changeContexts(path, ({ byName: contexts }) => ({
    sites: new Map(
      updates.flatMap(({ name, before, after }) => {
        const saved = contexts.get(name)
        // The user may have pointed the name at another cluster while this command ran.
        const isSame = saved && (isSameCluster(saved, before) || isSameCluster(saved, after()))
        return isSame ? [[name, discoveredFields(after())]] : []
      }),
    ),
  })).catch(() => warnUnsaved('cannot be written'))
}

/** Returns the fields of a contexts.yaml entry that muster learns from the cluster, and that users do not set. */
const discoveredFields = ({ shared, members, reached, seen }: ClusterContext): Partial<ClusterContext> => ({
  shared,
  members,
  reached,
  seen,
})

/**
 * Updates a contexts.yaml entry from a status response. If the responding machine is not in a cluster, only the
 * last-seen time is updated.
 */
export function withStatus(
  site: ClusterContext,
  { nodes, cluster }: StatusDocument,
  now: Date,
): ClusterContext {
  const members = nodes.filter(({ role }) => role !== 'pending')
  const memberEntries = members.map(
    ({ id, name, role }) => [id, { name, server: role === 'server' }] as const,
  )
  const seen = now.toISOString()
  // If the last used address has the form "SERVER-ID via RENDEZVOUS", replace the ID with the server's name.
  const reached =
    site.reached?.replace(/^\w+(?= via )/, (id) => members.find((member) => member.id === id)?.name ?? id) ??
    null

  return cluster.id === null || memberEntries.length === 0
    ? { ...site, seen }
    : {
        ...withShared(site, cluster.address?.address ?? null),
        seen,
        reached,
        members: Object.fromEntries(memberEntries),
      }
}

/**
 * Updates the virtual IP in a contexts.yaml entry. `address` is null if the cluster has no virtual IP, or runs a muster
 * release that does not report the virtual IP.
 */
function withShared(site: ClusterContext, address: string | null): ClusterContext {
  const isSharedAddress = (savedAddress: string): boolean => parseMemberAddress(savedAddress).host === address
  if (
    address === null ||
    isIP(address) === 0 ||
    site.addresses.length === 0 ||
    site.addresses.some(isSharedAddress)
  ) {
    return { ...site, shared: null }
  }
  if (site.shared !== null && isSharedAddress(site.shared)) return site

  // Use the port of a known member for the virtual IP too, assuming that all members listen on the same port.
  const directAddress = site.reached?.includes(' via ') ? site.addresses[0] : site.reached
  const { port } = parseMemberAddress(directAddress ?? address)
  return { ...site, shared: formatMemberAddress({ host: address, port }) }
}
